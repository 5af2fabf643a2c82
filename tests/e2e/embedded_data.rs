//! The data of the embedded node is removed, replaced, outdated, new or missing.

use std::fs;
use std::ops::Bound::Unbounded;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use redb::StorageBackend;
use redb::backends::FileBackend;

use crate::support::{
    Gateway, HttpResponse, assert_contains, data_directory, finish, free_address, redlockd, run,
    wait_until,
};

const LONG_TIMEOUTS: &str = "--node-timeout=5s";
const DATA: &str = "redlockd-data";

/// Starts a gateway that keeps its data in `directory`.
fn gateway_in(directory: &Path, arguments: &[&str]) -> Gateway {
    let data = format!("--data-dir={}", directory.join(DATA).display());
    Gateway::start(&[&[&*data, LONG_TIMEOUTS], arguments].concat())
}

/// Waits until the gateway's node stops voting. Returns the response of `/readyz`.
fn until_it_stops_voting(gateway: &Gateway) -> HttpResponse {
    let begun = Instant::now();
    wait_until("it stops voting", || gateway.get("/readyz").status == 503);
    assert!(begun.elapsed() < Duration::from_secs(5));
    gateway.get("/readyz")
}

fn codes(gateway: &Gateway) -> Vec<String> {
    let nodes = gateway.get("/nodes").ok().json;
    let findings = nodes["findings"].as_array().unwrap().iter();
    findings
        .map(|finding| finding["code"].as_str().unwrap().to_owned())
        .collect()
}

#[test]
fn a_gateway_stops_voting_when_its_file_is_removed_and_resumes_when_it_is_back() {
    for removed in [DATA, "redlockd-data/node.redb"] {
        let directory = data_directory();
        let [place, elsewhere] = [removed, "elsewhere"].map(|name| directory.path().join(name));
        let gateway = gateway_in(directory.path(), &[]);
        gateway.post("/locks/held?ttl=5m").ok();
        fs::rename(&place, &elsewhere).unwrap();
        let reason = until_it_stops_voting(&gateway);
        assert_contains(reason.str("detail"), "its file was removed");
        assert_eq!(gateway.post("/locks/new").status, 503);
        assert!(!place.exists(), "it creates no file in place of its own");
        fs::rename(&elsewhere, &place).unwrap();
        wait_until("it votes again", || gateway.get("/readyz").status == 200);
        assert_eq!(gateway.post("/locks/held").status, 423);
    }
}

#[test]
fn a_replaced_data_file_is_quarantined_until_every_lease_has_expired() {
    let directory = data_directory();
    let [place, copy] = [DATA, "copy"].map(|name| directory.path().join(name));
    let gateway = gateway_in(directory.path(), &["--max-ttl=4s", "--default-ttl=4s"]);
    fs::create_dir(&copy).unwrap();
    fs::copy(place.join("node.redb"), copy.join("node.redb")).unwrap();
    let begun = Instant::now();
    gateway.post("/locks/held").ok();
    fs::remove_dir_all(&place).unwrap();
    fs::rename(&copy, &place).unwrap();
    until_it_stops_voting(&gateway);
    wait_until("it votes again", || {
        gateway.post("/locks/held").status == 200
    });
    assert!(begun.elapsed() > Duration::from_secs(4));
}

#[test]
fn a_higher_generation_quarantines_existing_data() {
    let directory = data_directory();
    let short = ["--max-ttl=4s", "--default-ttl=4s"];
    let with =
        |generation: &str| gateway_in(directory.path(), &[&short[..], &[generation]].concat());
    let first = with("--generation=1");
    first.post("/locks/held").ok();
    drop(first);
    let second = with("--generation=2");
    assert_eq!(second.post("/locks/new").status, 503);
    drop(second);
    // Starting again with the same generation does not restart the quarantine.
    let third = with("--generation=2");
    wait_until("it votes", || third.post("/locks/held").status == 200);
    drop(third);
    with("--generation=1").post("/locks/new").ok();
}

