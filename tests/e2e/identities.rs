//! Callers that are identified by the claims of their JSON Web Tokens, and need no secret.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use jsonwebtoken::Algorithm;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ServerConfig, ServerConnection, StreamOwned};
use serde_json::{Value, json};

use crate::support::{
    Authority, CertificateFiles, Gateway, HttpResponse, SigningKey, assert_contains, finish,
    redlockd, run, wait_until,
};

const SECRET: &str = "the-token-of-the-gateway";

/// A mock OpenID Connect issuer that publishes its keys and issues tokens on request.
struct Issuer {
    key: SigningKey,
    url: String,
    claims: Value,
    /// The bearer token that requests need.
    secret: Option<&'static str>,
    /// The number of tokens issued so far.
    tokens: AtomicUsize,
    /// How long it takes to issue a token, in seconds.
    delay: AtomicU64,
}

impl Issuer {
    /// Starts the issuer on localhost, with TLS if `files` has a certificate.
    fn start(
        claims: Value,
        secret: Option<&'static str>,
        files: Option<&CertificateFiles>,
    ) -> Arc<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let scheme = if files.is_some() { "https" } else { "http" };
        let issuer = Arc::new(Self {
            key: SigningKey::new("1", Algorithm::ES256),
            url: format!("{scheme}://localhost:{port}"),
            claims,
            secret,
            tokens: AtomicUsize::new(0),
            delay: AtomicU64::new(0),
        });
        let tls = files.map(server_config);
        let serving = Arc::clone(&issuer);
        std::thread::spawn(move || {
            for stream in listener.incoming().map_while(Result::ok) {
                // A client may close its connection early.
                let _ = match &tls {
                    Some(tls) => {
                        let session = ServerConnection::new(Arc::clone(tls)).unwrap();
                        serving.answer(StreamOwned::new(session, stream))
                    }
                    None => serving.answer::<TcpStream>(stream),
                };
            }
        });
        issuer
    }

    fn answer<S: Read + Write>(&self, stream: S) -> std::io::Result<()> {
        let mut stream = BufReader::new(stream);
        let mut head = String::new();
        while stream.read_line(&mut head)? > 2 {}
        let has_secret = |secret| head.contains(&format!("Bearer {secret}\r\n"));
        // Firewalls in front of real issuers block requests without a User-Agent.
        let is_allowed =
            self.secret.is_none_or(has_secret) && head.contains("user-agent: redlockd/");
        let target = head.split(' ').nth(1).unwrap_or_default();
        let body = match target {
            _ if !is_allowed => json!({"error": "unauthorized"}),
            "/.well-known/openid-configuration" => {
                json!({"issuer": self.url, "jwks_uri": format!("{}/keys", self.url)})
            }
            "/keys" => serde_json::from_str(&self.key.jwks()).unwrap(),
            _ => {
                self.tokens.fetch_add(1, Ordering::Relaxed);
                std::thread::sleep(Duration::from_secs(self.delay.load(Ordering::Relaxed)));
                let audience = target.rsplit_once("audience=").unwrap().1;
                let audience = audience.replace("%3A", ":").replace("%2F", "/");
                json!({"value": self.token(&audience)})
            }
        };
        let (status, body) = (
            if is_allowed {
                "200 OK"
            } else {
                "401 Unauthorized"
            },
            body.to_string(),
        );
        let length = body.len();
        write!(
            stream.get_mut(),
            "HTTP/1.1 {status}\r\nContent-Length: {length}\r\nConnection: close\r\n\r\n{body}"
        )?;
        stream.get_mut().flush()
    }

    /// Returns a token that is valid for five minutes.
    fn token(&self, audience: &str) -> String {
        self.token_until(audience, 300)
    }

    fn token_until(&self, audience: &str, expires_in_s: i64) -> String {
        let now_s = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap()
            .as_secs();
        let mut claims = self.claims.clone();
        claims["iss"] = self.url.clone().into();
        claims["aud"] = json!([audience]);
        claims["exp"] = (now_s as i64 + expires_in_s).into();
        self.key.token(&claims)
    }
}

fn server_config(files: &CertificateFiles) -> Arc<ServerConfig> {
    #[allow(deprecated, reason = "the gateway uses ring too")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let chain = vec![CertificateDer::from_pem_file(&files.certificate).unwrap()];
    let key = PrivateKeyDer::from_pem_file(&files.key).unwrap();
    let config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(chain, key);
    config.unwrap().into()
}

fn write(path: &Path, text: &str) {
    let beside = path.with_extension("new");
    std::fs::write(&beside, text).unwrap();
    std::fs::rename(beside, path).unwrap();
}

