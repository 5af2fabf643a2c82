//! Runs the commands of the documentation.
//!
//! A page is one shell session in an empty directory, with a gateway at the documented address. A
//! block marked `sh` must succeed. A block marked `console` shows commands after `$ ` and their
//! output. There, `…` matches any text, an id of 22 characters matches any such id, and a number of
//! five or more digits matches any number.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::process::{Child, ChildStdin, ChildStdout, Stdio};

use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use regex::{Captures, Regex};

use crate::support::{data_directory, eventually, free_address, machine_to_itself, pages, program};

/// The ports in the documentation. They are replaced by free ones. The first is the port of the
/// gateway.
const PORTS: [&str; 8] = [
    "8080", "7001", "7002", "7003", "7101", "7102", "7103", "4040",
];
/// Lines that contain one of these words are not run here. They clone, build or test the project,
/// or need Docker or Kubernetes. `tests/external/deploy` runs those for the image and the chart.
const ELSEWHERE: [&str; 6] = ["clone", "cargo", "tests/run", "docker", "kind", "helm"];

#[test]
fn every_command_in_the_documents_works() {
    let _machine = machine_to_itself();
    let (mut run, mut elsewhere, mut problems) = (0, 0, Vec::new());
    let blocks = Regex::new(r"(?ms)^```(sh|console)\n(.*?)^```$").unwrap();
    let continued_lines = Regex::new(r"(?m)^(.*\\\n)*.*$").unwrap();
    let is_elsewhere = |line: &str| line.split(' ').any(|word| ELSEWHERE.contains(&word));
    for page in pages() {
        let mut text = std::fs::read_to_string(&page).unwrap();
        // This page continues with the servers and the gateway of another one.
        if page.ends_with("change-nodes.md") {
            text.insert_str(0, include_str!("../../../docs/how-to/nodes.md"));
        }
        // The README's first gateway has a terminal of its own. `tests/external/readme` compiles it.
        let text = text.replace("\ncargo run --locked\n", "\nredlockd &\n");
        let mut session = Session::new(&text);
        for (_, [language, block]) in blocks
            .captures_iter(&text)
            .map(|captures| captures.extract())
        {
            let lines = continued_lines
                .find_iter(block.trim_end())
                .map(|line| line.as_str());
            // kubectl would act on whatever cluster this user has configured.
            let needs_cluster = block.contains("kubectl");
            let (others, here): (Vec<&str>, Vec<&str>) =
                lines.partition(|line| needs_cluster || is_elsewhere(line));
            elsewhere += others.len();
            run += here
                .iter()
                .filter(|line| language == "sh" || line.starts_with("$ "))
                .count();
            let here = here.join("\n");
            let outcome = if language == "sh" {
                session.must_succeed(&here)
            } else {
                session.must_print(&here)
            };
            if let Err(problem) = outcome {
                problems.push(format!("{}:\n{here}\n{problem}", page.display()));
                break;
            }
        }
    }
    println!("documents: {run} commands run, {elsewhere} checked elsewhere");
    assert!(problems.is_empty(), "{}", problems.join("\n\n"));
}

pub struct Session {
    shell: Child,
    input: ChildStdin,
    codes: BufReader<ChildStdout>,
    directory: tempfile::TempDir,
    steps: usize,
    /// Maps the documented ports, ids and tokens to the real ones.
    real: BTreeMap<String, String>,
}

impl Session {
    /// Starts a shell for a page, and a gateway unless the page starts its own.
    fn new(page: &str) -> Self {
        let ports = PORTS.map(|port| (port.to_owned(), free_address().port().to_string()));
        let mut session = Self::open(ports.into());
        let settings = "export REDLOCKD_LISTEN=127.0.0.1:8080 REDLOCKD_SERVER=http://127.0.0.1:8080 REDLOCKD_NODE_TIMEOUT=5s REDLOCKD_DRAIN_DELAY=0s";
        session.must_succeed(settings).unwrap();
        // A page that restarts the reader's gateway needs one until then.
        let before_restart = page.split("kill %redlockd").next().unwrap();
        if !starts_gateway(before_restart) {
            let gateway = "redlockd --log-level=error &";
            session.must_succeed(gateway).unwrap();
        }
        session
    }