/// Runs `redlockd init` for the data in `directory`.
fn init(directory: &Path) {
    let data = format!("--data-dir={}", directory.join(DATA).display());
    run(redlockd(directory).args(["init", &data])).ok();
}

#[test]
fn init_does_not_end_the_quarantine_of_restored_data() {
    let [directory, restored] = [data_directory(), data_directory()];
    let gateway = gateway_in(directory.path(), &[]);
    gateway.post("/locks/before").ok();
    let file = Path::new(DATA).join("node.redb");
    fs::create_dir(restored.path().join(DATA)).unwrap();
    fs::copy(directory.path().join(&file), restored.path().join(&file)).unwrap();
    gateway.post("/locks/held?ttl=5m").ok();
    drop(gateway);

    init(restored.path());
    let gateway = gateway_in(restored.path(), &["--generation=2"]);
    assert_eq!(gateway.post("/locks/held").status, 503);
}

#[test]
fn init_ends_the_quarantine_of_unused_data_under_a_higher_generation() {
    let directory = data_directory();
    drop(gateway_in(directory.path(), &["--wait-on-new-data"]));
    init(directory.path());
    let gateway = gateway_in(directory.path(), &["--wait-on-new-data", "--generation=2"]);
    gateway.post("/locks/a").ok();
}

#[test]
fn new_data_is_reported_and_can_wait_for_init() {
    let directory = data_directory();
    let gateway = gateway_in(directory.path(), &[]);
    gateway.post("/locks/a").ok();
    assert!(codes(&gateway).contains(&"new_data".to_owned()));
    let log = gateway.log();
    let line = log.lines().find(|line| line.contains("directory is new"));
    assert_contains(line.unwrap_or_default(), "INFO the data directory is new");
    drop(gateway);
    assert!(!gateway_in(directory.path(), &[]).log().contains("is new"));

    let empty = data_directory();
    let gateway = gateway_in(empty.path(), &["--wait-on-new-data"]);
    let waits = || gateway.get("/readyz");
    wait_until("it says how to go on", || {
        waits().str("detail").contains("redlockd init")
    });
    init(empty.path());
    wait_until("it votes", || waits().status == 200);
    gateway.post("/locks/a").ok();
    wait_until("the note is used once", || {
        !empty.path().join(DATA).join("vote-at-once").exists()
    });
}

#[test]
fn a_start_can_be_interrupted_at_any_moment() {
    let directory = data_directory();
    let mut gateway = gateway_in(directory.path(), &[]);
    let lease = gateway.post("/locks/held?ttl=5m").ok();
    gateway.kill();
    let address = free_address().to_string();
    for number in 0..40 {
        // Half of these starts use a new data directory.
        let first = directory.path().join(format!("first-{number}"));
        let data = if number % 2 == 0 {
            &first
        } else {
            &directory.path().join(DATA)
        };
        let mut command = redlockd(directory.path());
        command.args(["--listen", &address, "--data-dir"]).arg(data);
        let mut started = command.stderr(Stdio::null()).spawn().unwrap();
        std::thread::sleep(Duration::from_micros(number * 700));
        started.kill().unwrap();
        started.wait().unwrap();
        if number % 2 == 0 {
            let ended = Gateway::start(&[&format!("--data-dir={}", data.display()), LONG_TIMEOUTS]);
            ended.post("/locks/a").ok();
        }
    }
    gateway.restart();
    assert_eq!(gateway.post("/locks/held").status, 423);
    gateway.put("/locks/held", lease.str("lease_id")).ok();
}

