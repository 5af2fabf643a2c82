//! How the client commands reach a gateway: paths, headers, connections and certificate files.

use std::collections::BTreeSet;
use std::fs;
use std::process::{Command, Stdio};

use crate::support::{
    Authority, CertificateFiles, Fault, Gateway, HttpProxy, LONG_TIMEOUTS, Sidecar,
    assert_contains, eventually, finish, redlockd, run, wait_until,
};

#[test]
fn every_command_reaches_a_gateway_under_a_path_prefix_and_sends_a_user_agent() {
    let gateway = Gateway::start(LONG_TIMEOUTS);
    let proxy = HttpProxy::before(gateway.address(), |head| {
        *head = head.replacen(" /tools/locks/", " /", 1);
        Fault::None
    });
    for slash in ["", "/"] {
        let server = format!("{}/tools/locks{slash}", proxy.url());
        let with_option = ["lock", "a", "--server", &server, "--", "true"];
        run(redlockd(gateway.directory()).args(with_option)).ok();
        for arguments in [
            "lock a/b -- redlockd show a/b",
            "locks",
            "release a --force --reason=test",
            "healthcheck",
            "bench --connections=1 --duration=1s",
        ] {
            let mut command = redlockd(gateway.directory());
            command.env("REDLOCKD_SERVER", &server);
            run(command.args(arguments.split(' '))).ok();
        }
    }
    let user_agent = format!("user-agent: redlockd/{}\r\n", env!("CARGO_PKG_VERSION"));
    for (_, head) in proxy.requests("") {
        assert_contains(&head, " /tools/locks/");
        assert_contains(&head, &user_agent);
    }
}

#[test]
fn blank_entries_in_the_list_of_gateways_are_skipped() {
    let gateway = Gateway::start(LONG_TIMEOUTS);
    let url = gateway.url();
    for (servers, is_valid) in [
        (format!("{url},"), true),
        (format!(" , {url},,"), true),
        (" ,".into(), false),
    ] {
        let client = redlockd_client::Client::builder().servers(servers.split(','));
        assert_eq!(client.build().is_ok(), is_valid, "{servers:?}");
        for arguments in ["lock a -- true", "locks", "healthcheck"] {
            let mut command = redlockd(gateway.directory());
            let finished = run(command
                .env("REDLOCKD_SERVER", &servers)
                .args(arguments.split(' ')));
            assert_eq!(
                finished.code == 0,
                is_valid,
                "{servers:?}: {}",
                finished.stderr
            );
            assert_eq!(finished.stderr.contains("the list has no URL"), !is_valid);
        }
    }
}

#[test]
fn a_refusal_says_if_max_lifetime_has_lowered_the_ttl() {
    let gateway = Gateway::start(LONG_TIMEOUTS);
    for (options, is_lowered) in [
        ("--ttl 1m --max-lifetime 30s --min-hold 50s", true),
        ("--ttl 1m --max-lifetime 30s --grace 20s", true),
        ("--ttl 30s --max-lifetime 1m --min-hold 50s", false),
        ("--ttl 30s --max-lifetime 1m --grace 20s", false),
        ("--ttl 1m --max-lifetime 30s --limit 9999", false),
        ("--ttl 1m --max-lifetime 30s --shared --min-hold 1s", false),
    ] {
        let arguments = format!("lock a --server {} {options} -- true", gateway.url());
        let finished = run(redlockd(gateway.directory()).args(arguments.split(' ')));
        let has_note = finished
            .stderr
            .contains("--max-lifetime has lowered the TTL to 30s");
        assert_eq!(
            (finished.code, has_note),
            (125, is_lowered),
            "{}",
            finished.stderr
        );
    }
}

#[test]
fn the_sidecar_reuses_its_connections_and_sends_a_user_agent_to_the_service() {
    let gateway = Gateway::start(LONG_TIMEOUTS);
    let [proxy, service] = [(); 2].map(|()| HttpProxy::before(gateway.address(), |_| Fault::None));
    let health = format!("--health={}/livez", service.url());
    let sidecar = Sidecar::behind(&proxy.url(), &gateway, &[&health]);
    wait_until("it leads", || sidecar.leads());
    for _ in 0..50 {
        sidecar.ask("/").unwrap().ok();
    }
    let reads = proxy.requests("GET").into_iter();
    let connections: BTreeSet<_> = reads.map(|(connection, _)| connection).collect();
    assert!(connections.len() < 10, "{connections:?}");
    assert_contains(&service.requests("GET")[0].1, "user-agent: redlockd/");
}

