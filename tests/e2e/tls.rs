//! TLS certificates of the gateway and of its clients.

use std::fs;
use std::path::Path;
use std::time::{Duration, SystemTime};

use rcgen::{KeyPair, PKCS_ECDSA_P384_SHA384, PKCS_ED25519};

use crate::support::cluster::throughout;
use crate::support::{
    Authority, CertificateFiles, FORCE_ANY, Gateway, HttpClient, LONG_TIMEOUTS, RedisServer,
    assert_contains, eventually, free_address, granted, redlockd, run, wait_until,
};

/// Returns the flags for a gateway with this certificate.
fn flags(files: &CertificateFiles) -> Vec<String> {
    let flag = |name: &str, path: &Path| format!("--{name}={}", path.display());
    vec![
        flag("tls-cert-file", &files.certificate),
        flag("tls-key-file", &files.key),
        "--metrics-listen=127.0.0.1:0".to_owned(),
    ]
}

/// Starts a gateway with this certificate. If `clients` is set, clients need a certificate issued
/// by that CA.
fn start(files: &CertificateFiles, clients: Option<&Authority>, more: &[&str]) -> Gateway {
    let mut flags = flags(files);
    flags.extend(
        clients.map(|authority| format!("--tls-client-ca-file={}", authority.file.display())),
    );
    let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
    Gateway::start(&[&flags[..], &["--node-timeout=5s"], more].concat())
}

/// Returns a client that trusts `authority` and presents `shown`.
fn client(
    gateway: &Gateway,
    authority: &Authority,
    shown: Option<&CertificateFiles>,
) -> HttpClient {
    HttpClient::over_tls(gateway.address(), authority.client(shown))
}

/// Returns the TLS error that a client gets if it trusts `authority` and presents `shown`.
fn refusal(gateway: &Gateway, authority: &Authority, shown: Option<&CertificateFiles>) -> String {
    let response = client(gateway, authority, shown).request("GET", "/livez", &[]);
    response.unwrap_err().to_string()
}

/// Waits until one refused handshake is counted for `reason`.
fn refused_once(gateway: &Gateway, reason: &str) {
    let series = format!("redlockd_tls_refusals_total{{reason=\"{reason}\"}}");
    wait_until(&format!("{reason} is counted"), || {
        gateway.metric(&series) == 1.0
    });
}

/// Returns when the certificate expires, in seconds since 1970.
fn expiry(gateway: &Gateway) -> f64 {
    gateway.metric("redlockd_tls_certificate_expiry_timestamp_seconds")
}

/// Replaces the certificate and key in `files` with those in `next`.
fn replace(files: &CertificateFiles, next: &CertificateFiles) {
    fs::rename(&next.certificate, &files.certificate).unwrap();
    fs::rename(&next.key, &files.key).unwrap();
}

/// Checks that `redlockd config` refuses a certificate.
fn assert_refused(files: &CertificateFiles, words: &str) {
    let refused = run(redlockd(Path::new("/")).arg("config").args(flags(files))).refused();
    assert_contains(&refused, words);
}

#[test]
fn certificates_for_p384_and_ed25519_work_on_both_sides() {
    let directory = tempfile::tempdir().unwrap();
    let authority = Authority::new(directory.path(), "ours");
    for algorithm in [&PKCS_ECDSA_P384_SHA384, &PKCS_ED25519] {
        let key = KeyPair::generate_for(algorithm).unwrap();
        let files = authority.issue_for_key(&["localhost"], key);
        let gateway = start(&files, Some(&authority), &[]);
        let mut client = client(&gateway, &authority, Some(&files));
        client.post("/locks/a").ok();
    }
}

