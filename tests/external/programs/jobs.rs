//! Real programs under `redlockd lock`: daemons live on, steps end, and nothing hangs.

use std::fs;
use std::path::Path;
use std::process::{Child, Stdio};
use std::thread;

use nix::sys::signal::{Signal, kill};
use nix::unistd::{Pid, getsid};
use tempfile::TempDir;

use crate::support::{
    FORCE_ANY, Gateway, LONG_TIMEOUTS, eventually, finish, free_address, is_root,
    machine_to_itself, program, wait_until,
};

/// The files in each job's directory. Every script puts the id of its main process into `main.pid`.
const FILES: [(&str, &str); 5] = [
    ("server", "echo $$ >main.pid; exec sleep 60"),
    (
        "server.js",
        "require('fs').writeFileSync('main.pid', `${process.pid}`); setTimeout(() => {}, 60000)",
    ),
    ("package.json", "{}"),
    ("nginx.conf", "pid main.pid; error_log log; events {}"),
    (
        "Makefile",
        "all: a b\na b:\n\tsleep 0.1; echo $$$$ >done-$@\n",
    ),
];

/// Scripts that start a daemon.
const DAEMONS: [&str; 12] = [
    "setsid --fork sh server",
    "eval \"$(ssh-agent -s -a agent)\"; echo $SSH_AGENT_PID >main.pid",
    "export GNUPGHOME=$PWD; gpg-agent --daemon
    gpg-connect-agent 'getinfo pid' /bye | sed -n 's/^D //p' >main.pid",
    "PATH=$(echo /usr/lib/postgresql/*/bin | tr ' ' :):$PATH; $AS_USER initdb -D data --no-sync
    $AS_USER pg_ctl start -D data -o \"-h '' -k $PWD\"; head -1 data/postmaster.pid >main.pid",
    "/usr/sbin/nginx -p . -c nginx.conf -e log",
    "redis-server --daemonize yes --port 0 --unixsocket socket --save '' --pidfile main.pid",
    "tmux -S socket new -d sleep 60; tmux -S socket display -p '#{pid}' >main.pid",
    "echo '[supervisord]' >conf; supervisord -c conf --pidfile main.pid",
    "/sbin/start-stop-daemon --start --background -m -p $PWD/main.pid --exec /bin/sleep -- 60",
    "node -e \"child_process.spawn('sh', ['server'], {detached: true}).unref(); process.exit()\"",
    "python3 -c \"import subprocess; subprocess.Popen(['sh', 'server'], start_new_session=True)\"",
    // As root, sshd needs its directory in /run. The key opens nothing but this connection.
    "ssh-keygen -q -t ed25519 -N '' -f key; mkdir -p /run/sshd || true
    /usr/sbin/sshd -f /dev/null -h $PWD/key -o ListenAddress=127.0.0.1:$PORT \
        -o AuthorizedKeysFile=$PWD/key.pub -o StrictModes=no -o PidFile=$PWD/sshd.pid \
        -o AuthenticationMethods=publickey -o ForceCommand=true -o DisableForwarding=yes
    until [ -s sshd.pid ]; do sleep 0.02; done
    ssh=\"ssh -F none -p $PORT -i key -S control -o UserKnownHostsFile=hosts\"
    $ssh -o StrictHostKeyChecking=no -o ControlPersist=60 -M -N 127.0.0.1
    $ssh -O check 127.0.0.1 2>&1 | tr -dc 0-9 >main.pid",
];

/// Scripts that leave a service running in their own session, or in one whose parent they are.
const SERVICES: [&str; 10] = [
    "nohup sh server &",
    "sh server >log 2>&1 &",
    "setsid sh server &",
    "nohup node server.js &",
    "nohup node server.js >log 2>&1 &",
    "HOME=$PWD nohup npm --no-update-notifier start &",
    "nohup /usr/sbin/nginx -p . -c nginx.conf -e log -g 'daemon off;' &",
    "nohup sh server | tee log &",
    "exec > >(tee log); nohup sh server &",
    "redlockd lock $REDLOCKD_KEY/inner -- sh -c 'nohup sh server &'",
];

