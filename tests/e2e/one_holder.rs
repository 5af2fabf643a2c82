//! An operator removes one reader or one slot, and the other holders go on.

use std::collections::HashMap;
use std::thread;

use crate::support::holders::{Holders, READERS, SLOTS};
use crate::support::{
    Gateway, LONG_CLUSTER_TIMEOUTS, LONG_TIMEOUTS, RedisServer, assert_contains, granted,
    new_token, redlockd, run, wait_until,
};

/// Starts three gateways on three nodes, one of which is down.
fn cluster() -> ([RedisServer; 3], [Gateway; 3]) {
    let mut servers = RedisServer::start_all();
    let gateways = [(); 3].map(|()| Gateway::on(&servers, LONG_CLUSTER_TIMEOUTS));
    servers[2].kill();
    (servers, gateways)
}

#[test]
fn only_the_holder_of_the_token_is_removed() {
    let (_servers, [granting, renewing, operating]) = cluster();
    for kind in [SLOTS, READERS] {
        let holders = Holders::acquire(&granting, kind);
        let remove = |token| run(holders.removal(&operating, token).arg("--now"));
        assert_contains(&remove(holders.token(1)).ok(), "one holder: worker-1");
        for token in [holders.token(1), holders.token(2) + 1] {
            assert_contains(&remove(token).ok(), "nothing was released");
        }
        assert_contains(&remove(0).refused(), "token 0");
        holders
            .extend(&renewing, 1)
            .assert_problem(410, "lease_expired");
        holders.assert_undisturbed(&renewing, &[0, 2]);
    }
    granted(&granting, SLOTS);
    granting.post(SLOTS).assert_problem(423, "locked");
}

#[test]
fn two_holders_are_asked_at_once_and_the_third_is_not() {
    let (_servers, [granting, renewing, operating]) = cluster();
    for kind in [SLOTS, READERS] {
        let holders = Holders::acquire(&granting, kind);
        let is_asked =
            |index| holders.extend(&renewing, index).ok()["release_requested"]["reason"] == "dead";
        thread::scope(|scope| {
            let removals = [1, 2].map(|index| {
                let mut command = holders.removal(&operating, holders.token(index));
                (index, scope.spawn(move || run(&mut command)))
            });
            wait_until("both are asked", || is_asked(1) && is_asked(2));
            holders.assert_undisturbed(&renewing, &[0]);
            for (index, removal) in removals {
                renewing.delete(holders.path, holders.id(index)).ok();
                assert_contains(&removal.join().unwrap().ok(), &format!("worker-{index}"));
            }
        });
        holders.assert_undisturbed(&renewing, &[0]);
    }
}

#[test]
fn readers_that_share_a_token_are_named_and_stay() {
    let servers = RedisServer::start_all::<1>();
    let gateway = Gateway::on(&servers, LONG_CLUSTER_TIMEOUTS);
    let holders = Holders::acquire(&gateway, READERS);
    // As if two gateways had drawn their ballots in the same microsecond.
    let [first, second] = [0, 1].map(|index| holders.token(index).to_string());
    let (_, keys): (u64, Vec<String>) =
        servers[0].run(&["SCAN", "0", "MATCH", "*:k", "TYPE", "hash", "COUNT", "100"]);
    let records: HashMap<String, String> = servers[0].run(&["HGETALL", &keys[0]]);
    for (field, record) in records {
        servers[0].run::<()>(&["HSET", &keys[0], &field, &record.replace(&second, &first)]);
    }
    let refusal = run(&mut holders.removal(&gateway, holders.token(0))).refused();
    for words in ["worker-0", "worker-1", "lease id"] {
        assert_contains(&refusal, words);
    }
    holders.assert_undisturbed(&gateway, &[0, 1, 2]);
}

#[test]
fn a_token_that_is_not_exact_also_removes_earlier_holders_and_exact_needs_a_token() {
    let gateway = Gateway::start(LONG_TIMEOUTS);
    let holders = Holders::acquire(&gateway, SLOTS);
    let force = |options: &str| {
        gateway.request(
            "DELETE",
            &format!("/semaphores/k?force=true&reason=r&{options}"),
            &[],
        )
    };
    for token in [
        "",
        "fencing_token=",
        "fencing_token=null",
        "fencing_token=0",
    ] {
        force(&format!("exact=true&{token}")).assert_problem(400, "invalid_request");
    }
    holders.assert_undisturbed(&gateway, &[0, 1, 2]);
    force(&format!("exact=false&fencing_token={}", holders.token(1))).ok();
    assert_eq!(gateway.get(holders.path).u64("held"), 1);
    force(&format!("fencing_token={}", holders.token(2))).ok();
    assert_eq!(gateway.get(holders.path).u64("held"), 0);
}