#[test]
fn a_certificate_is_replaced_without_a_restart() {
    let directory = tempfile::tempdir().unwrap();
    let [old, new] = ["old", "new"].map(|name| Authority::new(directory.path(), name));
    let files = old.issue(&["localhost"]);
    let gateway = start(&files, None, &[]);
    // The default of rcgen: 4096-01-01.
    assert_eq!(expiry(&gateway), 67_090_118_400.0);
    let mut kept = client(&gateway, &old, None);
    kept.post("/locks/a").ok();
    fs::write(&files.key, "no key").unwrap();
    wait_until("it is logged", || {
        gateway.log().contains("cannot load the TLS certificates")
    });
    assert_eq!(gateway.metric("redlockd_tls_stale"), 1.0);
    client(&gateway, &old, None).post("/locks/b").ok();
    replace(&files, &new.issue_for(&["localhost"], 2020..2100));
    eventually("the new one is in force", || {
        let response = client(&gateway, &new, None).request("GET", "/livez", &[]);
        response.ok()
    });
    // 2100-01-01.
    wait_until("its expiry is in the metrics", || {
        expiry(&gateway) == 4_102_444_800.0
    });
    assert_contains(&refusal(&gateway, &old, None), "UnknownIssuer");
    kept.post("/locks/c").ok();
}

#[test]
fn an_expired_or_foreign_client_certificate_is_logged() {
    let directory = tempfile::tempdir().unwrap();
    let [ours, foreign] = ["ours", "foreign"].map(|name| Authority::new(directory.path(), name));
    for shown in [
        foreign.issue(&["worker"]),
        ours.issue_for(&["worker"], 2020..2021),
    ] {
        // A gateway logs only one refusal a second.
        let gateway = start(&ours.issue(&["localhost"]), Some(&ours), &[]);
        refusal(&gateway, &ours, Some(&shown));
        wait_until("the refusal is logged", || {
            gateway.log().contains("a client certificate is refused")
        });
    }
}

#[test]
fn each_refused_client_certificate_has_a_reason() {
    let directory = tempfile::tempdir().unwrap();
    let [ours, foreign] = ["ours", "foreign"].map(|name| Authority::new(directory.path(), name));
    let gateway = start(&ours.issue(&["localhost"]), Some(&ours), &[]);
    let unknown = foreign.issue(&["worker"]);
    let expired = ours.issue_for(&["worker"], 2020..2021);
    for (shown, error, reason) in [
        (None, "CertificateRequired", "no_certificate"),
        (Some(&unknown), "UnknownCA", "unknown_authority"),
        (Some(&expired), "CertificateExpired", "expired"),
    ] {
        assert_contains(&refusal(&gateway, &ours, shown), error);
        refused_once(&gateway, reason);
    }
    let mut good = client(&gateway, &ours, Some(&ours.issue(&["worker"])));
    good.post("/locks/a").ok();
    assert_eq!(good.get("/nodes").ok()["authentication"], "certificates");
    // The certificate only identifies the caller. It does not allow a forced release.
    assert_eq!(good.get("/locks/a").ok()["holder"]["owner"], "worker");
    let forced = good.request("DELETE", &format!("/locks/a?{FORCE_ANY}&reason=mine"), &[]);
    forced.unwrap().assert_problem(403, "forbidden");
}

/// Clients refuse a chain as soon as one of its certificates has expired.
#[test]
fn the_earliest_expiry_in_the_chain_is_in_the_metrics() {
    let directory = tempfile::tempdir().unwrap();
    let authority = Authority::until(directory.path(), "ours", 2090);
    let files = authority.issue(&["localhost"]);
    let chain = [&files.certificate, &authority.file].map(|file| fs::read_to_string(file).unwrap());
    fs::write(&files.certificate, chain.concat()).unwrap();
    assert_eq!(expiry(&start(&files, None, &[])), 3_786_912_000.0);
}

#[test]
fn an_expired_certificate_is_not_loaded() {
    let directory = tempfile::tempdir().unwrap();
    let authority = Authority::new(directory.path(), "ours");
    let files = authority.issue(&["localhost"]);
    let gateway = start(&files, None, &[]);
    replace(&files, &authority.issue_for(&["localhost"], 2020..2021));
    wait_until("it is logged", || {
        gateway.log().contains("cannot load the TLS certificates")
    });
    assert_contains(&gateway.log(), "expired at 2021-01-01T00:00:00Z");
    client(&gateway, &authority, None).post("/locks/a").ok();
    assert_refused(&files, "expired at 2021-01-01T00:00:00Z");
}

#[test]
fn a_certificate_that_is_not_valid_yet_is_refused() {
    let directory = tempfile::tempdir().unwrap();
    let authority = Authority::new(directory.path(), "ours");
    let later = authority.issue_for(&["localhost"], 2090..2100);
    assert_refused(&later, "tls_cert_file");
    assert_refused(&later, "is not valid before 2090-01-01T00:00:00Z");
}