/// Starts a gateway that serves HTTPS and requires client certificates issued by `authority`.
fn https_gateway(authority: &Authority, more: &[&str]) -> (Gateway, String) {
    let files = authority.issue(&["localhost"]);
    let flags = [
        &*format!("--tls-cert-file={}", files.certificate.display()),
        &format!("--tls-key-file={}", files.key.display()),
        &format!("--tls-client-ca-file={}", authority.file.display()),
        "--metrics-listen=127.0.0.1:0",
    ];
    let gateway = Gateway::start(&[&flags, LONG_TIMEOUTS, more].concat());
    let url = format!("https://localhost:{}", gateway.address().port());
    (gateway, url)
}

fn extensions(gateway: &Gateway) -> f64 {
    gateway.metric("redlockd_operations_total{operation=\"extend\",outcome=\"extended\"}")
}

/// Returns a job that presents `files`, and runs until the file `stop` exists.
fn job(gateway: &Gateway, url: &str, authority: &Authority, files: &CertificateFiles) -> Command {
    let mut job = redlockd(gateway.directory());
    job.env("REDLOCKD_CA_FILE", &authority.file)
        .env("REDLOCKD_CERT_FILE", &files.certificate)
        .env("REDLOCKD_KEY_FILE", &files.key);
    let script = "while [ ! -e stop ]; do sleep 0.02; done";
    job.args(["lock", "a", "--ttl=3s", "--server", url]);
    job.args(["--", "sh", "-c", script]).stderr(Stdio::piped());
    job
}

#[test]
fn a_job_takes_certificates_from_variables_and_presents_a_replaced_one() {
    let directory = tempfile::tempdir().unwrap();
    let authority = Authority::new(directory.path(), "ours");
    let (gateway, url) = https_gateway(&authority, &["--audit"]);
    let [old, new] = ["old-worker", "new-worker"].map(|name| authority.issue(&[name]));
    let job = job(&gateway, &url, &authority, &old).spawn().unwrap();
    wait_until("the job runs", || extensions(&gateway) > 0.0);
    // Replace the certificate before its key, so that the two files do not match for a while.
    fs::rename(&new.certificate, &old.certificate).unwrap();
    let before = extensions(&gateway);
    wait_until("the old pair still serves", || {
        extensions(&gateway) >= before + 2.0
    });
    fs::rename(&new.key, &old.key).unwrap();
    wait_until("the new certificate is presented", || {
        gateway.log().contains("new-worker")
    });
    fs::write(gateway.directory().join("stop"), "").unwrap();
    let ended = finish(job);
    assert_eq!((ended.code, &*ended.stderr), (0, ""));
}

#[test]
fn the_ca_certificates_of_the_system_are_read_once_and_only_for_https() {
    let directory = tempfile::tempdir().unwrap();
    let authority = Authority::new(directory.path(), "ours");
    // Each read of this file blocks until the test writes to it.
    let system = directory.path().join("system");
    run(Command::new("mkfifo").arg(&system)).ok();

    let plain = Gateway::start(LONG_TIMEOUTS);
    let mut command = redlockd(directory.path());
    command.args(["lock", "a", "--server", &plain.url(), "--", "true"]);
    let mut command = command.env("SSL_CERT_FILE", &system).spawn().unwrap();
    let ended = eventually("the job ends", || command.try_wait().unwrap());
    assert!(ended.success());

    let (gateway, url) = https_gateway(&authority, &[]);
    let [old, new] = ["old", "new"].map(|name| authority.issue(&[name]));
    let mut job = job(&gateway, &url, &authority, &old);
    job.env_remove("REDLOCKD_CA_FILE");
    let job = job.env("SSL_CERT_FILE", &system).spawn().unwrap();
    fs::write(&system, fs::read(&authority.file).unwrap()).unwrap();
    wait_until("the job runs", || extensions(&gateway) > 0.0);
    fs::rename(&new.key, &old.key).unwrap();
    fs::rename(&new.certificate, &old.certificate).unwrap();
    wait_until("it renews", || extensions(&gateway) >= 3.0);
    fs::write(gateway.directory().join("stop"), "").unwrap();
    finish(job).ok();
}

#[test]
fn an_empty_variable_names_no_file() {
    let gateway = Gateway::start(LONG_TIMEOUTS);
    let mut command = redlockd(gateway.directory());
    let names = ["TOKEN", "CA", "CERT", "KEY"];
    command.envs(names.map(|name| (format!("REDLOCKD_{name}_FILE"), "")));
    let ended = run(command.args(["locks", "--server", &gateway.url()]));
    assert_eq!((ended.code, &*ended.stderr), (0, ""));
}
