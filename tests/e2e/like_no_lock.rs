//! A command behaves under `redlockd lock` as it does without it. Each program runs both ways: at a
//! terminal, in a script at a terminal, and without a terminal.

use std::fs;
use std::io::Write;
use std::process::{Child, Command, Stdio};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::support::{
    Gateway, LONG_TIMEOUTS, Terminal, eventually, is_root, program, run, wait_until,
};

const LOCK: &str = "redlockd lock job --";
const ASK: &str = r#"sh -c 'printf "go? "; read answer; echo "got $answer"'"#;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Place {
    Terminal,
    ScriptAtTerminal,
    /// As the script of `docker run -it`. Its process ids mean nothing to the test.
    Process1AtTerminal,
    NoTerminal,
}

enum Console {
    Terminal(Terminal),
    /// A shell that reads from a pipe, and writes to the file `output`.
    Pipe(Child),
}

/// A command line that runs in one of the places. Its shell prints `exit CODE.` afterwards.
struct Job {
    console: Console,
    gateway: Gateway,
}

impl Job {
    fn start(place: Place, files: &[(&str, &str)], line: &str) -> Self {
        let gateway = Gateway::start(LONG_TIMEOUTS);
        let script = format!("trap 'echo interrupted' INT; {line}; echo \"exit $?.\"");
        for (name, text) in files.iter().chain([&("script", script.as_str())]) {
            fs::write(gateway.directory().join(name), text).unwrap();
        }
        let terminal = |shell| Terminal::start(gateway.directory(), &gateway.url(), shell);
        let console = match place {
            // With job control, as at a prompt, each pipeline is a process group.
            Place::Terminal => Console::Terminal(terminal("exec sh -m script")),
            Place::ScriptAtTerminal => Console::Terminal(terminal("exec sh script")),
            Place::Process1AtTerminal => Console::Terminal(terminal(
                "exec unshare --pid --kill-child --mount-proc setsid --ctty sh script",
            )),
            Place::NoTerminal => {
                let mut shell = program("setsid", gateway.directory());
                shell.args(["sh", "-c", "exec sh script >output 2>&1"]);
                shell.env("REDLOCKD_SERVER", gateway.url());
                Console::Pipe(shell.stdin(Stdio::piped()).spawn().unwrap())
            }
        };
        Self { console, gateway }
    }

    fn enter(&mut self, keys: &str) {
        match &mut self.console {
            Console::Terminal(terminal) => terminal.enter(keys),
            Console::Pipe(shell) => write!(shell.stdin.as_mut().unwrap(), "{keys}").unwrap(),
        }
    }

    fn until(&mut self, text: &str) {
        match &mut self.console {
            Console::Terminal(terminal) => terminal.until(text),
            Console::Pipe(_) => wait_until(text, || self.read("output").contains(text)),
        }
    }

    fn read(&self, file: &str) -> String {
        fs::read_to_string(self.gateway.directory().join(file)).unwrap_or_default()
    }

    fn signal(&self, pid_file: &str, signal: Signal) {
        let id = eventually(pid_file, || self.read(pid_file).trim().parse().ok());
        kill(Pid::from_raw(id), signal).unwrap();
    }
}

/// Runs a check in each place, without a prefix and with `lock` as the prefix of the command.
fn everywhere(lock: &str, check: impl Fn(Place, &str)) {
    for place in [Place::Terminal, Place::ScriptAtTerminal, Place::NoTerminal] {
        for prefix in ["", lock] {
            println!("{place:?}, with the prefix {prefix:?}");
            check(place, prefix);
        }
    }
}

fn prompts() -> Vec<String> {
    let mut prompts = vec![
        ASK.to_owned(),
        format!("timeout --foreground 60 {ASK}"),
        r#"python3 -c 'import getpass; print("got", getpass.getpass("go? "))'"#.to_owned(),
    ];
    if is_root() {
        prompts.push(format!("runuser -u nobody -- {ASK}"));
    }
    prompts
}

#[test]
fn a_prompt_gets_its_input() {
    for prompt in prompts() {
        everywhere(LOCK, |place, prefix| {
            let mut job = Job::start(place, &[], &format!("{prefix} {prompt}"));
            job.until("go? ");
            job.enter("yes\n");
            job.until("got yes");
            job.until("exit 0.");
        });
    }
}

#[test]
fn ctrl_c_ends_a_prompt_and_reaches_the_calling_script() {
    for wrapper in ["", "timeout --foreground 60"] {
        everywhere(LOCK, |place, prefix| {
            if place == Place::NoTerminal {
                return;
            }
            let mut job = Job::start(place, &[], &format!("{prefix} {wrapper} sed 's/^/got /'"));
            job.enter("yes\n");
            job.until("got yes");
            job.enter("\x03");
            if place == Place::ScriptAtTerminal {
                job.until("interrupted");
            }
            job.until("exit 130.");
            assert_eq!(job.gateway.get("/locks/job").ok()["state"], "free");
        });
    }
}

