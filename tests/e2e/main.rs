//! Slow end-to-end tests: the program as a process, on real servers that are killed, paused and
//! restarted. `tests/e2e/run` runs them.

#![allow(unreachable_pub, reason = "a test program exports nothing")]

#[path = "../support/mod.rs"]
mod support;

mod accidental_embedded;
mod addresses;
mod audit;
mod bench;
mod bounds;
mod busy_locks;
mod client_certificates;
mod client_settings;
mod clients_that_leave;
mod clock_steps;
mod cluster_changes;
mod connections;
mod ctrl_z;
mod deleted_credentials;
mod disks;
mod doctor;
mod embedded_clock;
mod embedded_data;
mod embedded_idle;
mod embedded_restart;
mod endings;
mod environments;
mod fuzz;
mod holding;
mod identities;
mod imitated_servers;
mod init;
mod job_output;
mod job_success;
mod jobs;
mod jobs_and_faults;
mod json_web_tokens;
mod key_exchange;
mod leadership;
mod leading_tokens;
mod lease_costs;
mod least_privilege;
mod like_flock;
mod like_no_lock;
mod lock;
mod long_locks;
mod long_waits;
mod messages;
mod mistaken_keys;
mod namesakes;
mod nesting;
mod node_failures;
mod noisy_neighbour;
mod notices;
mod one_holder;
mod overload;
mod passwords;
mod process_groups;
mod progress;
mod races;
mod renewals;
mod retried_acquires;
mod revocation;
mod rolling_failures;
mod rust_client;
mod shutdown;
mod stored_ttl;
mod tls;
mod tls_overload;
mod tokens;
mod traces;
mod two_gateways;
mod watching;
