//! Two clusters behind HAProxy, with the tokens files and the configuration of the guide.

use std::net::SocketAddr;
use std::path::Path;

use regex::Regex;
use tempfile::TempDir;

use crate::balancers::Balancer;
use crate::support::cluster::{Configuration, decided, urls};
use crate::support::{
    Gateway, HttpClient, HttpResponse, RedisServer, program, redlockd, rewrite, run, wait_until,
};

const GUIDE: &str = include_str!("../../../docs/how-to/scale.md");

/// Returns the guide's first code block in this language.
fn block(language: &str) -> &'static str {
    let (_, rest) = GUIDE.split_once(&format!("```{language}\n")).unwrap();
    rest.split_once("```").unwrap().0
}

struct Cluster {
    gateway: Gateway,
    _servers: [RedisServer; 3],
}

impl Cluster {
    fn start(directory: &Path, name: &str) -> Self {
        let servers = RedisServer::start_all::<3>();
        let tokens = format!("--tokens-file={}/{name}.toml", directory.display());
        let configuration = Configuration::new(&urls(&servers), &[&tokens, "--default-ttl=5m"]);
        run(redlockd(directory).arg("init").args(configuration.flags())).ok();
        let gateway = configuration.start();
        decided(|| gateway.get("/readyz")).ok();
        Self {
            gateway,
            _servers: servers,
        }
    }
}

/// The clusters of the guide, and a caller that may use both.
struct Recipe {
    one: Cluster,
    two: Cluster,
    authorization: String,
    directory: TempDir,
}

impl Recipe {
    fn start() -> Self {
        let directory = tempfile::tempdir().unwrap();
        run(program("bash", directory.path()).args(["-ec", block("sh")])).ok();
        let token = std::fs::read_to_string(directory.path().join("shop.token")).unwrap();
        Self {
            one: Cluster::start(directory.path(), "one"),
            two: Cluster::start(directory.path(), "two"),
            authorization: format!("Bearer {}", token.trim()),
            directory,
        }
    }

    /// Starts HAProxy, with the documented addresses replaced by those of the gateways.
    fn haproxy(&self, settings: &str) -> Balancer {
        let mut settings = settings.replace("bind :8080", "bind HERE");
        for (network, cluster) in [(1, &self.one), (2, &self.two)] {
            let documented = Regex::new(&format!(r"10\.0\.{network}\.\d+:8080")).unwrap();
            let real = cluster.gateway.address().to_string();
            settings = documented.replace_all(&settings, real).into_owned();
        }
        assert!(!settings.contains(":8080"), "not replaced in {settings}");
        Balancer::start("haproxy", &settings, &self.one.gateway)
    }

    /// Sends `METHOD TARGET` or `METHOD TARGET JSON` with the caller's token.
    fn send(&self, address: SocketAddr, request: &str) -> HttpResponse {
        let (method, rest) = request.split_once(' ').unwrap();
        let (target, json) = rest.split_once(' ').unwrap_or((rest, ""));
        let headers = [("Authorization", self.authorization.as_str())];
        decided(|| {
            let mut client = HttpClient::new(address);
            client.request_with(method, target, &headers, json).unwrap()
        })
    }

    fn change_permissions(&self, cluster: &str, old: &str, new: &str) {
        let file = self.directory.path().join(format!("{cluster}.toml"));
        rewrite(&file, |tokens| tokens.replace(old, new));
    }
}

