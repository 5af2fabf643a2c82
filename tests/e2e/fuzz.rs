//! Fuzzes the gateway with malformed requests. `TEST_FUZZ_SECONDS` sets the duration, and
//! `TEST_SEED` reproduces a run.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use jsonwebtoken::Algorithm;
use serde_json::json;

use crate::support::{Chance, Gateway, SigningKey, new_token, number_from};

const SECONDS: u64 = 5;
const THREADS: u64 = 8;
/// Read timeout for a response. It is short, because the gateway waits for the rest of an
/// incomplete request instead of responding.
const READ_TIMEOUT: Duration = Duration::from_millis(30);

/// Valid requests, which the fuzzer mutates.
const SEEDS: &[&str] = &[
    "POST /locks/orders/42?ttl=30s&owner=worker-7 HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n",
    "POST /locks/a?lease_id=0123456789abcdef HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nLease-Id: 0123456789abcdef\r\n\r\n",
    "POST /locks/a HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nContent-Type: application/json\r\nContent-Length: 27\r\n\r\n{\"ttl\":\"1s\",\"owner\":\"äö\"} ",
    "POST /locks/a HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nContent-Type: application/json\r\nTransfer-Encoding: chunked\r\n\r\n5\r\n{\"ttl\r\n8\r\n\":\"1s\"} \r\n0\r\n\r\n",
    "PUT /locks/a?ttl=1m HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nLease-Id: 0123456789abcdef\r\n\r\n",
    "DELETE /locks/gr%C3%B6%C3%9Fe HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nLease-Id: 0123456789abcdef\r\nFencing-Token: 1795448458771032\r\n\r\n",
    "GET /locks?prefix=o&limit=10&cursor=0.0.a HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n",
    "GET /locks/a HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nPrefer: wait=10\r\n\r\n",
    "GET /nodes HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n",
    "GET /docs/ HTTP/1.0\r\n\r\n",
    "OPTIONS * HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nExpect: 100-continue\r\n\r\n",
    "POST /locks/form HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nContent-Type: application/x-www-form-urlencoded; charset=utf-8\r\nContent-Length: 36\r\n\r\nttl=1s&owner=a+b&metadata%5Bjob%5D=7",
    "POST /locks/parts HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nContent-Type: multipart/form-data; boundary=b\r\nContent-Length: 62\r\n\r\n--b\r\nContent-Disposition: form-data; name=\"ttl\"\r\n\r\n1s\r\n--b--\r\n",
    "POST /semaphores/s?limit=3&ttl=1s HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n",
    "GET /semaphores/s HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n",
    "POST /locks?key=x&key=y&ttl=1s HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n",
    "POST /locks HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nContent-Type: application/json\r\nContent-Length: 29\r\n\r\n{\"keys\":[\"v\",\"w\"],\"ttl\":\"1s\"}",
];
/// Strings that parsers often get wrong.
const TOKENS: &[&str] = &[
    "\r\n",
    "\n",
    "\0",
    " ",
    "%",
    "%00",
    "%2F",
    "%ff",
    "..",
    "/",
    "?",
    "&",
    "=",
    ";",
    "\"",
    "\\",
    "{",
    "}",
    "[",
    "0",
    "-1",
    "1e9",
    "18446744073709551616",
    "9007199254740993",
    "ttl=",
    "30s",
    "1ns",
    "\u{202e}",
    "\u{fffd}",
    "Content-Length: 5\r\n",
    "Transfer-Encoding: chunked\r\n",
    "Lease-Id: x\r\n",
    "HTTP/1.1",
    "HTTP/2.0",
    "GET ",
    "POST ",
];

fn broken(seeds: &[&str], chance: &mut Chance) -> Vec<u8> {
    let mut bytes = chance.pick(seeds).as_bytes().to_vec();
    for _ in 0..=chance.below(6) {
        let at = chance.below(bytes.len() as u64 + 1) as usize;
        match chance.below(7) {
            0 if at < bytes.len() => bytes[at] ^= 1 << chance.below(8),
            1 if at < bytes.len() => drop(bytes.remove(at)),
            2 => bytes.insert(at, chance.below(256) as u8),
            3 => drop(bytes.splice(at..at, chance.pick(TOKENS).bytes())),
            4 => bytes.truncate(at.max(1)),
            5 => {
                // Duplicate a part of the request, sometimes many times.
                let end = at + chance.below((bytes.len() - at) as u64 + 1) as usize;
                let part = bytes[at..end]
                    .repeat(chance.pick(&[1, 2, 2000]).min(60_000 / (end - at).max(1)));
                drop(bytes.splice(at..at, part));
            }
            _ => {
                let other = chance.pick(seeds).as_bytes();
                let from = chance.below(other.len() as u64) as usize;
                drop(bytes.splice(at.., other[from..].iter().copied()));
            }
        }
    }
    bytes
}

