//! What real Redis and Valkey servers do with `appendfsync always`, and what gateways make of it.
//! `tests/external/servers/run` installs them.

#![allow(unreachable_pub, reason = "a test program exports nothing")]

#[path = "../../support/mod.rs"]
mod support;

mod advice;
mod syncs;
mod upgrades;

use crate::support::cluster::{Lease, verdict};
use crate::support::{Gateway, RedisServer};

const SETTINGS: &[&str] = &["--trust-persistence", "--default-ttl=5m"];

#[derive(Clone, Copy, Debug)]
enum Build {
    DebianRedis,
    NewestRedis,
    NewestValkey,
}

impl Build {
    /// Starts a server whose settings sync every write.
    fn start(self, threads: u8, environment: Vec<(String, String)>) -> RedisServer {
        let path = match self {
            Self::DebianRedis => Ok("redis-server".to_owned()),
            Self::NewestRedis => std::env::var("TEST_REDIS"),
            Self::NewestValkey => std::env::var("TEST_VALKEY"),
        };
        let path = path.expect("tests/external/servers/run names the servers");
        let arguments = format!(
            "--appendonly yes --appendfsync always --io-threads {threads} --io-threads-do-reads yes"
        );
        RedisServer::launch(&path, &Vec::from_iter(arguments.split(' ')), environment)
    }

    fn three_with_threads(self) -> [RedisServer; 3] {
        [(); 3].map(|()| self.start(2, Vec::new()))
    }
}

fn restart_with_one_thread(server: &mut RedisServer) {
    server.stop();
    server.restart_with(["--io-threads".into(), "1".into()]);
}

/// Acquires a lock, a shared lock, a slot and a set.
fn hold_each_kind(gateway: &Gateway) -> [Lease; 4] {
    [
        "/locks/held?ttl=5m",
        "/locks/read?ttl=5m&mode=shared",
        "/semaphores/pool?ttl=5m&limit=2",
        "/locks?key=a&key=b&ttl=5m",
    ]
    .map(|target| Lease::acquire(gateway, target))
}

/// Kills all servers together and starts them again. Returns the states of their nodes.
fn states_after_crash(servers: &mut [RedisServer; 3], gateway: &Gateway) -> [String; 3] {
    servers.iter_mut().for_each(RedisServer::kill);
    servers.iter_mut().for_each(RedisServer::restart);
    std::array::from_fn(|node| verdict(gateway, node, &servers[node]))
}
