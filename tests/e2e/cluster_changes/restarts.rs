//! Paginated lists and leases on sets of locks, while nodes restart and rejoin.

use std::assert_matches;
use std::collections::BTreeSet;

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};

use crate::support::cluster::{Configuration, Lease, SHORT_WINDOW, decided, until_votes_on, urls};
use crate::support::{Gateway, HttpResponse, RedisServer, eventually, records_on, wait_until};

const LOCKS: usize = 300;
const FIRST_PAGE: &str = "/locks?limit=100";

/// Returns the keys on `page` and on all following pages, or the error code if a page fails.
fn keys_from(gateway: &Gateway, mut page: HttpResponse) -> Result<BTreeSet<String>, String> {
    let mut keys = BTreeSet::new();
    while page.status == 200 {
        let locks = page["locks"].as_array().unwrap().iter();
        keys.extend(locks.map(|lock| lock["key"].as_str().unwrap().to_owned()));
        let Some(cursor) = page["next_cursor"].as_str() else {
            return Ok(keys);
        };
        let cursor = utf8_percent_encode(cursor, NON_ALPHANUMERIC).to_string();
        page = gateway.get(&format!("{FIRST_PAGE}&cursor={cursor}"));
    }
    assert_matches!(page.status, 400..500 | 503, "{page:?}");
    Err(page.str("code").to_owned())
}

#[test]
fn a_list_is_complete_or_fails_if_the_scanned_node_restarts_between_two_pages() {
    let mut servers = RedisServer::start_all::<3>();
    let gateway = Configuration::new(&urls(&servers), &[SHORT_WINDOW]).start_first();
    for number in 0..LOCKS {
        Lease::acquire(&gateway, &format!("/locks/job/{number}?ttl=5m"));
    }
    wait_until("every server has every lease", || {
        servers.iter().all(|server| {
            let keys: Vec<String> = server.run(&["KEYS", "redlockd:lock:job/*"]);
            keys.len() == LOCKS
        })
    });

    // A list request scans the first node first.
    let first = decided(|| gateway.get(FIRST_PAGE)).ok();
    assert!(first["next_cursor"].is_string(), "{first:?}");
    servers[0].restart();
    until_votes_on(&gateway, 0, &servers[0]);
    match keys_from(&gateway, first) {
        Ok(keys) => assert_eq!(keys.len(), LOCKS),
        Err(code) => println!("the list failed with {code}"),
    }

    let keys = eventually("a new list succeeds", || {
        keys_from(&gateway, gateway.get(FIRST_PAGE)).ok()
    });
    assert_eq!(keys.len(), LOCKS);
}

#[test]
fn a_lease_for_several_locks_survives_a_rolling_restart() {
    let mut servers = RedisServer::start_all::<3>();
    let configuration = Configuration::new(&urls(&servers), &[SHORT_WINDOW]);
    let gateway = configuration.start_first();
    let lease = Lease::acquire(&gateway, "/locks?key=a&key=b&ttl=5m");
    wait_until("every server has the lease", || {
        records_on(&servers, "a") == 3
    });
    for (node, server) in servers.iter_mut().enumerate() {
        server.restart();
        until_votes_on(&gateway, node, server);
        configuration.doctor(&["--wait=20s"]).ok();
        for lock in ["/locks/a", "/locks/b"] {
            decided(|| gateway.post(lock)).assert_problem(423, "locked");
        }
    }
    lease.assert_survived(&gateway);
}