fn acquire(gateway: &Gateway, token: &str, lock: &str) -> HttpResponse {
    let authorization = format!("Bearer {token}");
    let target = format!("/locks/{lock}");
    gateway.request("POST", &target, &[("Authorization", &authorization)])
}

#[test]
fn a_pod_is_identified_by_its_service_account_until_its_entry_changes() {
    let directory = tempfile::tempdir().unwrap();
    let authority = Authority::new(directory.path(), "cluster");
    let claims = json!({
        "sub": "system:serviceaccount:shop:worker",
        "kubernetes.io": {"namespace": "shop", "serviceaccount": {"name": "worker"}},
    });
    let issuer = Issuer::start(claims, Some(SECRET), Some(&authority.issue(&["localhost"])));
    let own_token = directory.path().join("token");
    write(&own_token, SECRET);
    let tokens = directory.path().join("tokens.toml");
    let entries = |claims: &str| {
        let (url, ca, own_token) = (&issuer.url, authority.file.display(), own_token.display());
        format!(
            r#"
            [[issuer]]
            name = "cluster"
            url = "{url}"
            audience = "https://locks.example.com"
            ca_file = "{ca}"
            token_file = "{own_token}"

            [[identity]]
            name = "shop-worker"
            issuer = "cluster"
            claims = {claims}
            allow = ["*:shop/"]
            "#
        )
    };
    write(
        &tokens,
        &entries(r#"{ "kubernetes.io" = { namespace = "shop" } }"#),
    );
    let gateway = Gateway::start(&[
        "--tokens-file",
        tokens.to_str().unwrap(),
        "--node-timeout=5s",
    ]);
    let token = issuer.token("https://locks.example.com");
    assert_eq!(
        acquire(&gateway, &token, "shop/a").ok().str("owner"),
        "shop-worker"
    );
    acquire(&gateway, &token, "other/a").assert_problem(403, "forbidden");
    let foreign = acquire(
        &gateway,
        &issuer.token("https://other.example.com"),
        "shop/b",
    );
    foreign.assert_detail(
        "its claim aud does not contain",
        "a token for another service",
    );
    write(
        &tokens,
        &entries(r#"{ sub = "system:serviceaccount:shop:other" }"#),
    );
    let changed = Instant::now();
    wait_until("the caller is unknown", || {
        acquire(&gateway, &token, "shop/a").status == 401
    });
    println!(
        "identities: a changed entry counted after {:?}",
        changed.elapsed()
    );
    let refused = acquire(&gateway, &token, "shop/a");
    refused.assert_detail(
        "its claims match no entry [[identity]]",
        "a token without an entry",
    );
    let log = gateway.log();
    assert!(!log.contains(SECRET) && !log.contains(&token), "{log}");
}

#[test]
fn a_github_job_with_the_right_permission_needs_no_token() {
    let directory = tempfile::tempdir().unwrap();
    let authority = Authority::new(directory.path(), "gateway");
    let files = authority.issue(&["localhost"]);
    let issuer = Issuer::start(
        json!({"sub": "repo:acme/shop", "repository_id": "74"}),
        Some(SECRET),
        None,
    );
    let tokens = directory.path().join("tokens.toml");
    let keys = directory.path().join("keys.json");
    write(&keys, &issuer.key.jwks());
    let entries = |audience: &str| {
        let (url, keys) = (&issuer.url, keys.display());
        format!(
            r#"
            issuer = [{{ name = "github", url = "{url}", audience = "{audience}", jwks = "{keys}" }}]
            identity = [{{ name = "shop-deploy", issuer = "github", claims = {{ repository_id = "74" }}, allow = ["*:deploy/"] }}]
            "#
        )
    };
    write(&tokens, &entries("not known yet"));
    let path = |path: &Path| path.to_str().unwrap().to_owned();
    let gateway = Gateway::start(&[
        "--tokens-file",
        &path(&tokens),
        "--tls-cert-file",
        &path(&files.certificate),
        "--tls-key-file",
        &path(&files.key),
        "--node-timeout=5s",
    ]);
    let url = format!("https://localhost:{}", gateway.address().port());
    write(&tokens, &entries(&url));
    let ca = path(&authority.file);
    let job = |command: &[&str]| {
        let mut job = redlockd(directory.path());
        job.args([
            "lock",
            "deploy/shop",
            "--no-wait",
            "--server",
            &url,
            "--ca-file",
            &ca,
            "--",
        ]);
        job.args(command)
            .env(
                "ACTIONS_ID_TOKEN_REQUEST_URL",
                format!("{}/token?a=b", issuer.url),
            )
            .env("ACTIONS_ID_TOKEN_REQUEST_TOKEN", SECRET);
        run(&mut job)
    };
    wait_until("the job gets the lock", || job(&["true"]).code == 0);
    // The command fetches only one token for all its requests.
    let given = issuer.tokens.load(Ordering::Relaxed);
    job(&["sleep", "0.2"]).ok();
    assert_eq!(issuer.tokens.load(Ordering::Relaxed), given + 1);
    // GitHub often takes longer to respond than the client would wait for a gateway.
    issuer.delay.store(4, Ordering::Relaxed);
    job(&["true"]).ok();
}

#[test]
fn a_command_outlives_several_tokens() {
    let directory = tempfile::tempdir().unwrap();
    let issuer = Issuer::start(json!({"sub": "worker"}), None, None);
    let entries = format!(
        "issuer = [{{ name = 'cluster', url = '{}', audience = 'locks' }}]\n\
         identity = [{{ name = 'worker', issuer = 'cluster', claims = {{ sub = 'worker' }}, allow = ['*:'] }}]",
        issuer.url
    );
    let gateway = Gateway::start(&["--tokens", &entries, "--node-timeout=5s"]);
    let file = directory.path().join("token");
    // The gateway allows one minute of clock skew, so each token is accepted for three more
    // seconds.
    let renew = || write(&file, &issuer.token_until("locks", -57));
    renew();
    let mut command = redlockd(directory.path());
    command
        .env("REDLOCKD_TOKEN_FILE", &file)
        .env("REDLOCKD_SERVER", gateway.url());
    let command = command
        .args(["lock", "import", "--ttl=2s", "--", "sleep", "10"])
        .spawn()
        .unwrap();
    let job = std::thread::spawn(|| finish(command));
    while !job.is_finished() {
        std::thread::sleep(Duration::from_secs(1));
        renew();
    }
    job.join().unwrap().ok();
}

/// Starts a proxy that connects every tunnel to `url`, and counts the tunnels.
fn proxy_to(url: &str, tunnels: Arc<AtomicUsize>) -> SocketAddr {
    let port: u16 = url.rsplit_once(':').unwrap().1.parse().unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    std::thread::spawn(move || {
        for mut client in listener.incoming().map_while(Result::ok) {
            let mut from_client = BufReader::new(client.try_clone().unwrap());
            let mut head = String::new();
            while from_client.read_line(&mut head).unwrap() > 2 {}
            tunnels.fetch_add(1, Ordering::Relaxed);
            client.write_all(b"HTTP/1.1 200 OK\r\n\r\n").unwrap();
            let mut server = TcpStream::connect(("127.0.0.1", port)).unwrap();
            let mut from_server = server.try_clone().unwrap();
            std::thread::spawn(move || std::io::copy(&mut from_client, &mut server));
            std::thread::spawn(move || std::io::copy(&mut from_server, &mut client));
        }
    });
    address
}

#[test]
fn keys_come_through_the_proxy_only_for_https_and_if_a_direct_connection_fails() {
    let directory = tempfile::tempdir().unwrap();
    let authority = Authority::new(directory.path(), "issuer");
    let files = authority.issue(&["localhost"]);
    let issuer = Issuer::start(json!({"sub": "worker"}), None, Some(&files));
    let firewall = TcpListener::bind("127.0.0.1:0").unwrap();
    let blocked = format!("localhost:{}", firewall.local_addr().unwrap().port());
    std::thread::spawn(move || firewall.incoming().for_each(drop));
    let tunnels = Arc::new(AtomicUsize::new(0));
    let address = proxy_to(&issuer.url, Arc::clone(&tunnels));
    let proxy = format!("http://user:{SECRET}@{address}");
    let broken = format!("http://user:{SECRET}@{blocked}");
    for (server, proxy, status, total) in [
        (issuer.url.clone(), &proxy, 200, 0),
        (format!("http://{blocked}"), &proxy, 503, 0),
        (format!("https://{blocked}"), &broken, 503, 0),
        (format!("https://{blocked}"), &proxy, 200, 1),
    ] {
        let (url, ca) = (&issuer.url, authority.file.display());
        let entries = format!(
            "issuer = [{{ name = 'ci', url = '{url}', audience = 'locks', jwks = '{server}/keys', ca_file = '{ca}' }}]\n\
             identity = [{{ name = 'worker', issuer = 'ci', claims = {{ sub = 'worker' }}, allow = ['*:'] }}]"
        );
        let names = ["https_proxy", "HTTPS_PROXY", "http_proxy", "HTTP_PROXY"];
        let mut environment = names.map(|name| (name, proxy.as_str())).to_vec();
        environment.extend([("no_proxy", ""), ("NO_PROXY", "")]);
        let gateway = Gateway::start_in(&environment, &["--tokens", &entries, "--node-timeout=5s"]);
        assert_eq!(
            acquire(&gateway, &issuer.token("locks"), "a").status,
            status
        );
        assert_eq!(tunnels.load(Ordering::Relaxed), total);
        if *proxy == broken {
            wait_until("it is logged", || {
                gateway.log().contains("through the proxy in https_proxy")
            });
        }
        assert!(!gateway.log().contains(SECRET));
    }
}

#[test]
fn the_log_names_the_claim_that_does_not_match_and_the_caller_learns_nothing() {
    let directory = tempfile::tempdir().unwrap();
    let branch = format!("Main\n{}", "x".repeat(2000));
    let claims = json!({"sub": "job", "project_id": "74", "git": {"ref": branch}});
    let issuer = Issuer::start(claims.clone(), None, None);
    let entries = format!(
        "issuer = [{{ name = 'ci', url = '{}', audience = 'locks' }}]\n\
         identity = [{{ name = 'blog', issuer = 'ci', claims = {{ project_id = '9' }}, allow = ['*:'] }},\n\
         {{ name = 'shop', issuer = 'ci', claims = {{ project_id = '74', git.ref = 'main' }}, allow = ['*:'] }}]",
        issuer.url
    );
    let gateway = Gateway::start(&["--tokens", &entries]);
    let mut forged = claims;
    forged["iss"] = "https://forged.example".into();
    let forged = SigningKey::new("1", Algorithm::ES256).token(&forged);
    acquire(&gateway, &forged, "a").assert_problem(401, "unauthorized");
    let refusal = |token: &str| {
        let mut command = redlockd(directory.path());
        command.env("REDLOCKD_SERVER", gateway.url());
        command.env("REDLOCKD_TOKEN", token);
        run(command.args(["lock", "a", "--", "true"])).refused()
    };
    assert_contains(&refusal(""), "--token-file");
    let told = refusal(&issuer.token("locks"));
    assert!(
        !told.contains("--token-file") && !told.contains("shop"),
        "{told}"
    );
    refusal(&issuer.token("other"));
    wait_until("it is logged", || {
        gateway.log().contains("the claim aud is")
    });
    let log = gateway.log();
    let line = log.lines().find(|line| line.contains("nearest")).unwrap();
    for words in ["shop", "the claim git.ref is", "Main\\", "and must be"] {
        assert_contains(line, words);
    }
    assert!(line.len() < 1000 && !log.contains("forged"), "{log}");
}

#[test]
fn an_entry_that_admits_other_customers_of_an_issuer_is_refused() {
    let directory = tempfile::tempdir().unwrap();
    let [keys, tokens] = ["keys", "tokens"].map(|name| directory.path().join(name));
    write(&keys, &SigningKey::new("1", Algorithm::ES256).jwks());
    // The keys are in a file, so that the gateway does not connect to these issuers.
    let check = |arguments: &[&str]| run(redlockd(directory.path()).arg("config").args(arguments));
    let jwks = keys.display();
    for (url, id) in [
        ("https://app.eu.terraform.io", "terraform_workspace_id"),
        ("https://oidc.vercel.com", "owner_id"),
        ("https://api.pulumi.com/oidc", "org"),
        (
            "https://token.actions.githubusercontent.com",
            "repository_id",
        ),
    ] {
        let load = |url: &str, rest: &str| {
            let issuer = format!(
                "[[issuer]]\nname = 'i'\nurl = '{url}'\naudience = 'locks'\njwks = '{jwks}'"
            );
            write(&tokens, &format!("{issuer}\n{rest}"));
            check(&["--tokens-file=tokens"])
        };
        let identity = |claim: &str| {
            format!("[[identity]]\nname = 'a'\nissuer = 'i'\nclaims.{claim} = '1'\nallow = ['*:']")
        };
        load(url, &identity(id)).ok();
        assert_contains(&load(url, &identity("env")).refused(), id);
        let claim = "permissions_claim = 'locks'";
        assert_contains(&load(url, claim).refused(), "[[identity]]");
        let in_settings =
            |url: &str| check(&["--jwks=keys", "--jwt-audience=locks", "--jwt-issuer", url]);
        assert_contains(&in_settings(url).refused(), "[[identity]]");
        // An account's own issuer gives no tokens to others.
        let own = format!("{url}/acme");
        load(&own, &identity("env")).ok();
        load(&own, claim).ok();
        in_settings(&own).ok();
    }
}