#[test]
fn the_permission_force_is_enough_and_no_min_hold_remains() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("tokens.toml");
    let worker = format!("Bearer {}", new_token(&file, "worker", "*:"));
    let operator = new_token(&file, "operator", "force:");
    let gateway =
        Gateway::start(&[LONG_TIMEOUTS, &["--tokens-file", file.to_str().unwrap()]].concat());
    let ask = |method, target| {
        gateway
            .request(method, target, &[("Authorization", &worker)])
            .ok()
    };
    let remove = |token: u64| {
        let mut command = redlockd(gateway.directory());
        command
            .env("REDLOCKD_SERVER", gateway.url())
            .env("REDLOCKD_TOKEN", &operator);
        command.args(["release", "k", "--force", "--now", "--reason=r"]);
        run(command.arg(format!("--fencing-token={token}"))).ok()
    };
    // An exclusive holder also leaves for a later token.
    for later_by in [0, 1] {
        let token = ask("POST", "/locks/k?min_hold=1m").u64("fencing_token");
        assert_eq!(remove(token + later_by), "k is released\n");
        assert_eq!(ask("GET", "/locks/k")["state"], "free");
    }
    let [first, second] = [(); 2].map(|()| ask("POST", READERS).u64("fencing_token"));
    assert_contains(&remove(second), "one holder: worker");
    assert_eq!(ask("GET", "/locks/k")["holders"][0]["fencing_token"], first);
}

#[test]
fn a_release_with_the_lease_id_of_a_slot_frees_that_slot() {
    let gateway = Gateway::start(LONG_TIMEOUTS);
    let holders = Holders::acquire(&gateway, SLOTS);
    let release = |index| {
        let mut command = redlockd(gateway.directory());
        command.args(["release", "k", "--server", &gateway.url()]);
        run(command.args(["--lease-id", holders.id(index)]))
    };
    assert_contains(&release(0).ok(), "k is released");
    assert_contains(&release(0).ok(), "not held by this lease");
    // Only a shared lock can be held beside a semaphore of its name.
    granted(&gateway, READERS);
    // Nor may the token of a later slot remove the holder of the lock.
    let token = granted(&gateway, SLOTS).u64("fencing_token");
    let mut forcing = redlockd(gateway.directory());
    forcing.args([
        "release",
        "k",
        "--force",
        "--now",
        "--reason=r",
        "--server",
        &gateway.url(),
    ]);
    assert_contains(
        &run(forcing.arg(format!("--fencing-token={token}"))).ok(),
        "add --semaphore",
    );
    assert_contains(&release(1).ok(), "k is released");
    assert_eq!(gateway.get(holders.path).u64("held"), 2);
    assert_eq!(gateway.get("/locks/k")["state"], "held");
}

#[test]
fn a_token_that_could_mean_one_holder_or_several_removes_none() {
    let gateway = Gateway::start(LONG_TIMEOUTS);
    for kind in [SLOTS, READERS] {
        let holders = Holders::acquire(&gateway, kind);
        let force = |options: &str| {
            let target = format!("{}?force=true&reason=dead&{options}", holders.path);
            gateway.request("DELETE", &target, &[])
        };
        let [oldest, _, newest] = [0, 1, 2].map(|index| holders.token(index).to_string());
        for (token, words) in [
            (&*newest, "exact=false"),
            ("", "empty"),
            ("0", "empty"),
            ("null", "empty"),
        ] {
            let refusal = force(&format!("fencing_token={token}"));
            refusal.assert_problem(400, "invalid_request");
            assert_contains(refusal.str("detail"), words);
            holders.assert_undisturbed(&gateway, &[0, 1, 2]);
        }
        force(&format!("fencing_token={oldest}")).ok();
        holders.assert_undisturbed(&gateway, &[1, 2]);
        force(&format!("fencing_token={newest}&exact=false")).ok();
        for index in 0..3 {
            holders
                .extend(&gateway, index)
                .assert_problem(410, "lease_expired");
        }
    }
}

#[test]
fn a_forced_release_without_a_token_removes_no_holder_and_says_what_to_send() {
    let gateway = Gateway::start(LONG_TIMEOUTS);
    for kind in [SLOTS, READERS] {
        let holders = Holders::acquire(&gateway, kind);
        let force = |options: &str| {
            let target = format!("{}?force=true&reason=dead&{options}", holders.path);
            gateway.request("DELETE", &target, &[])
        };
        let advice = format!("fencing_token={}&exact=false", holders.token(2));
        for options in ["", "exact=false", "ask_first=true"] {
            let refusal = force(options);
            refusal.assert_problem(400, "invalid_request");
            refusal.assert_detail(&advice, options);
            assert_eq!(refusal["fencing_token"], holders.token(2));
        }
        holders.assert_undisturbed(&gateway, &[0, 1, 2]);
        assert_eq!(force(&advice).ok()["released"], true);
        assert_eq!(force("").ok()["released"], false);

        // A proxy repeats both requests.
        let next = Holders::acquire(&gateway, kind);
        force("").assert_problem(400, "invalid_request");
        force(&advice).assert_problem(409, "not_holder");
        next.assert_undisturbed(&gateway, &[0, 1, 2]);
    }
}