#[test]
fn in_a_container_ctrl_c_reaches_the_calling_script_and_no_daemon() {
    let probe = run(Command::new("unshare").args(["--pid", "--fork", "--mount-proc", "true"]));
    if probe.code != 0 {
        assert!(std::env::var_os("TEST_NO_SKIPS").is_none(), "{probe:?}");
        return println!("this user cannot create a PID namespace");
    }
    let daemon = "env --default-signal=INT setsid sh -c 'echo runs >daemon; exec sleep 60'";
    for prefix in ["", LOCK] {
        let line = format!("{daemon} & {prefix} sed 's/^/got /'; kill $!; wait $!");
        let mut job = Job::start(Place::Process1AtTerminal, &[], &line);
        wait_until("the daemon runs", || job.read("daemon") == "runs\n");
        job.enter("yes\n");
        job.until("got yes");
        job.enter("\x03");
        job.until("interrupted");
        // The daemon has lived until its TERM.
        job.until("exit 143.");
    }
}

#[test]
fn each_ctrl_c_reaches_the_caller_and_the_command_once_and_at_once() {
    // Both programs count their signals until a second line is typed.
    let count = "import itertools, select, signal, subprocess, sys
numbers = itertools.count(1)
signal.signal(signal.SIGINT, lambda *_: open(sys.argv[1], 'w').write(str(next(numbers))))
subprocess.run(sys.argv[2:]) if sys.argv[2:] else print('got', input())
while not select.select([0], [], [], 0.05)[0]: pass";
    for prefix in ["", LOCK, "redlockd lock outer -- redlockd lock inner --"] {
        let line = format!("python3 count caller {prefix} python3 count command");
        let mut job = Job::start(Place::ScriptAtTerminal, &[("count", count)], &line);
        job.enter("yes\n");
        job.until("got yes");
        for number in ["1", "2"] {
            job.enter("\x03");
            wait_until(number, || {
                job.read("caller") == number && job.read("command") == number
            });
        }
        job.enter("\n");
        job.until("exit 0.");
        assert_eq!([job.read("caller"), job.read("command")], ["2"; 2]);
    }
}

#[test]
fn the_signal_of_timeout_does_not_reach_the_caller() {
    everywhere(LOCK, |place, prefix| {
        let line = format!("trap 'echo >hit' INT; {prefix} timeout -s INT 0.3 sleep 2");
        let mut job = Job::start(place, &[], &line);
        job.until("exit 124.");
        assert_eq!(job.read("hit"), "");
    });
}

#[test]
fn a_pager_in_a_pipeline_keeps_the_terminal() {
    everywhere(LOCK, |place, prefix| {
        // The output exceeds the pipe, so the command runs for as long as the pager.
        let line = format!("{prefix} seq 100000 | TERM=vt100 LINES=24 LESS= less -Psmore");
        let mut job = Job::start(place, &[], &line);
        if place != Place::NoTerminal {
            job.until("more");
            job.enter("777g");
            job.until("790");
            job.enter("q");
        }
        job.until("exit 0.");
    });
}

/// Starts supervisord with a worker that drains on INT, and returns when the worker runs.
fn supervisor(place: Place, prefix: &str) -> Job {
    let settings = "[supervisord]\nnodaemon=true\nchildlogdir=.\n\
        [program:worker]\ncommand=env --default-signal=INT sh worker\nstopsignal=INT\n";
    let worker = "trap 'echo drained >>events; exit' INT; echo started >>events
        while [ -e worker ]; do sleep 0.05; done";
    let line = format!("sh -c 'echo $$ >pid; exec {prefix} supervisord -c settings'");
    let job = Job::start(place, &[("settings", settings), ("worker", worker)], &line);
    wait_until("the worker runs", || job.read("events") == "started\n");
    job
}

#[test]
fn a_supervisor_reopens_its_logs_and_keeps_its_workers() {
    everywhere(LOCK, |place, prefix| {
        let mut job = supervisor(place, prefix);
        job.signal("pid", Signal::SIGUSR2);
        job.until("logreopen");
        job.signal("supervisord.pid", Signal::SIGTERM);
        job.until("exit 0.");
        assert_eq!(job.read("events"), "started\ndrained\n");
    });
}

#[test]
fn with_command_first_the_workers_of_a_supervisor_drain() {
    everywhere("redlockd lock job --command-first --", |place, prefix| {
        let mut job = supervisor(place, prefix);
        job.signal("pid", Signal::SIGTERM);
        job.until("exit 0.");
        assert_eq!(job.read("events"), "started\ndrained\n");
    });
}

#[test]
fn a_command_has_huge_pages_unless_its_caller_has_turned_them_off() {
    let gateway = Gateway::start(LONG_TIMEOUTS);
    for is_disabled in [false, true] {
        // The flag belongs to the whole process, so Python sets it in one of its own.
        let flag = u8::from(is_disabled);
        let set = format!(
            "import ctypes, os, sys; ctypes.CDLL(None).prctl(41, {flag}, 0, 0, 0); os.execvp(sys.argv[1], sys.argv[1:])"
        );
        let [plain, locked] = ["", LOCK].map(|lock| {
            let mut python = program("python3", gateway.directory());
            python.env("REDLOCKD_SERVER", gateway.url());
            python.args(["-c", &set]).args(lock.split_whitespace());
            run(python.args(["grep", "THP_enabled", "/proc/self/status"])).ok()
        });
        assert_eq!(locked, plain);
    }
}
