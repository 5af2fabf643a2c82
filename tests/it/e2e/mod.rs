//! The program as a process, on real servers that are killed, paused and restarted.

mod addresses;
mod audit;
mod balancers;
mod bench;
mod bounds;
mod client_certificates;
mod client_settings;
mod clients_that_leave;
mod cluster_changes;
mod command_line;
mod connections;
mod doctor;
mod documents;
mod embedded_clock;
mod embedded_data;
mod embedded_restart;
mod fenced_write;
mod fuzz;
mod holding;
mod http_clients;
mod identities;
mod job_output;
mod jobs;
mod jobs_and_faults;
mod json_web_tokens;
mod late_writes;
mod leadership;
mod least_privilege;
mod lock;
mod messages;
mod node_failures;
mod noisy_neighbour;
mod notices;
mod process_groups;
mod production;
mod races;
mod recipes;
mod released;
mod renewals;
mod rolling_failures;
mod rollout;
mod rust_client;
mod saved_files;
mod shutdown;
mod tls;
mod tokens;
mod traces;
mod two_gateways;
mod waiting;
mod watching;

use crate::support::{Gateway, HttpResponse, RedisServer, eventually};

/// Allows five seconds for a call to a node, so that a busy machine does not fail tests that are
/// not about time.
const PATIENT: &[&str] = &["--node-timeout=5s", "--default-ttl=5m"];

/// Repeats an acquire until it is granted. A busy machine may answer too late.
fn granted(gateway: &Gateway, target: &str) -> HttpResponse {
    eventually("the lock is granted", || {
        let response = gateway.post(target);
        assert!(matches!(response.status, 200 | 423 | 503), "{response:?}");
        (response.status == 200).then_some(response)
    })
}

/// Returns the record of a lock on one server.
fn record_on(server: &RedisServer, lock: &str) -> Option<String> {
    server.run(&["GET", &format!("redlockd:lock:{lock}")])
}

/// Returns the number of servers that have a record of the lock.
fn records_on(servers: &[RedisServer], lock: &str) -> usize {
    servers
        .iter()
        .filter(|server| record_on(server, lock).is_some())
        .count()
}

/// Returns the fencing token of the present holder.
fn token_of_holder(gateway: &Gateway, lock: &str) -> Option<u64> {
    gateway.get(&format!("/locks/{lock}")).ok()["holder"]["fencing_token"].as_u64()
}