/// Scripts that wait for a step in another group or session.
const STEPS: [&str; 9] = [
    "python3 -c \"import subprocess; subprocess.run(['sh', 'server'], start_new_session=True)\"",
    "node -e \"child_process.spawn('sh', ['server'], {detached: true})\"",
    "setsid --wait sh server",
    "timeout 60 sh server",
    "dumb-init sh server",
    "printf '[supervisord]\\n[program:a]\\ncommand=sh server\\n' >conf; supervisord -n -c conf -j id",
    "redlockd lock $REDLOCKD_KEY/inner -- setsid --wait sh server",
    "nohup sh server & wait",
    "setsid sh server & wait",
];

#[derive(Clone, Copy, Debug)]
enum End {
    /// The script exits by itself with this code.
    Exit(i32),
    /// redlockd gets this signal.
    Signal(Signal),
    Forced,
}

/// A script that runs under a lock of its own. What it leaves behind is ended on drop.
struct Job<'a> {
    gateway: &'a Gateway,
    directory: TempDir,
    redlockd: Option<Child>,
}

impl<'a> Job<'a> {
    fn start(gateway: &'a Gateway, script: &str, end: End) -> Self {
        let directory = tempfile::tempdir().unwrap();
        for (name, text) in FILES {
            fs::write(directory.path().join(name), text).unwrap();
        }
        let (ttl, last) = match end {
            End::Exit(code) => ("--ttl=1m", format!("exit {code}")),
            End::Signal(Signal::SIGSTOP) => ("--ttl=5s", "sleep 60".to_owned()),
            _ => ("--ttl=1m", "sleep 60".to_owned()),
        };
        let mut command = program("redlockd", directory.path());
        command.args(["lock", key(&directory), ttl, "--", "bash", "-ec"]);
        command.arg(format!("chmod 777 .\n{script}\n: >ready; {last}"));
        command.env("REDLOCKD_SERVER", gateway.url());
        command.env("PORT", free_address().port().to_string());
        // Postgres refuses to run as root.
        let as_user = "setpriv --reuid=65534 --regid=65534 --clear-groups";
        command.env("AS_USER", if is_root() { as_user } else { "" });
        command.stdout(Stdio::null()).stderr(Stdio::null());
        Self {
            gateway,
            redlockd: Some(command.spawn().unwrap()),
            directory,
        }
    }

    fn main_process(&self) -> Pid {
        eventually("main.pid", || {
            id_in(&self.directory.path().join("main.pid"))
        })
    }

    fn is_free(&self) -> bool {
        let lock = format!("/locks/{}", key(&self.directory));
        self.gateway.get(&lock).ok()["state"] == "free"
    }

    fn cause(&self, end: End) {
        let redlockd = Pid::from_raw(self.redlockd.as_ref().unwrap().id() as i32);
        match end {
            End::Exit(_) => {}
            End::Signal(signal) => kill(redlockd, signal).unwrap(),
            End::Forced => {
                let force = format!("/locks/{}?{FORCE_ANY}&reason=a", key(&self.directory));
                self.gateway.request("DELETE", &force, &[]).ok();
            }
        }
    }

    fn expect_exit(&mut self, end: End) {
        let mut redlockd = self.redlockd.take().unwrap();
        let code = match end {
            End::Signal(Signal::SIGKILL) => return assert!(!redlockd.wait().unwrap().success()),
            End::Signal(Signal::SIGSTOP) | End::Forced => 120,
            End::Signal(signal) => 128 + signal as i32,
            End::Exit(code) => code,
        };
        assert_eq!(finish(redlockd).code, code);
        assert!(code == 120 || self.is_free());
    }
}

impl Drop for Job<'_> {
    fn drop(&mut self) {
        if let Some(redlockd) = &mut self.redlockd {
            let _ = redlockd.kill();
            let _ = redlockd.wait();
        }
        for name in ["main.pid", "sshd.pid"] {
            if let Some(id) = id_in(&self.directory.path().join(name)).filter(|id| is_running(*id))
            {
                let _ = kill(id, Signal::SIGTERM);
            }
        }
    }
}