#[test]
fn no_spelling_of_a_key_gets_its_lock_from_a_second_cluster() {
    let recipe = Recipe::start();
    let haproxy = recipe.haproxy(block("haproxy"));
    let send = |request: &str| recipe.send(haproxy.address, request);
    let lease = send("POST /locks/billing/7").ok();
    send("POST /semaphores/billing/9?limit=1").ok();
    send("POST /locks/orders/1").ok();

    // 423 comes from the cluster of the lock. 403 comes from a cluster that does not own a key.
    for (status, request) in [
        (423, "POST /locks/billing%2F7"),
        (423, "POST /locks/%62illing/7"),
        (423, "POST /locks/billing/7%E2%80%8B"),
        (423, "POST /locks?key=billing%2F7&key=billing%2F8"),
        (423, r#"POST /locks {"keys":["\u0062illing/7"]}"#),
        (423, "POST /semaphores/billing%2f9?limit=1"),
        (403, "POST /locks/%E2%80%8Bbilling/7"),
        (403, "POST /locks/bil%C2%ADling/7"),
        (403, "POST /locks/%20billing/7"),
        (403, "POST /locks/billing%252F7"),
        (403, "POST /semaphores/%E2%80%8Bbilling/7?limit=1"),
        (403, "POST /locks?keys=billing/7"),
        (403, "POST /locks?key=orders/7&key=billing/7"),
        (403, "POST /locks?key=billing/8&key=orders/1"),
        (403, r#"POST /locks {"keys":["orders/7","billing/7"]}"#),
        (403, r#"POST /locks {"keys":["\u200bbilling/7"]}"#),
        (403, "POST /locks/unassigned/7"),
        (400, "POST /locks//billing/7"),
        (400, "POST /locks/billing//7"),
        (400, "POST /locks/orders/../billing/7"),
        (400, "POST /locks/orders/7?key=billing/7"),
        (404, "POST //locks/billing/7"),
        (404, "POST /%6Cocks/billing/7"),
    ] {
        let response = send(request);
        assert_eq!(response.status, status, "{request}: {response:?}");
    }

    let listed = send("GET /locks?prefix=billing%2F").ok();
    assert_eq!(listed["locks"][0]["key"], "billing/7");
    let release = format!("action=release&lease_id={}", lease.str("lease_id"));
    send(&format!("POST /locks/%20billing/7?{release}")).assert_problem(403, "forbidden");
    send(&format!("POST /locks/billing/7?{release}")).ok();
    send("POST /locks?key=billing/7&key=billing/8").ok();
}

#[test]
fn a_prefix_moves_to_another_cluster_and_its_fencing_tokens_keep_growing() {
    const ACQUIRE: &str = "POST /locks/orders/7";
    const DRAINING: &str = "extend,release,inspect,list:orders/";
    assert!(GUIDE.contains(DRAINING));
    let recipe = Recipe::start();
    let haproxy = recipe.haproxy(block("haproxy"));
    let old_route = haproxy.address;
    let send = |request: &str| recipe.send(old_route, request);
    let old = send(ACQUIRE).ok();
    let lease = format!("/locks/orders/7?lease_id={}", old.str("lease_id"));

    std::thread::scope(|scope| {
        let waiter = scope.spawn(|| send("POST /locks/orders/7?wait=1m"));
        wait_until("the request waits", || {
            send("GET /locks/orders/7")["waiters"][0].is_object()
        });
        recipe.change_permissions("one", "*:orders/", DRAINING);
        wait_until("acquires are refused", || send(ACQUIRE).status == 403);
        send(&format!("PUT {lease}")).ok();
        send(&format!("DELETE {lease}")).ok();
        waiter.join().unwrap().assert_problem(401, "unauthorized");
    });
    wait_until("the leases have ended", || {
        let page = send("GET /locks?prefix=orders/").ok();
        page["locks"][0].is_null() && page["next_cursor"].is_null()
    });

    // All nodes share one clock here, so there is no need to wait for `clock_window`.
    // The caller has no permission left there, so only the entry of another one stays.
    let other = "redlockd token new --name stock --allow '*:stock/' --file new && mv new one.toml";
    run(program("bash", recipe.directory.path()).args(["-ec", other])).ok();
    recipe.change_permissions("two", r#""*:billing/""#, r#""*:billing/", "*:orders/""#);
    let reloaded = recipe.haproxy(&block("haproxy").replace("billing/", "billing/ orders/"));
    wait_until("the new cluster has the prefix", || {
        recipe.send(reloaded.address, "GET /locks/orders/7").status == 200
    });
    let new = recipe.send(reloaded.address, ACQUIRE).ok();
    assert!(new.u64("fencing_token") > old.u64("fencing_token"));
    // After a reload, open connections may still use the old route.
    wait_until("the old cluster has dropped the token", || {
        let status = send(ACQUIRE).status;
        assert_ne!(status, 200);
        status == 401
    });
}
