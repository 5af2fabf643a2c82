//! A retried acquire extends the lease that it finds.

use std::thread;

use crate::support::{
    FORCE_ANY, Gateway, HttpResponse, LONG_CLUSTER_TIMEOUTS, LONG_TIMEOUTS, Proxy, RedisServer,
    new_token, wait_until,
};

const ID: &str = "a-lease-id-of-mine";
/// The name of the command, as an argument of the script.
const EXTEND: &str = "\r\nextend\r\n";
const MINUTE_MS: u64 = 60_000;

/// Acquires with `options`, and retries with a TTL of four minutes. Returns the response to the retry.
fn retry(post: impl Fn(&str) -> HttpResponse, target: &str, options: &str) -> HttpResponse {
    let first = post(&format!("{target}&lease_id={ID}&ttl=1m{options}")).ok();
    let again = post(&format!("{target}&lease_id={ID}&ttl=4m")).ok();
    assert_eq!(again["fencing_token"], first["fencing_token"]);
    again
}

/// Asserts that the holder may work for at most so many minutes, and for more than one less.
#[track_caller]
fn assert_lasts(lease: &HttpResponse, minutes: u64) {
    assert_eq!(
        lease.u64("stop_after_ms").div_ceil(MINUTE_MS),
        minutes,
        "{lease:?}"
    );
}

fn minutes_left(gateway: &Gateway, path: &str) -> u64 {
    let status = gateway.get(path).ok();
    let holder = status["holders"].get(0).unwrap_or(&status["holder"]);
    holder["expires_in_ms"]
        .as_u64()
        .unwrap()
        .div_ceil(MINUTE_MS)
}

#[test]
fn a_retry_through_any_gateway_extends_every_kind_of_lease_and_shortens_none() {
    let servers = RedisServer::start_all::<3>();
    let [one, other] = [(); 2].map(|()| Gateway::on(&servers, LONG_CLUSTER_TIMEOUTS));
    for (target, path) in [
        ("/locks/a?owner=ada", "/locks/a"),
        ("/locks/b?mode=shared", "/locks/b"),
        ("/semaphores/c?limit=2", "/semaphores/c"),
        ("/locks?key=d&key=e", "/locks/e"),
    ] {
        let post = |target: &str| {
            if target.contains("ttl=1m") {
                &one
            } else {
                &other
            }
            .post(target)
        };
        assert_lasts(&retry(post, target, ""), 4);
        assert_eq!(minutes_left(&one, path), 4, "{target}");
        assert_lasts(&one.post(&format!("{target}&lease_id={ID}&ttl=1m")).ok(), 4);
    }
}

#[test]
fn a_retry_does_not_extend_a_lease_beyond_its_max_lifetime() {
    let gateway = Gateway::start(LONG_TIMEOUTS);
    let lease = retry(
        |target| gateway.post(target),
        "/locks/a?",
        "&max_lifetime=2m",
    );
    assert_lasts(&lease, 2);
    assert_eq!(minutes_left(&gateway, "/locks/a"), 2);
}

#[test]
fn a_retry_extends_only_with_the_permission_and_is_not_refused_without_it() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("tokens.toml");
    let callers = [("acquire:", 1), ("acquire,extend:", 4)]
        .map(|(allow, minutes)| (new_token(&file, &format!("w{minutes}"), allow), minutes));
    let flags = ["--node-timeout=5s", "--tokens-file", file.to_str().unwrap()];
    let gateway = Gateway::start(&flags);
    for (token, minutes) in callers {
        let headers = [("Authorization", &*format!("Bearer {token}"))];
        let post = |target: &str| gateway.request("POST", target, &headers);
        assert_lasts(&retry(post, &format!("/locks/{minutes}?"), ""), minutes);
    }
}

#[test]
fn a_retry_does_not_extend_a_lease_that_an_operator_has_asked_for() {
    let gateway = Gateway::start(LONG_TIMEOUTS);
    gateway.post(&format!("/locks/a?lease_id={ID}&ttl=1m")).ok();
    thread::scope(|scope| {
        let ask = format!("/locks/a?{FORCE_ANY}&ask_first=true&reason=a");
        let mut operator = gateway.client();
        scope.spawn(move || operator.request("DELETE", &ask, &[]).unwrap().ok());
        wait_until("the holder is asked", || {
            !gateway.put("/locks/a?ttl=1m", ID).ok()["release_requested"].is_null()
        });
        let lease = gateway.post(&format!("/locks/a?lease_id={ID}&ttl=4m"));
        let left = minutes_left(&gateway, "/locks/a");
        gateway.delete("/locks/a", ID).ok();
        assert_lasts(&lease.ok(), 1);
        assert_eq!(left, 1);
    });
}

#[test]
fn without_a_quorum_for_the_extension_a_retry_gets_its_lease_and_a_stream_the_error() {
    let server = RedisServer::start();
    let proxy = Proxy::before(&server);
    let gateway = Gateway::on_urls(&[], &[proxy.url()], &["--node-timeout=2s"]);
    gateway.post(&format!("/locks/a?lease_id={ID}&ttl=1m")).ok();
    let target = format!("/locks/a?lease_id={ID}&ttl=4m");
    proxy.lose_requests_with(Some(EXTEND));
    assert_lasts(&gateway.post(&target).ok(), 1);
    assert!(proxy.lost() > 0);
    gateway.until_nodes_are("up", 1);
    let stream = gateway.request("POST", &target, &[("Accept", "text/event-stream")]);
    assert_eq!(stream.status, 503, "{stream:?}");
    proxy.lose_requests_with(None);
    gateway.until_nodes_are("up", 1);
    assert_eq!(minutes_left(&gateway, "/locks/a"), 1);
}