#[test]
fn a_private_key_that_does_not_match_the_certificate_is_refused() {
    let directory = tempfile::tempdir().unwrap();
    let authority = Authority::new(directory.path(), "ours");
    let [one, other] = [(); 2].map(|()| authority.issue(&["localhost"]));
    let key = other.key;
    assert_refused(&CertificateFiles { key, ..one }, "tls_key_file");
}

#[test]
fn a_name_in_a_client_certificate_identifies_the_caller() {
    let directory = tempfile::tempdir().unwrap();
    let authority = Authority::new(directory.path(), "ours");
    let roster = "[[certificate]]\nname = \"billing\"\nsan = \"spiffe://example.org/billing\"\nallow = [\"*:billing/\"]\n";
    let files = authority.issue(&["localhost"]);
    let gateway = start(&files, Some(&authority), &["--tokens", roster]);
    let client = |names: &[&str]| client(&gateway, &authority, Some(&authority.issue(names)));
    let mut billing = client(&["billing.local", "spiffe://example.org/billing"]);
    let grant = billing.post("/locks/billing/42").ok();
    assert_eq!(grant["owner"], "billing");
    let other_key = billing.post("/locks/orders/42");
    other_key.assert_problem(403, "forbidden");
    let stranger = client(&["spiffe://example.org/orders"]).post("/locks/billing/43");
    stranger.assert_problem(401, "unauthorized");
    stranger.assert_detail("certificate", "a certificate that is not on the roster");
    // If a request has an API token, the certificate is ignored.
    let wrong_token = [("Authorization", "Bearer wrong")];
    let refused = billing.request("POST", "/locks/billing/43", &wrong_token);
    refused.unwrap().assert_problem(401, "unauthorized");
}

#[test]
fn a_request_without_tls_is_told_to_use_https() {
    let directory = tempfile::tempdir().unwrap();
    let files = Authority::new(directory.path(), "ours").issue(&["localhost"]);
    let gateway = start(&files, None, &[]);
    let answer = gateway.client().get("/livez");
    assert_eq!(answer.status, 400);
    assert_contains(&answer.text, "This port speaks HTTPS");
    refused_once(&gateway, "protocol");
}

#[test]
fn client_commands_present_a_certificate_and_trust_a_private_authority() {
    let directory = tempfile::tempdir().unwrap();
    let authority = Authority::new(directory.path(), "ours");
    let gateway = start(&authority.issue(&["localhost"]), Some(&authority), &[]);
    let worker = authority.issue(&["worker"]);
    let server = format!("https://localhost:{}", gateway.address().port());
    let command = |arguments: &str| {
        let mut command = redlockd(directory.path());
        command.args(arguments.split(' '));
        command.args(["--server", &server]);
        command
    };
    for arguments in ["lock a --no-wait", "healthcheck", "bench --duration=1s"] {
        let command = || {
            let mut command = command(arguments);
            command.arg("--ca-file").arg(&authority.file);
            command
        };
        let program: &[&str] = if arguments.starts_with("lock") {
            &["--", "true"]
        } else {
            &[]
        };
        run(command().args(program)).refused();
        let mut with_certificate = command();
        with_certificate.arg("--cert-file").arg(&worker.certificate);
        with_certificate.arg("--key-file").arg(&worker.key);
        run(with_certificate.args(program)).ok();
    }
    let refused = run(&mut command("healthcheck")).refused();
    assert_contains(&refused, "UnknownIssuer");
}

/// Returns the settings of a Redis server whose certificate and clients are those of `authority`.
fn redis_settings(authority: &Authority) -> Vec<(&'static str, String)> {
    let own = authority.issue(&["localhost"]);
    vec![
        ("tls-ca-cert-file", authority.file.display().to_string()),
        ("tls-cert-file", own.certificate.display().to_string()),
        ("tls-key-file", own.key.display().to_string()),
    ]
}

