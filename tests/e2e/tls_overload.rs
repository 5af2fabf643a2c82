//! Handshakes do not crowd out open connections, and an outage of the nodes does not multiply them.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rustls::{ClientConfig, ClientConnection, NamedGroup};
use tempfile::TempDir;

use crate::support::{Authority, Gateway, HttpClient, LONG_TIMEOUTS, RedisServer, wait_until};

const HELD: &str = "/locks/held?lease_id=chosen-by-the-client";
const TIMED_OUT: &str = "redlockd_tls_refusals_total{reason=\"timeout\"}";

/// A gateway with TLS and one thread.
struct Site {
    gateway: Gateway,
    server: RedisServer,
    tls: Arc<ClientConfig>,
    _directory: TempDir,
}

impl Site {
    fn start() -> Self {
        rlimit::increase_nofile_limit(8192).unwrap();
        let directory = TempDir::new().unwrap();
        let authority = Authority::new(directory.path(), "ours");
        let files = authority.issue(&["localhost"]);
        let server = RedisServer::start();
        drop(Gateway::on_urls(&[], &[server.url()], LONG_TIMEOUTS));
        let flags = [
            &format!("--node=n1={}", server.url()),
            &format!("--tls-cert-file={}", files.certificate.display()),
            &format!("--tls-key-file={}", files.key.display()),
            "--metrics-listen=127.0.0.1:0",
            "--threads=1",
            "--drain-delay=1m",
        ];
        let gateway = Gateway::start(&[LONG_TIMEOUTS, &flags].concat());
        Self {
            gateway,
            server,
            tls: authority.client(None),
            _directory: directory,
        }
    }

    fn client(&self) -> HttpClient {
        HttpClient::over_tls(self.gateway.address(), Arc::clone(&self.tls))
    }

    fn client_hello(&self, protocol: &str) -> Vec<u8> {
        let mut tls = ClientConfig::clone(&self.tls);
        tls.alpn_protocols = vec![protocol.into()];
        let name = "localhost".try_into().unwrap();
        let mut connection = ClientConnection::new(tls.into(), name).unwrap();
        let mut hello = Vec::new();
        connection.write_tls(&mut hello).unwrap();
        hello
    }

    fn connect_and_send(&self, count: usize, bytes: &[u8]) -> Vec<TcpStream> {
        let connect = |_| {
            let mut tcp = TcpStream::connect(self.gateway.address()).unwrap();
            tcp.write_all(bytes).unwrap();
            tcp
        };
        (0..count).map(connect).collect()
    }

    /// Opens connections on which the gateway has sent a HelloRetryRequest, and then sends `bytes`.
    fn retry_and_send(&self, count: usize, bytes: &[u8]) -> Vec<TcpStream> {
        const START_OF_RETRY_RANDOM: [u8; 4] = [0xcf, 0x21, 0xad, 0x74];
        let mut hello = self.client_hello("http/1.1");
        // The extension key_share has its type, two lengths and a group. The gateway lacks X448.
        let is_key_share = |bytes: &[u8]| matches!(bytes, [0, 51, 0, _, 0, _, 0, _]);
        let share = hello.windows(8).position(is_key_share).unwrap();
        hello[share + 6..share + 8].copy_from_slice(&u16::from(NamedGroup::X448).to_be_bytes());
        let connections = self.connect_and_send(count, &hello);
        for mut tcp in &connections {
            let mut response = [0; 15];
            tcp.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
            tcp.read_exact(&mut response).unwrap();
            assert!(response.ends_with(&START_OF_RETRY_RANDOM));
            tcp.write_all(bytes).unwrap();
        }
        connections
    }

    fn lose_quorum(&mut self) {
        self.server.kill();
        wait_until("it is not ready", || {
            self.gateway.operations().get("/readyz").status == 503
        });
    }
}

/// Sends a request that is refused, and returns whether the response closes the connection.
fn is_closed_after(client: &mut HttpClient, method: &str) -> bool {
    let response = client.request(method, HELD, &[]).unwrap();
    assert_eq!(response.status, 503);
    response.header("connection") == Some("close")
}

#[test]
fn a_request_does_not_wait_for_a_flood_of_handshakes_that_came_first() {
    a_request_passes_a_flood(Site::connect_and_send);
}

#[test]
fn a_request_does_not_wait_for_a_flood_of_retried_hellos_that_came_first() {
    a_request_passes_a_flood(Site::retry_and_send);
}

