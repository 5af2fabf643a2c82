//! A change that cannot succeed is refused, and leaves all keys as they were.

use std::collections::BTreeMap;

use redlockd::protocol::node::Marker;

use super::harness::{first_generation, generation, markers};
use crate::support::cluster::{Configuration, marker_of, urls};
use crate::support::{
    Proxy, RedisServer, TestClock, assert_contains, machine_to_itself, now_us, record_on,
};

/// Returns the keys of a server with their serialized values, except for fences, which expire
/// within seconds.
fn contents(server: &RedisServer) -> BTreeMap<String, Vec<u8>> {
    let keys: Vec<String> = server.run(&["KEYS", "*"]);
    keys.into_iter()
        .filter(|key| !key.starts_with("redlockd:fence:"))
        .map(|key| {
            let value = server.run(&["DUMP", &key]);
            (key, value)
        })
        .collect()
}

/// Checks that the change is refused with `words`. No gateway may be running, because it would
/// raise the high-water marks.
#[track_caller]
fn assert_refused(
    servers: &[RedisServer],
    new: &Configuration,
    from: Option<&Configuration>,
    words: &str,
) {
    let all_contents = || servers.iter().map(contents).collect::<Vec<_>>();
    let before = all_contents();
    let finished = new.apply(from);
    assert_eq!(finished.code, 1, "{finished:?}");
    assert_contains(&finished.stderr, "nothing was changed");
    assert_contains(&finished.stderr, words);
    assert_eq!(all_contents(), before);
}

#[test]
fn a_change_is_refused_if_an_added_server_is_unfit() {
    let clock = TestClock::real();
    let mut servers = Vec::from(RedisServer::start_all::<2>());
    servers.push(RedisServer::start_with_clock(&clock, &[]));
    let (old, gateway, _) = first_generation(&servers[..1]);
    drop(gateway);
    let new = generation(2, &urls(&servers), &[]);
    let with_n2 = |url: String| generation(2, &[servers[0].url(), url, servers[2].url()], &[]);

    let failing = Proxy::before(&servers[1]);
    failing.lose_reply_to("INFO");
    let unusable = "node n2 cannot be used";
    assert_refused(&servers, &with_n2(failing.url()), None, unusable);

    let alias = Proxy::before(&servers[0]);
    assert_refused(&servers, &with_n2(alias.url()), None, "the same server");

    servers[1].run::<()>(&["CONFIG", "SET", "maxmemory-policy", "allkeys-lru"]);
    assert_refused(&servers, &new, None, unusable);
    servers[1].run::<()>(&["CONFIG", "SET", "maxmemory-policy", "noeviction"]);

    servers[1].run::<()>(&["SET", "redlockd:node", &marker_of(&servers[0]).unwrap()]);
    assert_refused(&servers, &new, Some(&old), "a cluster uses it");
    servers[1].run::<()>(&["FLUSHDB"]);

    clock.set_ahead(30_000_000);
    assert_refused(&servers, &new, None, "the clock of node n3");
}

#[test]
fn a_change_is_refused_if_an_old_node_does_not_vote() {
    let mut servers = RedisServer::start_all::<3>();
    let (_, gateway, _) = first_generation(&servers);
    drop(gateway);
    let new = generation(2, &urls(&servers), &["--max-ttl=1h"]);

    servers[2].run::<()>(&["SAVE"]);
    let quarantined = Marker {
        ready_at_ms: now_us() / 1000 + 300_000,
        is_new: false,
        ..marker_of(&servers[2]).unwrap().parse::<Marker>().unwrap()
    };
    servers[2].run::<()>(&["SET", "redlockd:node", &quarantined.to_string()]);
    assert_refused(
        &servers,
        &new,
        None,
        "n3 does not vote: it is in quarantine",
    );

    // The server reads its snapshot.
    servers[2].restart();
    assert_refused(&servers, &new, None, "n3 does not vote: it has restarted");

    servers[2].run::<()>(&["FLUSHDB"]);
    assert_refused(&servers, &new, None, "n3 does not vote: it is empty");
}

#[test]
fn a_change_is_refused_if_its_settings_do_not_fit_the_nodes_or_their_locks() {
    let servers = RedisServer::start_all::<3>();
    let (old, gateway, held) = first_generation(&servers);
    drop(gateway);
    let urls = urls(&servers);
    let (fewer, from) = (generation(2, &urls[..1], &[]), Some(&old));

    let same_generation = generation(1, &urls, &["--max-ttl=1h"]);
    assert_refused(&servers, &same_generation, None, "set generation to 2");
    assert_refused(&servers, &fewer, None, "--from");
    let shorter = generation(2, &urls, &["--max-ttl=1m"]);
    assert_refused(&servers, &shorter, None, "\"exclusive\" (");
    let no_prefix = generation(2, &urls, &["--lock-prefix="]);
    assert_refused(&servers, &no_prefix, from, "begins with the other");

    servers[1].run::<()>(&["SET", "redlockd:lock:theirs", "a-random-value", "EX", "180"]);
    for new in [&fewer, &generation(2, &urls, &["--lock-prefix=jobs:"])] {
        assert_refused(&servers, new, from, "a key of another program");
    }
    held.assert_kept(&old.start());
}

#[test]
fn a_change_is_refused_if_more_than_200_000_locks_are_held() {
    let _machine = machine_to_itself();
    let servers = RedisServer::start_all::<1>();
    let (_, gateway, _) = first_generation(&servers);
    drop(gateway);
    let record = record_on(&servers[0], "exclusive").unwrap();
    let fill =
        "for i = 1, 200000 do redis.call('SET', 'redlockd:lock:' .. i, ARGV[1], 'EX', 180) end";
    servers[0].run::<()>(&["EVAL", fill, "0", &record]);
    let before = markers(&servers);

    let new = generation(2, &urls(&servers), &["--max-ttl=1h"]);
    let message = new.apply(None).refused();
    assert_contains(&message, "nothing was changed: more than 200000 locks");
    assert_eq!(markers(&servers), before);
}