    /// Starts a shell in an empty directory. `real` maps documented strings to their replacements.
    pub fn open(real: BTreeMap<String, String>) -> Self {
        let directory = data_directory();
        // `timeout` leads the process group of the session.
        let mut shell = program("timeout", directory.path());
        shell
            .args(["300", "bash"])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null());
        let mut shell = shell.spawn().unwrap();
        let (input, codes) = (
            shell.stdin.take().unwrap(),
            BufReader::new(shell.stdout.take().unwrap()),
        );
        Self {
            shell,
            input,
            codes,
            directory,
            steps: 0,
            real,
        }
    }

    /// Runs the commands. Returns the exit code, or `None` if the shell has ended, and the output.
    fn run(&mut self, commands: &str) -> (Option<i32>, String) {
        self.steps += 1;
        // The commands may change the directory.
        let printed = self
            .directory
            .path()
            .join(format!("printed-{}", self.steps));
        let commands = with_real_values(commands, &self.real);
        // Preserve the exit code, because the next command may be `echo $?`.
        writeln!(
            self.input,
            "{{ {commands}\n}} >{} 2>&1 </dev/null; code=$?; echo $code; (exit $code)",
            printed.display()
        )
        .unwrap();
        let mut code = String::new();
        self.codes.read_line(&mut code).unwrap();
        if starts_gateway(&commands) {
            let port = self.real[PORTS[0]].parse().unwrap();
            eventually(&format!("a gateway listens on port {port}"), || {
                TcpStream::connect(("127.0.0.1", port)).ok()
            });
        }
        let printed = std::fs::read_to_string(printed).unwrap_or_default();
        (code.trim().parse().ok(), printed.trim_end().to_owned())
    }

    pub fn must_succeed(&mut self, block: &str) -> Result<(), String> {
        match self.run(&format!("set -e\n{block}\nset +e")) {
            (Some(0), _) => Ok(()),
            (_, printed) => Err(format!("failed: {printed}")),
        }
    }

    fn must_print(&mut self, block: &str) -> Result<(), String> {
        for step in format!("\n{block}").split("\n$ ").skip(1) {
            let (command, expected) = step.split_once('\n').unwrap_or((step, ""));
            let (_, printed) = self.run(command);
            let (pattern, values) = pattern(expected.trim_end());
            let found = pattern
                .captures(&printed)
                .ok_or_else(|| format!("{command}\nprinted: {printed}"))?;
            let real = found
                .iter()
                .skip(1)
                .map(|value| value.unwrap().as_str().to_owned());
            self.real.extend(values.into_iter().zip(real));
        }
        Ok(())
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        let group = Pid::from_raw(self.shell.id() as i32);
        // The shell may have ended already.
        let _ = killpg(group, Signal::SIGKILL);
        let _ = self.shell.wait();
    }
}

/// Replaces documented strings in one pass, because a real value may contain a documented one.
fn with_real_values(commands: &str, real: &BTreeMap<String, String>) -> String {
    // In reverse order, a string comes before its prefixes.
    let documented: Vec<String> = real.keys().rev().map(|text| regex::escape(text)).collect();
    let documented = Regex::new(&documented.join("|")).unwrap();
    let replaced = documented.replace_all(commands, |found: &Captures| &real[&found[0]]);
    replaced.into_owned()
}

#[test]
fn a_real_port_may_contain_a_documented_one() {
    let real = [("4040", "17001"), ("7001", "18080"), ("8080", "14040")];
    let real = real.map(|(documented, real)| (documented.to_owned(), real.to_owned()));
    let replaced = with_real_values("4040 7001 8080", &real.into());
    assert_eq!(replaced, "17001 18080 14040");
}

fn starts_gateway(text: &str) -> bool {
    let is_client = |line: &str| line.starts_with("redlockd lock ");
    text.lines()
        .any(|line| line.starts_with("redlockd ") && line.ends_with('&') && !is_client(line))
}

/// Returns a pattern for the documented output, and the documented values that it captures.
fn pattern(documented: &str) -> (Regex, Vec<String>) {
    let changing = Regex::new(r"…|\b[\w-]{22}\b|\b\d{5,}\b").unwrap();
    let mut values = Vec::new();
    let escaped = regex::escape(documented).replace(r"\-", "-");
    let pattern = changing.replace_all(&escaped, |found: &Captures| match &found[0] {
        "…" => "(?s:.*)",
        value => {
            values.push(value.to_owned());
            if value.bytes().all(|byte| byte.is_ascii_digit()) {
                r"(\d+)"
            } else {
                r"([\w-]{22})"
            }
        }
    });
    (Regex::new(&format!("^{pattern}$")).unwrap(), values)
}