#[test]
fn errors_name_the_file_and_the_next_step() {
    let directory = data_directory();
    let data = directory.path().join(DATA);
    let flag = format!("--data-dir={}", data.display());
    let start = |words: &str| {
        let mut serve = redlockd(directory.path());
        let ended = run(serve.args(["--listen=127.0.0.1:0", &flag]));
        assert_ne!(ended.code, 0);
        assert_contains(&ended.stderr, data.to_str().unwrap());
        assert_contains(&ended.stderr, words);
        let mut doctor = redlockd(directory.path());
        run(doctor.args(["doctor", &flag]))
    };
    std::os::unix::fs::symlink("nowhere", &data).unwrap();
    start("a link to something that does not exist");
    fs::remove_file(&data).unwrap();
    fs::write(&data, "").unwrap();
    start("the path is not a directory");
    fs::remove_file(&data).unwrap();
    fs::create_dir(&data).unwrap();
    fs::write(data.join("node.redb"), [7; 9000]).unwrap();
    let doctor = start("if the file is damaged, restore a copy and raise generation");
    assert_contains(&doctor.stdout, "refused");
    fs::write(data.join("node.redb"), "").unwrap();
    let doctor = start("is empty, so its locks are lost");
    assert_contains(&doctor.stdout, "is empty, so its locks are lost");
}

#[test]
fn a_file_with_a_flipped_bit_is_refused_and_an_intact_one_keeps_its_locks() {
    const KEY: &str = "nightly-backup";
    let directory = data_directory();
    let mut gateway = gateway_in(directory.path(), &["--drain-delay=0s"]);
    gateway.post(&format!("/locks/{KEY}?ttl=5m")).ok();
    gateway.terminate();
    assert!(gateway.wait_exit().success());
    let file = directory.path().join(DATA).join("node.redb");
    let flag = format!("--data-dir={DATA}");
    let doctor = || run(redlockd(directory.path()).args(["doctor", &flag])).stdout;
    let intact = fs::read(&file).unwrap();
    assert_contains(&doctor(), "file usable");
    assert!(fs::read(&file).unwrap() == intact, "doctor changes nothing");

    // Pages that are no longer in use have the key too.
    let mut damaged = intact.clone();
    for start in (0..intact.len()).filter(|start| intact[*start..].starts_with(KEY.as_bytes())) {
        damaged[start] ^= 1;
    }
    fs::write(&file, damaged).unwrap();
    // A service manager starts it again.
    for _ in 0..2 {
        let start = run(redlockd(directory.path()).args(["--listen=127.0.0.1:0", &flag]));
        assert_contains(&start.refused(), "if the file is damaged");
        assert_contains(&doctor(), "if the file is damaged");
    }

    // The first byte of a page is its type.
    let mut damaged = intact.clone();
    damaged
        .chunks_mut(4096)
        .skip(1)
        .for_each(|page| page[0] ^= 1);
    fs::write(&file, damaged).unwrap();
    assert_contains(&doctor(), "if the file is damaged");

    fs::write(&file, intact).unwrap();
    gateway.restart();
    assert_eq!(gateway.post(&format!("/locks/{KEY}")).status, 423);
    // Without this lock of redb, doctor would verify a file that is being written.
    let lock = FileBackend::new(fs::File::open(&file).unwrap());
    assert!(!lock.try_lock_shared_range(Unbounded, Unbounded).unwrap());
}

#[test]
fn sighup_does_not_stop_a_service() {
    let directory = data_directory();
    let address = free_address();
    let program = redlockd(directory.path());
    // Run without a terminal, like a service. Reset SIGHUP, because the tests may run under nohup.
    let mut command = Command::new("setsid");
    command
        .args(["env", "--default-signal=HUP"])
        .arg(program.get_program())
        .current_dir(directory.path());
    let log = fs::File::create(directory.path().join("log")).unwrap();
    let listen = format!("--listen={address}");
    let started = command.arg(listen).stderr(log).spawn().unwrap();
    let client = || crate::support::HttpClient::new(address);
    let is_up = || {
        client()
            .request("GET", "/readyz", &[])
            .is_ok_and(|ready| ready.status == 200)
    };
    wait_until("it is up", is_up);
    let process = Pid::from_raw(started.id() as i32);
    kill(process, Signal::SIGHUP).unwrap();
    wait_until("it says so", || {
        let log = fs::read_to_string(directory.path().join("log"));
        log.unwrap().contains("received HUP")
    });
    assert!(is_up());
    kill(process, Signal::SIGINT).unwrap();
    finish(started).ok();
}
