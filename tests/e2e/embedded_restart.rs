//! The embedded node keeps every acknowledged lease and release when the process is killed.

use std::sync::Mutex;
use std::time::{Duration, Instant};

use crate::support::{
    Gateway, LONG_TIMEOUTS, assert_contains, machine_to_itself, redlockd, run, token_of_holder,
    wait_until,
};

/// The leases and releases that clients got a response for.
#[derive(Default)]
struct Acknowledged {
    held: Vec<(String, u64)>,
    released: Vec<(String, u64)>,
}

/// Acquires locks until the gateway is killed, and releases every other one.
fn acquire_and_release(gateway: &Gateway, prefix: &str, acknowledged: &Mutex<Acknowledged>) {
    let mut client = gateway.client();
    // The deadline ends the loop even if the gateway is never killed.
    let until = Instant::now() + Duration::from_secs(30);
    for n in (0..).take_while(|_| Instant::now() < until) {
        let lock = format!("{prefix}/{n}");
        let Ok(granted) = client.request("POST", &format!("/locks/{lock}?ttl=5m"), &[]) else {
            return;
        };
        // A request may fail on a slow disk. It then acknowledges nothing.
        if granted.status != 200 {
            continue;
        }
        let entry = (lock, granted.u64("fencing_token"));
        if n % 2 == 0 {
            acknowledged.lock().unwrap().held.push(entry);
            continue;
        }
        let lease = granted.str("lease_id");
        let Ok(released) = client.request(
            "DELETE",
            &format!("/locks/{}", entry.0),
            &[("Lease-Id", lease)],
        ) else {
            return;
        };
        if released.status == 200 {
            acknowledged.lock().unwrap().released.push(entry);
        }
    }
}

/// Kills the gateway while several clients use it.
fn kill_under_load(gateway: &Gateway, round: usize) -> Acknowledged {
    const CLIENTS: usize = 8;
    let acknowledged = Mutex::default();
    std::thread::scope(|scope| {
        let seen = &acknowledged;
        for client in 0..CLIENTS {
            scope.spawn(move || acquire_and_release(gateway, &format!("{round}/{client}"), seen));
        }
        wait_until("many locks are acknowledged", || {
            seen.lock().unwrap().released.len() > 100
        });
        gateway.kill();
    });
    acknowledged.into_inner().unwrap()
}

#[test]
fn acknowledged_leases_and_releases_survive_a_kill() {
    let _machine = machine_to_itself();
    let mut gateway = Gateway::start(LONG_TIMEOUTS);
    let (mut held, mut released) = (Vec::new(), Vec::new());
    for round in 0..5 {
        let acknowledged = kill_under_load(&gateway, round);
        held.extend(acknowledged.held);
        let checked = released.len();
        released.extend(acknowledged.released);
        gateway.restart();
        let mut client = gateway.client();
        for (lock, token) in &held {
            let holder = client
                .request("GET", &format!("/locks/{lock}"), &[])
                .unwrap()
                .ok()["holder"]
                .clone();
            assert_eq!(
                holder["fencing_token"].as_u64(),
                Some(*token),
                "round {round}, {lock}"
            );
        }
        let greatest = held
            .iter()
            .chain(&released)
            .map(|(_, token)| *token)
            .max()
            .unwrap();
        for (lock, _) in &released[checked..] {
            assert_eq!(token_of_holder(&gateway, lock), None);
            assert!(
                greatest
                    < gateway
                        .post(&format!("/locks/{lock}"))
                        .ok()
                        .u64("fencing_token")
            );
        }
    }
    println!(
        "{} leases and {} releases outlived a kill",
        held.len(),
        released.len()
    );
}

#[test]
fn two_gateways_never_share_a_data_directory() {
    let gateway = Gateway::start(&["--data-dir=shared"]);
    let mut second = redlockd(gateway.directory());
    let refused = run(second.args(["--listen=127.0.0.1:0", "--data-dir=shared"])).refused();
    let sentence = refused.lines().last().unwrap();
    assert!(sentence.starts_with("redlockd: "), "{refused}");
    assert_contains(sentence, "shared");
    assert_contains(sentence, "in use");
    gateway.post("/locks/still-served").ok();
}
