//! `redlockd lock` on machines that are suspended, behind proxies, and with commands that cannot
//! run.

use std::fs;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::support::{
    Gateway, LONG_TIMEOUTS, TestClock, assert_contains, finish, redlockd, run, wait_until,
};

/// Returns `redlockd lock` with these arguments.
fn lock(directory: &Path, server: &str, arguments: &[&str]) -> Command {
    let mut command = redlockd(directory);
    command
        .args(["lock", "job", "--server", server])
        .args(arguments);
    command.stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

#[test]
fn a_command_ends_when_its_machine_was_suspended_for_longer_than_the_lease() {
    let (gateway, directory) = (Gateway::start(&[]), tempfile::tempdir().unwrap());
    let clock = TestClock::real();
    // If redlockd does not notice the suspend, it renews the lease after 20 seconds, and the
    // command succeeds.
    let script = "touch begun; sleep 30";
    let arguments = ["--ttl=1m", "--", "sh", "-c", script];
    let mut command = lock(directory.path(), &gateway.url(), &arguments);
    let running = command.envs(clock.environment()).spawn().unwrap();
    wait_until("it runs", || directory.path().join("begun").exists());
    clock.set_slept(Duration::from_secs(61));
    let ended = finish(running);
    assert_eq!(ended.code, 120, "{ended:?}");
}

#[test]
fn a_command_survives_a_sighup_that_was_ignored_at_startup() {
    let (gateway, directory) = (Gateway::start(&[]), tempfile::tempdir().unwrap());
    let program = redlockd(directory.path());
    // The last second gives redlockd time to end the command, which it must not do.
    let job = "touch begun; while [ -e begun ]; do sleep 0.02; done; sleep 1; echo done";
    let script = format!(
        "trap '' HUP; exec {} lock job --server {} -- sh -c '{job}'",
        program.get_program().display(),
        gateway.url()
    );
    let mut shell = Command::new("sh");
    shell.args(["-c", &script]).current_dir(directory.path());
    let running = shell
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    wait_until("it runs", || directory.path().join("begun").exists());
    kill(Pid::from_raw(running.id() as i32), Signal::SIGHUP).unwrap();
    fs::remove_file(directory.path().join("begun")).unwrap();
    assert_eq!(finish(running).ok(), "done\n");
}

#[test]
fn a_nested_lock_and_a_bad_shebang_are_explained() {
    let (gateway, directory) = (Gateway::start(&[]), tempfile::tempdir().unwrap());
    let program = redlockd(directory.path());
    let inner = format!(
        "{} lock job --server {} -- echo never",
        program.get_program().display(),
        gateway.url()
    );
    let nested = run(&mut lock(
        directory.path(),
        &gateway.url(),
        &["--", "sh", "-c", &inner],
    ));
    assert_eq!(nested.code, 125, "{nested:?}");
    assert_contains(&nested.stderr, "already runs under the lock");

    let script = directory.path().join("job.sh");
    fs::write(&script, "#!/bin/sh\r\necho never\r\n").unwrap();
    fs::set_permissions(&script, fs::Permissions::from_mode(0o755)).unwrap();
    let missing = run(&mut lock(
        directory.path(),
        &gateway.url(),
        &["--", "./job.sh"],
    ));
    assert_eq!(missing.code, 127, "{missing:?}");
    assert_contains(&missing.stderr, r#"its first line names "/bin/sh\r""#);

    let line = run(&mut lock(
        directory.path(),
        &gateway.url(),
        &["--", "echo 1"],
    ));
    assert_eq!(line.code, 127, "{line:?}");
    assert_contains(&line.stderr, "-- sh -c");
}

#[test]
fn waiting_jobs_keep_their_queue_position_across_retries() {
    let (gateway, directory) = (
        Gateway::start(&["--max-wait=2s"]),
        tempfile::tempdir().unwrap(),
    );
    let held = gateway.post("/locks/job?ttl=1m").ok();
    let wait_for = |count: f64| {
        wait_until("the requests wait", || {
            gateway.metric("redlockd_waiters") == count
        });
    };
    let begun = [(1.0, "first"), (2.0, "second"), (3.0, "third")].map(|(count, name)| {
        let script = format!("echo {name} >>order");
        let arguments = ["--", "sh", "-c", &*script];
        let waiting = lock(directory.path(), &gateway.url(), &arguments)
            .spawn()
            .unwrap();
        wait_for(count);
        waiting
    });
    let ended = "redlockd_wait_duration_seconds_count{outcome=\"locked\"}";
    wait_until("each comes back", || gateway.metric(ended) >= 3.0);
    wait_for(3.0);
    gateway.delete("/locks/job", held.str("lease_id")).ok();
    begun
        .into_iter()
        .for_each(|waiting| drop(finish(waiting).ok()));
    let order = fs::read_to_string(directory.path().join("order"));
    assert_eq!(order.unwrap(), "first\nsecond\nthird\n");
}

/// Starts a proxy that forwards one request per connection, and responds with 504 after `timeout`.
/// Returns its URL and a counter of the requests that timed out.
fn cutting_proxy(gateway: SocketAddr, timeout: Duration) -> (String, Arc<AtomicUsize>) {
    let listener = TcpListener::bind(("127.0.0.1", 0)).unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let cuts = Arc::<AtomicUsize>::default();
    let counter = Arc::clone(&cuts);
    std::thread::spawn(move || {
        for mut client in listener.incoming().map_while(Result::ok) {
            let counter = Arc::clone(&counter);
            std::thread::spawn(move || {
                let mut server = TcpStream::connect(gateway).unwrap();
                server.set_read_timeout(Some(timeout)).unwrap();
                let mut bytes = [0; 16 * 1024];
                let length = client.read(&mut bytes).unwrap();
                server.write_all(&bytes[..length]).unwrap();
                let cut = b"HTTP/1.1 504 Gateway Time-out\r\ncontent-length: 0\r\nconnection: close\r\n\r\n";
                let _ = match server.read(&mut bytes) {
                    Ok(length) => client.write_all(&bytes[..length]),
                    Err(_) => {
                        counter.fetch_add(1, Ordering::Relaxed);
                        client.write_all(cut)
                    }
                };
            });
        }
    });
    (url, cuts)
}

#[test]
fn a_wait_continues_behind_a_proxy_that_times_out() {
    let (gateway, directory) = (Gateway::start(&[]), tempfile::tempdir().unwrap());
    let (proxy, cuts) = cutting_proxy(gateway.address(), Duration::from_secs(2));
    let held = gateway.post("/locks/job?ttl=1m").ok();
    let quiet = ["--wait=5s", "--quiet", "--", "true"];
    let refused = run(&mut lock(directory.path(), &proxy, &quiet));
    assert_eq!((refused.code, &*refused.stderr), (121, ""), "{refused:?}");
    cuts.store(0, Ordering::Relaxed);
    let waiting = lock(directory.path(), &proxy, &["--", "echo", "done"])
        .spawn()
        .unwrap();
    wait_until("the proxy cuts a request", || {
        cuts.load(Ordering::Relaxed) > 0
    });
    gateway.delete("/locks/job", held.str("lease_id")).ok();
    assert_eq!(finish(waiting).ok(), "done\n");
}

#[test]
fn a_proxy_of_the_environment_is_used_if_the_gateway_cannot_be_reached() {
    let (gateway, directory) = (Gateway::start(&[]), tempfile::tempdir().unwrap());
    // A request to a proxy contains the absolute URL, which the gateway accepts too.
    let (proxy, _) = cutting_proxy(gateway.address(), Duration::from_secs(5));
    let nowhere = "http://127.0.0.1:9";
    let mut command = lock(directory.path(), nowhere, &["--", "echo", "done"]);
    assert_eq!(run(command.env("http_proxy", &proxy)).ok(), "done\n");
    let mut command = lock(directory.path(), nowhere, &["--no-wait", "--", "true"]);
    let failed = run(command.env("http_proxy", "http://127.0.0.1:9"));
    assert_eq!(failed.code, 122);
    assert_contains(&failed.stderr, "over the proxy in http_proxy");
}

#[test]
fn a_command_ends_if_redlockd_is_killed_as_soon_as_it_starts() {
    let (gateway, directory) = (Gateway::start(LONG_TIMEOUTS), tempfile::tempdir().unwrap());
    // The step has a session of its own, so the watchdog must also search for it.
    let step = "kill -KILL $0; sleep 15; echo survived";
    let script = r#"setsid sh -c "$0" $PPID; true"#;
    let arguments = ["--shared", "--", "sh", "-c", script, step];
    let job = || lock(directory.path(), &gateway.url(), &arguments).spawn();
    for _ in 0..10 {
        for running in [(); 16].map(|()| job().unwrap()) {
            let ended = running.wait_with_output().unwrap();
            assert_eq!(ended.status.signal(), Some(9), "{ended:?}");
            assert!(ended.stdout.is_empty(), "{ended:?}");
        }
    }
}

fn write_file(path: &Path, content: &[u8], mode: u32) {
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, content).unwrap();
    fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
}

#[test]
fn a_script_without_a_shebang_runs() {
    let (gateway, directory) = (Gateway::start(&[]), tempfile::tempdir().unwrap());
    let script = b"echo \"$1 $REDLOCKD_KEY\"\n";
    write_file(&directory.path().join("job"), script, 0o755);
    let mut command = lock(directory.path(), &gateway.url(), &["--", "./job", "a b"]);
    assert_eq!(run(&mut command).ok(), "a b job\n");
}

#[test]
fn a_binary_that_cannot_run_is_not_taken_for_a_script() {
    let (gateway, directory) = (Gateway::start(&[]), tempfile::tempdir().unwrap());
    let truncated = &fs::read("/bin/sh").unwrap()[..40];
    for content in [&[0; 4096], truncated] {
        write_file(&directory.path().join("job"), content, 0o755);
        let mut command = lock(directory.path(), &gateway.url(), &["--", "./job"]);
        assert_eq!(run(&mut command).code, 126);
    }
}

#[test]
fn the_first_executable_file_in_the_path_runs() {
    let (gateway, directory) = (Gateway::start(&[]), tempfile::tempdir().unwrap());
    for (name, mode) in [("a", 0o644), ("b", 0o755), ("c", 0o755)] {
        let script = format!("#!/bin/sh\necho {name}\n");
        let path = directory.path().join(name).join("job");
        write_file(&path, script.as_bytes(), mode);
    }
    let with_path =
        |path| run(lock(directory.path(), &gateway.url(), &["--", "job"]).env("PATH", path));
    assert_eq!(with_path("missing:a:b:c").ok(), "b\n");
    assert_eq!(with_path("a:missing").code, 126);
    assert_eq!(with_path("missing").code, 127);
}