/// Starts a Redis server that requires client certificates. Also returns the flags of a gateway
/// that presents `shown` to it.
fn tls_node(authority: &Authority, shown: &CertificateFiles) -> (RedisServer, [String; 4]) {
    let port = free_address().port();
    let mut arguments = vec!["--tls-port".to_owned(), port.to_string()];
    for (name, value) in redis_settings(authority) {
        arguments.extend([format!("--{name}"), value]);
    }
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let server = RedisServer::start_with(&arguments);
    let flags = [
        format!("--node=n1=rediss://localhost:{port}"),
        format!("--node-tls-ca-file={}", authority.file.display()),
        format!("--node-tls-cert-file={}", shown.certificate.display()),
        format!("--node-tls-key-file={}", shown.key.display()),
    ];
    (server, flags)
}

fn on_tls_node(authority: &Authority, shown: &CertificateFiles) -> (RedisServer, Gateway) {
    let (server, flags) = tls_node(authority, shown);
    let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
    let gateway = Gateway::start(&[&flags[..], LONG_TIMEOUTS].concat());
    gateway.until_nodes_vote(&[server.url()]);
    (server, gateway)
}

/// Closes all connections of the gateway, and waits until it grants a lock and has subscribed.
fn assert_reconnects(server: &RedisServer, gateway: &Gateway) {
    for kind in ["normal", "pubsub"] {
        server.run::<()>(&["CLIENT", "KILL", "TYPE", kind]);
    }
    granted(gateway, "/locks/a");
    wait_until("it subscribes again", || {
        let subscribers: String = server.run(&["CLIENT", "LIST", "TYPE", "pubsub"]);
        !subscribers.is_empty()
    });
}

fn node_expiry(gateway: &Gateway, file: &str) -> f64 {
    let name = "redlockd_node_tls_certificate_expiry_timestamp_seconds";
    gateway.metric(&format!("{name}{{file=\"{file}\"}}"))
}

#[test]
fn the_files_for_the_nodes_are_replaced_without_a_restart() {
    let directory = tempfile::tempdir().unwrap();
    let old = Authority::until(directory.path(), "old", 2090);
    let new = Authority::until(directory.path(), "new", 2100);
    let shown = old.issue(&["gateway"]);
    let (server, gateway) = on_tls_node(&old, &shown);
    assert_eq!(node_expiry(&gateway, "node_tls_ca_file"), 3_786_912_000.0);
    assert_eq!(
        node_expiry(&gateway, "node_tls_cert_file"),
        67_090_118_400.0
    );
    let mut change = redis::cmd("CONFIG");
    change.arg("SET").arg(redis_settings(&new));
    change.exec(&mut server.connect()).unwrap();
    replace(&shown, &new.issue_for(&["gateway"], 2020..2100));
    fs::copy(&new.file, &old.file).unwrap();
    for file in ["node_tls_ca_file", "node_tls_cert_file"] {
        wait_until(file, || node_expiry(&gateway, file) == 4_102_444_800.0);
    }
    assert_reconnects(&server, &gateway);
    assert_eq!(expiry(&gateway), 0.0, "the gateway has no certificate");
}

#[test]
fn broken_files_for_the_nodes_leave_the_old_ones_in_use() {
    let directory = tempfile::tempdir().unwrap();
    let authority = Authority::new(directory.path(), "ours");
    let shown = authority.issue(&["gateway"]);
    let (server, gateway) = on_tls_node(&authority, &shown);
    fs::rename(authority.issue(&["other"]).key, &shown.key).unwrap();
    wait_until("the key is refused", || {
        gateway.log().contains("key.pem: it cannot be used with")
    });
    replace(&shown, &authority.issue_for(&["gateway"], 2020..2021));
    wait_until("the certificate is refused", || {
        gateway.log().contains("expired at 2021-01-01T00:00:00Z")
    });
    assert_eq!(gateway.metric("redlockd_node_tls_stale"), 1.0);
    assert_eq!(gateway.metric("redlockd_tls_stale"), 0.0);
    assert_eq!(
        node_expiry(&gateway, "node_tls_cert_file"),
        67_090_118_400.0
    );
    assert_reconnects(&server, &gateway);
}

