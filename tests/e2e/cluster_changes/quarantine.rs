//! Operators and callers learn how long a quarantine of all nodes lasts.

use regex::Regex;

use crate::support::cluster::{Configuration, urls};
use crate::support::{Gateway, RedisServer, wait_until};

fn assert_all_say_how_long(configuration: &Configuration, gateway: &Gateway) {
    let how_long = Regex::new(r"no lock for 5m\d*s?:").unwrap();
    gateway.until_nodes_are("quarantined", 3);
    wait_until("the log says how long", || {
        how_long.is_match(&gateway.log())
    });
    wait_until("the response to an acquire says how long", || {
        let refused = gateway.post("/locks/a");
        assert_eq!(refused.status, 503, "{refused:?}");
        how_long.is_match(&refused.text)
    });
    wait_until("doctor says how long", || {
        how_long.is_match(&configuration.doctor(&[]).stdout)
    });
}

#[test]
fn the_log_doctor_and_a_503_say_how_long_restarted_nodes_grant_no_lock() {
    let mut servers = RedisServer::start_all::<3>();
    let configuration = Configuration::new(&urls(&servers), &[]);
    drop(configuration.start_first());
    // Use a new gateway, whose log does not mention the first quarantine.
    let gateway = configuration.start();
    gateway.until_nodes_are("up", 3);
    servers.iter_mut().for_each(RedisServer::kill);
    servers.iter_mut().for_each(RedisServer::restart);
    assert_all_say_how_long(&configuration, &gateway);
}

#[test]
fn the_log_doctor_and_a_503_say_how_long_new_nodes_grant_no_lock() {
    let servers = RedisServer::start_all::<3>();
    let configuration = Configuration::new(&urls(&servers), &[]);
    assert_all_say_how_long(&configuration, &configuration.start());
}