/// Sends the request, and returns the status of the response, if there is one.
fn status(address: SocketAddr, request: &[u8]) -> Option<u16> {
    let mut stream = TcpStream::connect(address).expect("the gateway takes connections");
    stream.set_read_timeout(Some(READ_TIMEOUT)).unwrap();
    // The gateway may respond and close the connection before the request is complete.
    let _ = stream.write_all(request);
    let mut response = [0; 32];
    let length = stream.read(&mut response).ok()?;
    std::str::from_utf8(&response[..length])
        .ok()?
        .strip_prefix("HTTP/1.")?
        .get(2..5)?
        .parse()
        .ok()
}

#[test]
fn malformed_requests_do_not_crash_the_gateway() {
    fuzz(&Gateway::start(&["--node-timeout=5s"]), SEEDS, &[], &[501]);
}

#[test]
fn malformed_credentials_do_not_crash_the_gateway() {
    let directory = tempfile::tempdir().unwrap();
    let [tokens, jwks] = ["tokens.toml", "jwks.json"].map(|name| directory.path().join(name));
    let token = new_token(&tokens, "ada", "*:");
    let key = SigningKey::new("a", Algorithm::ES256);
    std::fs::write(&jwks, key.jwks()).unwrap();
    let claims = json!({"iss": "i", "aud": "a", "sub": "ada", "exp": u32::MAX, "redlockd": "*:"});
    let gateway = Gateway::start(&[
        "--node-timeout=5s",
        &format!("--tokens-file={}", tokens.display()),
        &format!("--jwks={}", jwks.display()),
        "--jwt-issuer=i",
        "--jwt-audience=a",
    ]);
    let [first, second] = [token, key.token(&claims)].map(|token| format!("Bearer {token}"));
    gateway
        .request("GET", "/locks/a", &[("Authorization", &first)])
        .ok();
    let seeds = [&first, &second].map(|credentials| {
        format!("GET /locks/a HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nAuthorization: {credentials}\r\n\r\n")
    });
    let seeds = seeds.each_ref().map(String::as_str);
    // A JSON Web Token with an unknown key id gets 503, because the keys may be out of date.
    fuzz(&gateway, &seeds, &[("Authorization", &second)], &[501, 503]);
}

/// Sends mutations of `seeds`. Afterwards, a request with `headers` must still get a lock.
fn fuzz(gateway: &Gateway, seeds: &[&str], headers: &[(&str, &str)], allowed_5xx: &[u16]) {
    let (seconds, seed) = (
        number_from("TEST_FUZZ_SECONDS").unwrap_or(SECONDS),
        number_from("TEST_SEED").unwrap_or(1),
    );
    let address = gateway.address();
    let begun = Instant::now();
    let work = |thread: u64| {
        let mut chance = Chance::new(seed * THREADS + thread);
        let mut responses = BTreeMap::<Option<u16>, usize>::new();
        while begun.elapsed() < Duration::from_secs(seconds) {
            let request = broken(seeds, &mut chance);
            let status = status(address, &request);
            assert!(
                status.is_none_or(|status| status < 500 || allowed_5xx.contains(&status)),
                "{status:?} to {:?}",
                String::from_utf8_lossy(&request[..request.len().min(500)])
            );
            *responses.entry(status).or_default() += 1;
        }
        responses
    };
    let mut responses = BTreeMap::new();
    std::thread::scope(|scope| {
        let running: Vec<_> = (0..THREADS)
            .map(|thread| scope.spawn(move || work(thread)))
            .collect();
        for thread in running {
            thread
                .join()
                .unwrap()
                .into_iter()
                .for_each(|(status, count)| *responses.entry(status).or_default() += count);
        }
    });
    let total: usize = responses.values().sum();
    println!("fuzz: {seconds} s, {total} requests, answers {responses:?}");
    assert!(!gateway.log().contains("panicked"), "{}", gateway.log());
    gateway.request("POST", "/locks/after", headers).ok();
    assert!(
        responses.get(&Some(200)).is_some_and(|count| *count > 10) && responses.len() > 3,
        "too much of one kind to mean anything"
    );
}