fn key(directory: &TempDir) -> &str {
    directory.path().file_name().unwrap().to_str().unwrap()
}

fn id_in(file: &Path) -> Option<Pid> {
    let id = fs::read_to_string(file).ok()?.trim().parse().ok()?;
    Some(Pid::from_raw(id))
}

fn is_running(process: Pid) -> bool {
    let stat = fs::read_to_string(format!("/proc/{process}/stat"));
    stat.is_ok_and(|stat| !stat.contains(") Z "))
}

/// Runs each script once for each end, and passes the job to `check`.
fn for_each(scripts: &[&str], ends: &[End], check: impl Fn(&mut Job, End) + Sync) {
    let _machine = machine_to_itself();
    let gateway = Gateway::start(LONG_TIMEOUTS);
    for script in scripts {
        thread::scope(|scope| {
            for end in ends {
                let run = || check(&mut Job::start(&gateway, script, *end), *end);
                let named = thread::Builder::new().name(format!("{end:?}: {script}"));
                named.spawn_scoped(scope, run).unwrap();
            }
        });
    }
}

/// Ends the job once its script is through, and asserts that its main process keeps running.
fn assert_survives(job: &mut Job, end: End) {
    let process = job.main_process();
    wait_until("the script is through", || {
        job.directory.path().join("ready").exists()
    });
    job.cause(end);
    job.expect_exit(end);
    // A wrong signal, also that of the watchdog, would take a moment to show.
    thread::sleep(std::time::Duration::from_millis(300));
    assert!(is_running(process));
}

/// Returns `scripts`, and `under_su` if this user may run it.
fn with_su<'a>(scripts: &[&'a str], under_su: &'a str) -> Vec<&'a str> {
    let under_su = is_root().then_some(under_su);
    scripts.iter().copied().chain(under_su).collect()
}

#[test]
fn daemons_survive_every_end_of_a_job() {
    let [term, kill] = [Signal::SIGTERM, Signal::SIGKILL].map(End::Signal);
    let ends = [End::Exit(0), End::Forced, term, kill];
    for_each(&DAEMONS, &ends, |job, end| {
        // Debian's nginx writes the id of its child before that has left the job's session.
        let process = Some(job.main_process());
        wait_until("it is a daemon", || getsid(process) != getsid(None));
        assert_survives(job, end);
    });
}

#[test]
fn a_script_that_exits_by_itself_kills_nothing_and_waits_for_nothing() {
    let scripts = with_su(&SERVICES, "su nobody -s /bin/sh -c 'nohup sh server &'");
    for_each(&scripts, &[End::Exit(0), End::Exit(3)], assert_survives);
}

#[test]
fn helpers_that_end_with_their_script_do_not_keep_the_lock() {
    let scripts = [
        "exec > >(tee log); echo done",
        "make -j",
        "python3 -c 'import multiprocessing; multiprocessing.Pool(2).map(abs, [1, 2])'",
        "git init -q; git add .; git repack; git -c gc.auto=1 -c gc.autoPackLimit=1 gc --auto",
    ];
    for_each(&scripts, &[End::Exit(0)], |job, end| job.expect_exit(end));
}

#[test]
fn steps_end_before_the_lock_is_free() {
    let scripts = with_su(&STEPS, "su nobody -s /bin/sh -c 'sh server; true'");
    let [term, kill, stop] = [Signal::SIGTERM, Signal::SIGKILL, Signal::SIGSTOP].map(End::Signal);
    for_each(&scripts, &[End::Forced, term, kill, stop], |job, end| {
        let step = job.main_process();
        job.cause(end);
        wait_until("the step ends", || {
            let is_free = job.is_free() && !matches!(end, End::Forced);
            let runs = is_running(step);
            assert!(!(is_free && runs), "the step runs without the lock");
            !runs
        });
        job.expect_exit(end);
    });
}
