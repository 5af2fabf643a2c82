//! Twelve jobs that queue for one lock through several gateways.

use std::fs;
use std::io::Write;
use std::process::Stdio;
use std::time::Duration;

use super::{Fault, Gateway, HttpProxy, Version, eventually, finish, granted, wait_until};

const JOBS: usize = 12;

/// Returns how long the request of this owner has waited in a gateway, if it waits there now.
pub fn waited(gateway: &Gateway, lock: &str, owner: &str) -> Option<Duration> {
    let status = gateway.get(lock).ok();
    let waiter = status["waiters"]
        .as_array()?
        .iter()
        .find(|waiter| waiter["owner"] == owner)?;
    Some(Duration::from_millis(
        waiter["waits_for_ms"].as_u64().unwrap(),
    ))
}

/// Waits until a request has waited for so long that the next one is clearly later.
pub fn until_queued(gateway: &Gateway, lock: &str, owner: &str) {
    wait_until(&format!("{owner} waits"), || {
        waited(gateway, lock, owner) >= Some(Duration::from_millis(400))
    });
}

#[derive(Clone, Copy, PartialEq)]
pub enum Requests {
    Long,
    /// The gateways have a short `max_wait`.
    Repeated,
}

/// Queues jobs of this version of `redlockd lock`, and checks that they run in order of arrival.
pub fn assert_jobs_run_in_order(gateways: &[Gateway], version: Version, requests: Requests) {
    let directory = gateways[0].directory();
    let holder = granted(&gateways[0], "/locks/line");
    let start = |number: usize| {
        let gateway = &gateways[number % gateways.len()];
        let proxy = HttpProxy::before(gateway.address(), |_| Fault::None);
        let mut job = version.redlockd(directory);
        job.args([
            "lock",
            "line",
            "--quiet",
            // Ends the job if the test fails.
            "--wait=3m",
            "--server",
            &proxy.url(),
            "--owner",
            &number.to_string(),
        ]);
        job.args([
            "--",
            "sh",
            "-c",
            &format!("echo {number} >>order; read end"),
        ]);
        let job = job.stdin(Stdio::piped()).spawn().unwrap();
        until_queued(gateway, "/locks/line", &number.to_string());
        (gateway, proxy, job)
    };
    let mut jobs: Vec<_> = (0..JOBS).map(start).collect();
    for number in 0..JOBS {
        let (gateway, proxy, _) = &jobs[number];
        if requests == Requests::Repeated {
            // A release between two requests would pass the job, so it comes early in a request.
            let sent = proxy.requests("POST").len();
            wait_until("the job retries", || proxy.requests("POST").len() > sent);
            let since = eventually("it waits", || {
                waited(gateway, "/locks/line", &number.to_string())
            });
            wait_until("the peers have had the time to learn of it", || {
                waited(gateway, "/locks/line", &number.to_string())
                    > Some(since + Duration::from_millis(200))
            });
        }
        match number.checked_sub(1) {
            Some(previous) => writeln!(jobs[previous].2.stdin.take().unwrap()).unwrap(),
            None => drop(
                gateways[0]
                    .delete("/locks/line", holder.str("lease_id"))
                    .ok(),
            ),
        }
        let next = eventually("the next job runs", || {
            fs::read_to_string(directory.join("order"))
                .ok()?
                .lines()
                .nth(number)
                .map(String::from)
        });
        assert_eq!(next, number.to_string());
    }
    writeln!(jobs[JOBS - 1].2.stdin.take().unwrap()).unwrap();
    for (_, _proxy, job) in jobs {
        finish(job).ok();
    }
}

/// Lets a worker at each of these gateways acquire one lock in a loop, as our clients do. Returns
/// the worker of each grant.
pub fn grants_to_workers(gateways: &[&Gateway], count: usize) -> Vec<usize> {
    let grants = std::sync::Mutex::new(Vec::new());
    let work = |worker: usize| {
        let gateway = gateways[worker];
        for round in (0..).take_while(|_| grants.lock().unwrap().len() < count) {
            let id = format!("lease-of-worker-{worker}-{round}");
            if gateway.post(&format!("/locks/busy?lease_id={id}")).status != 200 {
                granted(gateway, &format!("/locks/busy?lease_id={id}&wait=15s"));
            }
            grants.lock().unwrap().push(worker);
            // The job.
            std::thread::sleep(Duration::from_millis(100));
            gateway.delete("/locks/busy", &id).ok();
        }
    };
    std::thread::scope(|scope| {
        for worker in 0..gateways.len() {
            scope.spawn(move || work(worker));
        }
    });
    grants.into_inner().unwrap()
}