#[test]
fn a_certificate_that_expires_under_a_running_gateway_is_a_finding() {
    let directory = tempfile::tempdir().unwrap();
    let authority = Authority::new(directory.path(), "ours");
    let validity = SystemTime::UNIX_EPOCH..SystemTime::now() + Duration::from_secs(10);
    let shown = authority.issue_between(&["gateway"], validity);
    let (_server, gateway) = on_tls_node(&authority, &shown);
    let finding = r#"redlockd_findings{code="no_new_connection",severity="warning"}"#;
    wait_until("it is reported", || gateway.metric(finding) == 1.0);
}

#[test]
fn init_works_on_a_server_without_a_session_cache() {
    let directory = tempfile::tempdir().unwrap();
    let authority = Authority::new(directory.path(), "ours");
    let (server, flags) = tls_node(&authority, &authority.issue(&["gateway"]));
    server.run::<()>(&["CONFIG", "SET", "tls-session-caching", "no"]);
    run(redlockd(directory.path())
        .arg("init")
        .args(flags)
        .args(LONG_TIMEOUTS))
    .ok();
}

/// Waits for a line with this text, and checks that several checks and probes add no other.
fn assert_logged_once(gateway: &Gateway, text: &str) {
    wait_until(text, || gateway.log().contains(text));
    throughout(Duration::from_millis(2500), || {
        assert_eq!(gateway.log().matches(text).count(), 1);
    });
}

#[test]
fn the_expiry_of_the_own_certificate_is_logged_once_unless_it_was_renewed() {
    let directory = tempfile::tempdir().unwrap();
    let authority = Authority::new(directory.path(), "ours");
    let end = SystemTime::now() + Duration::from_secs(10);
    let files =
        [(); 2].map(|()| authority.issue_between(&["localhost"], SystemTime::UNIX_EPOCH..end));
    let [expiring, renewed] = files.each_ref().map(|files| start(files, None, &[]));
    replace(&files[1], &authority.issue(&["localhost"]));
    let date = humantime::format_rfc3339_seconds(end);
    assert_logged_once(
        &expiring,
        &format!("ERROR a certificate in tls_cert_file expired at {date}"),
    );
    expiring.operations().get("/readyz").ok();
    assert!(!renewed.log().contains("expired"));
}

#[test]
fn a_node_whose_certificate_is_not_valid_now_is_logged_once_with_the_date() {
    let directory = tempfile::tempdir().unwrap();
    let authority = Authority::new(directory.path(), "ours");
    let (mut server, flags) = tls_node(&authority, &authority.issue(&["gateway"]));
    for (years, reason) in [
        (2020..2021, "expired at 2021-01-01T00:00:00Z"),
        (2100..2101, "is not valid before 2100-01-01T00:00:00Z"),
    ] {
        let own = authority.issue_for(&["localhost"], years);
        server.restart_with([
            "--tls-cert-file".into(),
            own.certificate.display().to_string(),
            "--tls-key-file".into(),
            own.key.display().to_string(),
        ]);
        let gateway =
            Gateway::start(&[&flags.each_ref().map(String::as_str), LONG_TIMEOUTS].concat());
        assert_logged_once(&gateway, reason);
    }
}

#[test]
fn a_waiting_command_says_once_that_the_certificate_is_not_valid_now() {
    let directory = tempfile::tempdir().unwrap();
    let authority = Authority::new(directory.path(), "ours");
    // A gateway would not start with these certificates. For the handshake, any server will do.
    let (mut server, _) = tls_node(&authority, &authority.issue(&["gateway"]));
    for (years, reason) in [(2020..2021, "expired"), (2100..2101, "not valid yet")] {
        let own = authority.issue_for(&["localhost"], years);
        let port = free_address().port();
        server.restart_with([
            "--tls-port".into(),
            port.to_string(),
            "--tls-cert-file".into(),
            own.certificate.display().to_string(),
            "--tls-key-file".into(),
            own.key.display().to_string(),
        ]);
        let ended = run(redlockd(directory.path())
            .env("REDLOCKD_SERVER", format!("https://localhost:{port}"))
            .env("REDLOCKD_CA_FILE", &authority.file)
            .args(["lock", "a", "--wait=3s", "--", "true"]));
        let is_report = |line: &&str| line.contains("still waiting") && line.contains(reason);
        assert_eq!(
            ended.stderr.lines().filter(is_report).count(),
            1,
            "{ended:?}"
        );
    }
}
