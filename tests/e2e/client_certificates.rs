//! A client certificate must be valid for each request, not only during the TLS handshake.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, SystemTime};

use crate::support::{
    Authority, CertificateFiles, FORCE_ANY, Gateway, HttpClient, TestClock, assert_contains,
    eventually, redlockd, run, wait_until,
};

const HOUR: Duration = Duration::from_secs(60 * 60);

struct Site {
    directory: tempfile::TempDir,
    authority: Authority,
    clock: TestClock,
    files: CertificateFiles,
    gateway: Gateway,
}

impl Site {
    /// Starts a gateway that requires client certificates issued by the site's CA.
    fn start() -> Self {
        Self::start_until(4096)
    }

    /// Starts a gateway like [`Self::start`], with a CA certificate that expires on 1 January of
    /// `year`.
    fn start_until(year: i32) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let authority = Authority::until(directory.path(), "ours", year);
        let trusted = directory.path().join("trusted.pem");
        fs::copy(&authority.file, &trusted).unwrap();
        let files = authority.issue(&["localhost"]);
        let flag = |name: &str, path: &Path| format!("--{name}={}", path.display());
        let flags = [
            flag("tls-cert-file", &files.certificate),
            flag("tls-key-file", &files.key),
            flag("tls-client-ca-file", &trusted),
        ];
        let clock = TestClock::real();
        let environment = clock.environment();
        let environment = environment
            .each_ref()
            .map(|(name, value)| (&**name, &**value));
        let gateway = Gateway::start_in(&environment, &flags.each_ref().map(|flag| &**flag));
        Self {
            directory,
            authority,
            clock,
            files,
            gateway,
        }
    }

    /// Returns a client whose certificate expires after `valid_for`.
    fn client(&self, valid_for: Duration) -> HttpClient {
        let expires = SystemTime::now() + valid_for;
        let shown = self
            .authority
            .issue_between(&["worker"], SystemTime::UNIX_EPOCH..expires);
        HttpClient::over_tls(self.gateway.address(), self.authority.client(Some(&shown)))
    }
}

#[test]
fn the_holder_of_an_expired_certificate_can_only_finish_its_work() {
    let site = Site::start();
    let mut client = site.client(HOUR);
    let lease = client
        .post("/locks/a?ttl=1m")
        .ok()
        .str("lease_id")
        .to_owned();
    let lease = [("Lease-Id", &*lease)];
    site.clock.set_ahead(2 * HOUR.as_micros() as i64);
    client
        .request("PUT", "/locks/a?ttl=1m", &lease)
        .unwrap()
        .ok();
    let refused = client.post("/locks/b");
    refused.assert_problem(401, "unauthorized");
    refused.assert_detail("The client certificate has expired", "a new lock");
    // The next request needs a new connection, which cannot resume the TLS session.
    assert!(client.request("GET", "/livez", &[]).is_err());
}

#[test]
fn a_lease_is_released_although_the_certificate_has_expired() {
    let site = Site::start();
    let mut client = site.client(HOUR);
    let lease = client
        .post("/locks/a?ttl=1m")
        .ok()
        .str("lease_id")
        .to_owned();
    site.clock.set_ahead(2 * HOUR.as_micros() as i64);
    let forced = client.request("DELETE", &format!("/locks/a?{FORCE_ANY}&reason=x"), &[]);
    forced.unwrap().assert_problem(403, "forbidden");
    let released = client.request("DELETE", "/locks/a", &[("Lease-Id", &lease)]);
    assert_eq!(released.unwrap().ok()["released"], true);
}

#[test]
fn removing_a_trusted_ca_takes_effect_on_open_connections_even_if_the_key_is_deleted() {
    let site = Site::start();
    let mut client = site.client(HOUR);
    client.post("/locks/a").ok();
    fs::remove_file(&site.files.key).unwrap();
    wait_until("the key is missed", || {
        site.gateway.log().contains("No such file")
    });
    site.client(HOUR).post("/locks/b").ok();
    let other = Authority::new(site.directory.path(), "other");
    fs::copy(&other.file, site.directory.path().join("trusted.pem")).unwrap();
    let refused = eventually("the gateway has read the file", || {
        Some(client.get("/locks/a")).filter(|response| response.status != 200)
    });
    refused.assert_problem(401, "unauthorized");
    refused.assert_detail("no longer trusted", "a withdrawn authority");
}

#[test]
fn an_expired_ca_is_still_trusted_and_is_reported() {
    let site = Site::start_until(2021);
    let mut client = site.client(HOUR);
    client.post("/locks/a").ok();
    let nodes = client.get("/nodes").ok();
    assert_contains(&nodes["findings"].to_string(), "client_ca_expired");
    assert_contains(&site.gateway.log(), "expired at 2021-01-01T00:00:00Z");
}

#[test]
fn a_certificate_without_a_name_is_refused_with_the_reason() {
    let site = Site::start();
    let shown = site.authority.issue(&[]);
    let tokens = "[[certificate]]\nname = \"a\"\nsan = \"a\"\nallow = [\"*:\"]\n";
    let flag = |name: &str, path: &Path| format!("--{name}={}", path.display());
    let flags = [
        flag("tls-cert-file", &site.files.certificate),
        flag("tls-key-file", &site.files.key),
        flag("tls-client-ca-file", &site.authority.file),
        format!("--tokens={tokens}"),
    ];
    let gateway = Gateway::start(&flags.each_ref().map(|flag| &**flag));
    let mut client = HttpClient::over_tls(gateway.address(), site.authority.client(Some(&shown)));
    let refused = client.post("/locks/a");
    refused.assert_problem(401, "unauthorized");
    refused.assert_detail("no DNS name and no URI", "only a common name");
}

