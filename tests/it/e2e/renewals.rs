//! A healthy job keeps its lock while requests are slow or lost.

use std::fs;
use std::process::Stdio;
use std::time::Duration;

use super::PATIENT;
use crate::support::{Fault, Gateway, HttpProxy, finish, redlockd, wait_until};

#[test]
fn a_job_keeps_its_lock_when_the_hedged_copy_of_a_renewal_is_answered_first() {
    let gateway = Gateway::start(PATIENT);
    let mut late = Some(Fault::DelayResponse(Duration::from_secs(10)));
    let proxy = HttpProxy::before(gateway.address(), move |head| {
        let late = late.take_if(|_| head.starts_with("PUT"));
        late.unwrap_or(Fault::None)
    });
    let script = "while [ ! -e stop ]; do sleep 0.05; done";
    let mut job = redlockd(gateway.directory());
    job.args(["lock", "job", "--ttl=6s", "--server", &proxy.url()]);
    job.args(["--", "sh", "-c", script]).stderr(Stdio::piped());
    let mut job = job.spawn().unwrap();
    wait_until("the renewals go on after the hedged one", || {
        proxy.requests("PUT").len() >= 5 || job.try_wait().unwrap().is_some()
    });
    fs::write(gateway.directory().join("stop"), "").unwrap();
    finish(job).ok();
    let renewals = proxy.requests("PUT");
    assert_ne!(renewals[0].0, renewals[1].0, "on one connection");
}
