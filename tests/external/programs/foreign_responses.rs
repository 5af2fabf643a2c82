//! No recipe that uses plain HTTP works without its lock if something other than a gateway responds
//! with 200, as Caddy does for a route that it lacks.

use std::io::{self, BufRead, BufReader, Write};
use std::net::{Shutdown, TcpStream};
use std::path::Path;
use std::thread;

use crate::support::{Finished, Gateway, LONG_TIMEOUTS, Listener, assert_contains, program, run};

const EXAMPLES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/examples");
const LOCKS: &str = include_str!("../../../docs/how-to/locks.md");
const SKILL: &str = include_str!("../../../docs/SKILL.md");
const LATE_WRITER: &str = include_str!("../../../docs/tutorials/late-writer.md");
/// A shell function that runs the command of `redlockd lock` without a lock, so that an example
/// gets as far as its own requests.
const FAKE_REDLOCKD: &str = r#"redlockd() { until [ "$1" = -- ]; do shift; done; shift; "$@"; }"#;

#[test]
fn no_recipe_takes_an_empty_200_for_a_lease() {
    let server = respond_with_200(|_| "");
    let url = format!("http://{}", server.address);

    for name in [
        "holder.sh",
        "Holder.java",
        "transactions.sh",
        "file_systems.sh",
    ] {
        let finished = run_example(name, &url);
        assert_eq!((finished.code, &*finished.stdout), (1, ""), "{name}");
        assert_contains(&finished.stderr, "not acquired: ");
    }
    for name in ["fenced_write.py", "finance.py"] {
        let finished = run_example(name, &url);
        assert_eq!((finished.code, &*finished.stdout), (1, ""), "{name}");
    }
    for heading in ["Repeat a request safely", "Hold a lock by a connection"] {
        let finished = run_recipe(recipe(LOCKS, heading), &url);
        assert_eq!(finished.stdout, "", "{heading}");
    }
    // The previous run has left its events, and the shell is slow to start curl.
    let stream = recipe(LOCKS, "Hold a lock by a connection");
    let late = stream.replace("\ncurl ", "\nsleep 1 && curl ");
    assert_ne!(late, stream);
    let again = format!("echo 'event: acquired' >events\n{late}");
    assert_eq!(run_recipe(&again, &url).stdout, "");
    for step in ["# Acquire", "# Extend"] {
        let finished = run_recipe(&step_of_skill(step), &url);
        assert_eq!(finished.code, 1, "{step}: {finished:?}");
    }
    let finished = run_recipe(recipe(LATE_WRITER, "Ada takes the lock, and freezes"), &url);
    assert_eq!(finished.code, 1, "{finished:?}");
}

#[test]
fn recipes_tell_a_grant_from_a_refusal_that_mentions_a_lease_id() {
    let gateway = Gateway::start(LONG_TIMEOUTS);
    let url = gateway.url();
    let retry = recipe(LOCKS, "Repeat a request safely");
    assert_eq!(run_recipe(retry, &url).ok(), "the lock is ours\n");
    gateway
        .post("/locks/nightly-report?metadata[lease_id]=7")
        .ok();
    assert_eq!(run_recipe(retry, &url).ok(), "");

    let acquire = step_of_skill("# Acquire").replace("wait=1m", "metadata[lease_id]=7");
    assert_contains(&run_recipe(&acquire, &url).ok(), r#""fencing_token":"#);
    let refused = run_recipe(&acquire, &url);
    assert_eq!(refused.code, 1, "{refused:?}");
    assert_contains(&refused.stdout, r#""code":"locked""#);
}

#[test]
fn an_error_in_the_renewal_loop_of_the_shell_holder_ends_its_work() {
    let server = respond_with_200(|request| {
        if request.starts_with("POST ") {
            r#"{"lease_id":"a","fencing_token":1,"renew_after_ms":0,"stop_after_ms":300000}"#
        } else {
            // bash cannot compute with 08, which it takes for an octal number.
            r#"{"lease_id":"a","fencing_token":1,"renew_after_ms":08,"stop_after_ms":300000}"#
        }
    });
    let directory = tempfile::tempdir().unwrap();
    let mut holder = program(Path::new(EXAMPLES).join("holder.sh"), directory.path());
    let finished = run(holder.arg(format!("http://{}", server.address)).arg("30"));
    assert_eq!(finished.code, 1, "{finished:?}");
    assert_contains(&finished.stderr, "stopped: an error has ended the renewals");
}

/// Starts a server that responds to every request with 200. `body` gets the request line.
fn respond_with_200(body: fn(&str) -> &'static str) -> Listener {
    let respond = move |mut client: TcpStream| -> io::Result<u64> {
        let mut request = String::new();
        BufReader::new(&client).read_line(&mut request)?;
        let body = body(&request);
        let length = body.len();
        let head = format!("HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: {length}");
        client.write_all(format!("{head}\r\n\r\n{body}").as_bytes())?;
        client.shutdown(Shutdown::Write)?;
        // Closing a connection with unread input would reset it.
        io::copy(&mut client, &mut io::sink())
    };
    Listener::start(move |client| {
        thread::spawn(move || respond(client));
        Ok(())
    })
}

fn run_example(name: &str, url: &str) -> Finished {
    let path = format!("{EXAMPLES}/{name}");
    let script = match name {
        "Holder.java" => r#"java "$0" "$1""#.to_owned(),
        "file_systems.sh" => format!(r#"{FAKE_REDLOCKD}; . "$0""#),
        _ => r#""$0" "$1""#.to_owned(),
    };
    let directory = tempfile::tempdir().unwrap();
    run(program("sh", directory.path()).args(["-c", &script, &path, url]))
}

/// Runs commands of the manual, with `url` as their gateway.
fn run_recipe(commands: &str, url: &str) -> Finished {
    let commands = commands.replace("http://127.0.0.1:8080", url);
    let directory = tempfile::tempdir().unwrap();
    run(program("bash", directory.path()).args(["-c", &commands]))
}

/// Returns the first block of shell commands under a heading.
fn recipe<'a>(page: &'a str, heading: &str) -> &'a str {
    let (_, section) = page.split_once(&format!("## {heading}\n")).unwrap();
    let (_, block) = section.split_once("```sh\n").unwrap();
    block.split_once("```").unwrap().0
}

/// Returns the variables of the recipe for coding assistants, and the step after this comment.
fn step_of_skill(comment: &str) -> String {
    let recipe = recipe(SKILL, "If your work has many steps");
    let (variables, _) = recipe.split_once("\n#").unwrap();
    let (_, rest) = recipe.split_once(comment).unwrap();
    let (step, _) = rest.split_once("\n#").unwrap();
    format!("{variables}\n{comment}{step}")
}