fn a_request_passes_a_flood(begin: fn(&Site, usize, &[u8]) -> Vec<TcpStream>) {
    // The gateway counts handshakes that fail, so a scrape shows how many ran before it. Without a
    // node, the scrape waits for nothing else.
    const FAILED: &str = "redlockd_tls_refusals_total{reason=\"protocol\"}";
    let mut site = Site::start();
    site.lose_quorum();
    let hello = site.client_hello("another-protocol");
    let (start, end) = hello.split_at(1);
    let flood = begin(&site, 200, start);
    let mut open = site.gateway.operations();
    open.get("/metrics").ok();
    // If the pause began within the task of `open`, its next request would run first in any case.
    site.client().get("/livez").ok();

    site.gateway.pause_and_wait();
    flood[1..]
        .iter()
        .for_each(|mut tcp| tcp.write_all(end).unwrap());
    open.send("GET", "/metrics", &[], "").unwrap();
    // Tokio would run the task that is woken last before all others.
    (&flood[0]).write_all(end).unwrap();
    site.gateway.resume();
    let metrics = open.receive().unwrap().text;
    let before = metrics.lines().find_map(|line| line.strip_prefix(FAILED));
    let before: usize = before.unwrap().trim().parse().unwrap();
    assert!(before < 100, "{before} handshakes came first");
    // On a starved machine, the last ones reach the timeout of a handshake.
    wait_until("all have ended", || {
        site.gateway.metric(FAILED) + site.gateway.metric(TIMED_OUT) == 200.0
    });
    assert!(site.gateway.metric(FAILED) > before as f64);
}

#[test]
fn clients_that_fall_silent_within_a_handshake_delay_no_other() {
    let site = Site::start();
    let hello = site.client_hello("http/1.1");
    let _silent = [0, hello.len() / 2, hello.len()].map(|sent| {
        [Site::connect_and_send, Site::retry_and_send].map(|begin| begin(&site, 10, &hello[..sent]))
    });
    site.client().post(HELD).ok();
    assert_eq!(site.gateway.metric(TIMED_OUT), 0.0);
}

#[test]
fn an_outage_closes_new_connections_within_a_budget_but_a_shutdown_closes_all() {
    let mut site = Site::start();
    site.lose_quorum();
    let (mut client, began) = (site.client(), Instant::now());
    let closed = (0..1000)
        .filter(|_| is_closed_after(&mut client, "POST"))
        .count();
    let budget = 100 + began.elapsed().as_millis() as usize / 50;
    assert!((100..=budget).contains(&closed), "{closed} of {budget}");
    assert!((0..100).all(|_| is_closed_after(&mut client, "PUT")));

    site.gateway.terminate();
    wait_until("it shuts down", || {
        site.gateway.log().contains("is shutting down")
    });
    site.gateway.operations().get("/livez").ok();
    assert!((0..200).all(|_| is_closed_after(&mut client, "POST")));
}

#[test]
fn an_outage_keeps_a_connection_while_its_client_prefers_that_but_a_shutdown_closes_it() {
    let mut site = Site::start();
    site.lose_quorum();
    let closes = |client: &mut HttpClient, preferences| {
        let response = client.request("POST", HELD, &[("Prefer", preferences)]);
        let response = response.unwrap();
        assert_eq!(response.status, 503);
        response.header("connection") == Some("close")
    };
    let mut client = site.client();
    for preferences in [
        "keep-alive",
        "will-wait, Keep-Alive; x=y",
        "keep-alive,wait=0",
    ] {
        assert!(!closes(&mut client, preferences));
    }
    assert!(closes(&mut client, "keep-alive-not, x=keep-alive"));

    site.gateway.terminate();
    wait_until("it shuts down", || {
        site.gateway.log().contains("is shutting down")
    });
    site.gateway.operations().get("/livez").ok();
    assert!(closes(&mut client, "keep-alive"));
}

#[test]
fn a_thousand_holders_leave_a_gateway_without_a_quorum_even_if_every_third_comes_back() {
    let mut site = Site::start();
    let mut holders: Vec<_> = (0..1000).map(|_| site.client()).collect();
    for holder in &mut holders {
        holder.get("/locks/held").ok();
    }
    site.lose_quorum();
    for holder in &mut holders {
        // An error means that the gateway has closed the connection as part of an idle pool.
        if let Ok(response) = holder.request("PUT", HELD, &[]) {
            assert_eq!(response.header("connection"), Some("close"));
        }
    }
    // 1000/3 + 1000/9 + …
    assert!((0..500).all(|_| is_closed_after(&mut site.client(), "PUT")));
}
