//! Corrections of the system clock while the embedded node holds locks.

use std::time::SystemTime;

use crate::support::{Gateway, TestClock};

const HOUR_US: i64 = 3_600_000_000;

#[test]
fn a_corrected_clock_changes_no_lease() {
    for corrections in [[HOUR_US, 0], [-HOUR_US, 0], [700_000, -700_000]] {
        for restarts in [false, true] {
            let clock = TestClock::real();
            let environment = clock.environment();
            let environment = environment
                .each_ref()
                .map(|(name, value)| (&**name, &**value));
            let mut gateway = Gateway::start_in(&environment, &["--node-timeout=5s"]);
            let mut last = gateway.post("/locks/held?ttl=1m").ok();
            let lease = last.str("lease_id").to_owned();
            for (number, ahead_us) in corrections.into_iter().enumerate() {
                clock.set_ahead(ahead_us);
                if restarts {
                    gateway.kill();
                    gateway.restart();
                }
                let case = format!("{ahead_us} us, restarts: {restarts}");
                assert_eq!(gateway.post("/locks/held").status, 423, "{case}");
                gateway.put("/locks/held?ttl=1m", &lease).ok();
                let new = gateway.post(&format!("/locks/new/{number}")).ok();
                assert!(
                    last.u64("fencing_token") < new.u64("fencing_token"),
                    "{case}"
                );
                last = new;
            }
            assert_eq!(gateway.delete("/locks/held", &lease).ok()["released"], true);
            gateway.post("/locks/held?ttl=300ms").ok();
            // The lease still expires on time.
            gateway.post("/locks/held?wait=10s").ok();
            assert!(
                !gateway.log().contains("may have lost"),
                "{}",
                gateway.log()
            );
        }
    }
}

/// After a reboot, the node's clock is behind the system's in the same way.
#[test]
fn displayed_times_are_true_while_the_clock_of_the_node_is_behind() {
    let clock = TestClock::real();
    clock.set_ahead(-HOUR_US);
    let environment = clock.environment();
    let environment = environment
        .each_ref()
        .map(|(name, value)| (&**name, &**value));
    let gateway = Gateway::start_in(&environment, &["--node-timeout=5s"]);
    clock.set_ahead(0);
    let lease = gateway.post("/locks/k?ttl=5m").ok();
    let expires = humantime::parse_rfc3339(lease.str("expires_at")).unwrap();
    assert!((240..300).contains(&expires.duration_since(SystemTime::now()).unwrap().as_secs()));
    for response in [gateway.get("/locks/k"), gateway.post("/locks/k")] {
        assert!(response["holder"]["held_for_ms"].as_u64().unwrap() < 60_000);
    }
}