#[test]
fn a_renewed_certificate_is_used_as_soon_as_it_is_valid() {
    let site = Site::start();
    let now = SystemTime::now();
    let next = site
        .authority
        .issue_between(&["localhost"], now + HOUR..now + 9 * HOUR);
    fs::rename(&next.certificate, &site.files.certificate).unwrap();
    fs::rename(&next.key, &site.files.key).unwrap();
    let log = || site.gateway.log();
    wait_until("it is refused", || log().contains("is not valid before"));
    site.clock.set_ahead(HOUR.as_micros() as i64);
    wait_until("it is in use", || {
        log().contains("loaded the TLS certificates")
    });
    assert_eq!(log().matches("is not valid before").count(), 1, "{}", log());
}

#[test]
fn a_connection_that_holds_a_lock_ends_before_its_certificate_expires() {
    let site = Site::start();
    let expires = SystemTime::now() + Duration::from_secs(6);
    let shown = site
        .authority
        .issue_between(&["worker"], SystemTime::UNIX_EPOCH..expires);
    let port = site.gateway.address().port();
    let mut curl = Command::new("curl");
    curl.args([
        "-sSN",
        "-m",
        "20",
        "-X",
        "POST",
        "-H",
        "Accept: text/event-stream",
    ]);
    curl.arg("--cacert").arg(&site.authority.file);
    curl.arg("--cert")
        .arg(&shown.certificate)
        .arg("--key")
        .arg(&shown.key);
    let ended = run(curl.arg(format!("https://localhost:{port}/locks/a?ttl=2s")));
    assert_contains(&ended.ok(), "event: draining");
    assert!(SystemTime::now() < expires, "the client can still go on");
}

/// Creates a certificate for `name` with `openssl req -x509`, which writes `CA:TRUE` by default.
fn openssl(directory: &Path, name: &str, options: &str) -> CertificateFiles {
    let arguments = format!(
        "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN={name} \
         -addext subjectAltName=DNS:{name} -keyout {name}.key -out {name}.crt {options}"
    );
    let mut command = Command::new("openssl");
    run(command
        .current_dir(directory)
        .args(arguments.split_whitespace()))
    .ok();
    CertificateFiles {
        certificate: directory.join(format!("{name}.crt")),
        key: directory.join(format!("{name}.key")),
    }
}

#[test]
fn a_client_certificate_that_is_a_ca_by_default_is_refused_in_the_ca_file() {
    let site = Site::start();
    let directory = site.directory.path();
    let load = |options: &str| {
        let mut command = redlockd(directory);
        command
            .args(["config", "--tls-client-ca-file"])
            .arg(openssl(directory, "web", options).certificate);
        command.arg("--tls-cert-file").arg(&site.files.certificate);
        run(command.arg("--tls-key-file").arg(&site.files.key))
    };
    assert_contains(&load("").refused(), "could act as any client");
    load("-addext basicConstraints=CA:FALSE").ok();
    load("-addext keyUsage=keyCertSign").ok();
}

#[test]
fn a_ca_that_may_not_sign_or_looks_like_a_client_is_reported() {
    let site = Site::start();
    let directory = site.directory.path();
    let both_uses =
        "-addext keyUsage=digitalSignature,keyCertSign -addext extendedKeyUsage=clientAuth";
    let web = openssl(directory, "web", both_uses);
    let barred = openssl(directory, "barred", "-addext keyUsage=digitalSignature");
    let signed_by = |ca: &str| {
        let serial = "7f".repeat(24);
        let options = format!(
            "-addext basicConstraints=CA:FALSE -CA {ca}.crt -CAkey {ca}.key -set_serial 0x{serial}"
        );
        openssl(directory, &format!("of-{ca}"), &options)
    };
    assert!(!site.gateway.log().contains("CA:FALSE"));
    let trusted = directory.join("trusted.pem");
    let pem = [&web, &barred].map(|files| fs::read_to_string(&files.certificate).unwrap());
    fs::write(&trusted, pem.concat()).unwrap();
    let flags = [
        format!("--tls-cert-file={}", site.files.certificate.display()),
        format!("--tls-key-file={}", site.files.key.display()),
        format!("--tls-client-ca-file={}", trusted.display()),
    ];
    let gateway = Gateway::start(&flags.each_ref().map(|flag| &**flag));
    let acquire = |shown: &CertificateFiles, target: &str| {
        let tls = site.authority.client(Some(shown));
        HttpClient::over_tls(gateway.address(), tls).request("POST", target, &[])
    };
    assert_eq!(acquire(&web, "/locks/a").unwrap().ok().str("owner"), "web");
    let of_web = acquire(&signed_by("web"), "/locks/b").unwrap();
    assert_eq!(of_web.ok().str("owner"), "of-web");
    assert!(acquire(&signed_by("barred"), "/locks/c").is_err());
    let mut doctor = redlockd(gateway.directory());
    let report = run(doctor.args(["doctor", "--json"]).args(&flags)).stdout;
    for code in ["client_is_ca", "client_ca_cannot_sign"] {
        assert_contains(&report, code);
        assert_contains(&gateway.log(), code);
        wait_until("the reload warns too", || site.gateway.log().contains(code));
    }
}
