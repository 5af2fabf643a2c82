//! An embedded node without locks commits nothing, and still counts as alive.

use std::fs::{self, File};
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use crate::support::cluster::{Configuration, SHORT_WINDOW, urls};
use crate::support::{Gateway, RedisServer, TestClock, assert_contains, granted, wait_until};

const DAY: Duration = Duration::from_secs(24 * 3600);

fn file(gateway: &Gateway) -> PathBuf {
    gateway.directory().join("redlockd-data/node.redb")
}

/// Waits until three probes in a row have refreshed the time of the file, but not its content.
fn until_idle(gateway: &Gateway) {
    let (path, long_ago) = (file(gateway), SystemTime::now() - 2 * DAY);
    wait_until("the node commits nothing", || {
        let before = fs::read(&path).unwrap();
        for _ in 0..3 {
            File::open(&path).unwrap().set_modified(long_ago).unwrap();
            wait_until("the file is fresh", || {
                path.metadata().unwrap().modified().unwrap() > long_ago + DAY
            });
        }
        fs::read(&path).unwrap() == before
    });
}

#[test]
fn tokens_grow_over_a_reboot_with_the_clock_set_back_after_idle_days() {
    for is_idle_at_the_end in [false, true] {
        let clock = TestClock::real();
        let environment = clock.environment();
        let environment = environment
            .each_ref()
            .map(|(name, value)| (&**name, &**value));
        let mut gateway = Gateway::start_in(&environment, &["--node-timeout=5s"]);
        until_idle(&gateway);
        clock.set_slept(DAY);
        until_idle(&gateway);
        let last = granted(&gateway, "/locks/k?ttl=2s").u64("fencing_token");
        if is_idle_at_the_end {
            clock.set_slept(2 * DAY);
            until_idle(&gateway);
        }
        gateway.kill();
        gateway.wait_exit();
        // The time since the boot begins again, and the system clock is days behind the node's.
        clock.set_slept(Duration::ZERO);
        gateway.restart();
        assert!(granted(&gateway, "/locks/k?wait=20s").u64("fencing_token") > last);
    }
}

#[test]
fn an_idle_node_outranks_an_earlier_note_and_is_moved_only_after_its_gateway_has_died() {
    let mut gateway = Gateway::start(&[SHORT_WINDOW]);
    until_idle(&gateway);
    fs::write(file(&gateway).with_file_name("on-redis"), "").unwrap();
    until_idle(&gateway);
    gateway.restart_with(vec![SHORT_WINDOW.into(), "--wait-on-new-data".into()]);
    until_idle(&gateway);

    let servers = RedisServer::start_all::<3>();
    let data_dir = format!("--data-dir={}/redlockd-data", gateway.directory().display());
    let on_redis = Configuration::new(
        &urls(&servers),
        &[SHORT_WINDOW, "--generation=2", &data_dir],
    );
    assert_contains(
        &on_redis.apply(None).refused(),
        "the embedded node cannot be used",
    );
    gateway.kill();
    gateway.wait_exit();
    assert_contains(&on_redis.apply(None).ok(), "nodes: embedded");
}
