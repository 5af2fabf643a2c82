//! Real load balancers in front of a gateway, with the settings of the guide or a short timeout.

use std::fs;
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use nix::sys::signal::Signal;

use crate::support::{
    EventStream, Gateway, HttpClient, LONG_TIMEOUTS, RedisServer, Sidecar, eventually, finish,
    free_address, granted, machine_to_itself, number_from, redlockd, wait_until,
};

const GUIDE: &str = include_str!("../../../docs/how-to/load-balancers.md");

/// This configuration and [`HAPROXY`] both end a request that is idle for two seconds.
const NGINX: &str = "daemon off; master_process off; pid DIR/nginx.pid; error_log DIR/nginx.log;
events {}
http {
    access_log off;
    client_body_temp_path DIR/body; proxy_temp_path DIR/proxy; fastcgi_temp_path DIR/f; uwsgi_temp_path DIR/u; scgi_temp_path DIR/s;
    proxy_read_timeout 2s;
    server { listen HERE; location / { proxy_pass http://GATEWAY; } }
}
";
const HAPROXY: &str = "defaults
    mode http
    timeout connect 5s
    timeout client 2s
    timeout server 2s
    option abortonclose
listen gateways
    bind HERE
    server one GATEWAY
";

/// A configuration with a TCP health check every two seconds, which a frozen gateway still passes.
const CHECKS: &str = "defaults
    mode http
    timeout connect 5s
    timeout client 75s
    timeout server 75s
listen gateways
    bind HERE
    balance roundrobin
    default-server check
";

/// A configuration that routes to the server that holds the lock. Retries are off, because a retry
/// would go to the old leader again, one second later.
const LEADER: &str = "defaults
    mode http
    timeout connect 1s
    timeout client 5s
    timeout server 5s
listen leader
    bind HERE
    option httpchk GET /leads
    retries 0
    default-server check inter 100ms fall 1 rise 1 on-marked-down shutdown-sessions
";

pub struct Balancer {
    process: Child,
    pub address: SocketAddr,
}

impl Balancer {
    pub fn start(program: &str, settings: &str, gateway: &Gateway) -> Self {
        let address = free_address();
        let directory = gateway.directory();
        let file = directory.join(program);
        let settings = settings
            .replace("DIR", directory.to_str().unwrap())
            .replace("HERE", &address.to_string())
            .replace("GATEWAY", &gateway.address().to_string());
        fs::write(&file, settings).unwrap();
        let mut command = Command::new(Path::new("/usr/sbin").join(program));
        command.arg(if program == "nginx" { "-c" } else { "-f" });
        let process = command.arg(&file).stderr(Stdio::null()).spawn().unwrap();
        wait_until("the balancer listens", || {
            TcpStream::connect(address).is_ok()
        });
        Self { process, address }
    }
}

impl Drop for Balancer {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

#[test]
fn locks_work_behind_balancers_that_cut_requests() {
    let gateway = Gateway::start(&[]);
    for (program, settings) in [("nginx", NGINX), ("haproxy", HAPROXY)] {
        let balancer = Balancer::start(program, settings, &gateway);
        let target = format!("/locks/{program}?ttl=5s");
        let mut stream = EventStream::connect(balancer.address, "POST", &target, "");
        assert_eq!(stream.next().unwrap().0, "acquired", "{program}");
        drop(stream);

        // The response arrives before the balancer's timeout.
        let lease = granted(&gateway, "/locks/job?ttl=1m");
        let extend = "/locks/job?ttl=1m&wait=1s";
        let id = [("Lease-Id", lease.str("lease_id"))];
        let mut client = HttpClient::new(balancer.address);
        client.request("PUT", extend, &id).unwrap().ok();

        // A job waits for longer than one request can last.
        let mut job = redlockd(gateway.directory());
        job.env("REDLOCKD_SERVER", format!("http://{}", balancer.address));
        let timed_out =
            || gateway.metric("redlockd_wait_duration_seconds_count{outcome=\"locked\"}");
        let before = timed_out();
        let mut job = job.args(["lock", "job", "--", "true"]).spawn().unwrap();
        // The job shortens its long polls only after the balancer has timed one out.
        wait_until("a shorter request ends at the gateway", || {
            timed_out() > before
        });
        assert_eq!(job.try_wait().unwrap(), None, "{program}");
        gateway.delete("/locks/job", lease.str("lease_id")).ok();
        assert_eq!(finish(job).code, 0, "{program}");
    }
}

#[test]
fn a_forced_release_takes_a_renewed_lock_behind_balancers_that_cut_requests() {
    let gateway = Gateway::start(LONG_TIMEOUTS);
    for (program, settings) in [("nginx", NGINX), ("haproxy", HAPROXY)] {
        let balancer = Balancer::start(program, settings, &gateway);
        let lock = format!("/locks/{program}?ttl=6s");
        let lease = granted(&gateway, &lock);
        let mut force = redlockd(gateway.directory());
        force.env("REDLOCKD_SERVER", format!("http://{}", balancer.address));
        force.args(["release", program, "--force", "--reason=it hangs"]);
        let force = force.stdout(Stdio::piped()).spawn().unwrap();
        std::thread::scope(|scope| {
            let next = scope.spawn(|| gateway.post(&format!("/locks/{program}?wait=15s")).ok());
            let mut was_asked = false;
            wait_until("the holder loses the lock", || {
                let renewal = gateway.put(&lock, lease.str("lease_id"));
                let is_asked = !renewal["release_requested"].is_null();
                assert!(
                    is_asked || !was_asked || renewal.status != 200,
                    "the request has a gap"
                );
                was_asked |= is_asked;
                renewal.status != 200
            });
            assert_eq!(finish(force).ok(), format!("{program} is released\n"));
            let next = next.join().unwrap();
            // Tokens are times, so they show that the holder had its whole lease.
            assert!(next.u64("fencing_token") - lease.u64("fencing_token") >= 6_000_000);
            gateway.put(&lock, next.str("lease_id")).ok();
        });
    }
}

/// Returns the settings that the guide's table has for a balancer, one on each line.
fn documented_settings(balancer: &str) -> String {
    let start = format!("| {balancer} |");
    let row = GUIDE.lines().find(|line| line.starts_with(&start)).unwrap();
    let settings: Vec<_> = row.split('`').skip(1).step_by(2).collect();
    settings.join("\n")
}

#[test]
fn behind_a_balancer_as_documented_only_a_waiter_that_stays_gets_the_lock() {
    let gateway = Gateway::start(&["--node-timeout=5s", "--max-wait=5m"]);
    let nginx = NGINX.replace("proxy_read_timeout 2s;", &documented_settings("nginx"));
    let haproxy = format!(
        "listen gateways\nmode http\ntimeout connect 5s\n{}\nbind HERE\nserver one GATEWAY\n",
        documented_settings("HAProxy")
    );
    let until_waiting = |count: f64| {
        wait_until("the queue has this length", || {
            gateway.metric("redlockd_waiters") == count
        });
    };
    for (program, settings) in [("nginx", nginx), ("haproxy", haproxy)] {
        let balancer = Balancer::start(program, &settings, &gateway);
        let path = format!("/locks/{program}");
        let lease = granted(&gateway, &format!("{path}?ttl=5m"));
        let wait = |owner: &str| {
            let mut client = HttpClient::new(balancer.address);
            let target = format!("{path}?ttl=5m&wait=5m&owner={owner}");
            client.send("POST", &target, &[], "").unwrap();
            client
        };
        let mut leaves = wait("leaves");
        until_waiting(1.0);
        let _stays = wait("stays");
        until_waiting(2.0);
        leaves.hang_up();
        until_waiting(1.0);

        gateway.delete(&path, lease.str("lease_id")).ok();
        until_waiting(0.0);
        let owner = eventually("a waiter has the lock", || {
            let lock = gateway.get(&path);
            lock["holder"]["owner"].as_str().map(str::to_owned)
        });
        assert_eq!(owner, "stays", "{program}");
    }
}

/// `TEST_LEADERS` sets how often the leader is killed or frozen.
#[test]
fn a_balancer_routes_to_the_new_leader_after_each_failure() {
    const NAMES: [&str; 3] = ["a", "b", "c"];
    let gateway = Gateway::start(&["--node-timeout=5s"]);
    let mut sidecars = NAMES.map(|name| Sidecar::start(&gateway, name, &[]));
    let servers = sidecars
        .each_ref()
        .map(|sidecar| format!("    server {0} {0}\n", sidecar.address));
    let settings = LEADER.to_owned() + &servers.concat();
    let balancer = Balancer::start("haproxy", &settings, &gateway);
    let leader = || {
        let mut client = HttpClient::new(balancer.address);
        let answer = client.request("GET", "/", &[]).ok()?;
        let leads = answer.status == 200 && answer["leads_here"] == true;
        leads.then(|| NAMES.iter().position(|name| answer["name"] == *name))?
    };
    let mut present = eventually("the balancer leads to the leader", leader);
    let faults = number_from("TEST_LEADERS").unwrap_or(3);
    let mut longest = Duration::ZERO;
    for fault in 1..=faults {
        let (stopped, since) = (present, Instant::now());
        if fault % 3 == 0 {
            sidecars[stopped].signal(Signal::SIGSTOP);
        } else {
            sidecars[stopped].signal(Signal::SIGKILL);
        }
        present = eventually("it leads to the next one", || {
            leader().filter(|next| *next != stopped)
        });
        longest = longest.max(since.elapsed());
        if fault % 3 == 0 {
            sidecars[stopped].signal(Signal::SIGCONT);
        } else {
            let address = sidecars[stopped].address;
            sidecars[stopped] = Sidecar::start_at(address, &gateway, NAMES[stopped], &[]);
        }
    }
    println!(
        "balancer: {faults} leaders killed or frozen, the next one was reached after at most {longest:?}"
    );
}

#[test]
fn a_frozen_and_a_killed_gateway_behind_a_balancer_cost_no_job_its_lock() {
    let _machine = machine_to_itself();
    let servers = RedisServer::start_all::<3>();
    let mut gateways = [(); 3].map(|()| Gateway::on(&servers, &[]));
    let names = ["one", "two", "three"];
    let backends = names.iter().zip(&gateways);
    let backends =
        backends.map(|(name, gateway)| format!("    server {name} {}\n", gateway.address()));
    let settings = CHECKS.to_owned() + &backends.collect::<String>();
    // One balancer for each job. With a common one, the requests of the others can send each retry
    // of a job to a failed gateway.
    let balancers = [(); 6].map(|()| Balancer::start("haproxy", &settings, &gateways[0]));
    for round in 0..number_from("TEST_ROUNDS").unwrap_or(1) {
        let jobs: Vec<_> = (balancers.iter().enumerate())
            .map(|(number, balancer)| {
                // Lets the jobs begin at different gateways.
                for _ in 0..number {
                    HttpClient::new(balancer.address).get("/readyz");
                }
                let name = format!("{round}-{number}");
                let begun = gateways[0].directory().join(&name);
                let mut job = redlockd(gateways[0].directory());
                job.env("REDLOCKD_SERVER", format!("http://{}", balancer.address));
                let script = format!("touch {name}; sleep 20");
                job.args(["lock", &name, "--ttl=12s", "--", "sh", "-c", &script]);
                let job = job.stderr(Stdio::piped()).spawn().unwrap();
                wait_until("the job has its lock", || begun.exists());
                job
            })
            .collect();
        gateways[1].pause();
        gateways[2].kill();
        jobs.into_iter().for_each(|job| drop(finish(job).ok()));
        gateways[1].resume();
        gateways[2].restart();
    }
}

#[test]
fn a_balancer_as_documented_that_dies_leaves_the_lease_of_a_stream_to_expire() {
    let gateway = Gateway::start(&["--node-timeout=5s"]);
    let modern = format!("proxy_http_version 1.1;\n{}", documented_settings("nginx"));
    let haproxy = format!(
        "listen gateways\nmode http\ntimeout connect 5s\n{}\nbind HERE\nserver one GATEWAY\n",
        documented_settings("HAProxy")
    );
    let nginx = NGINX.replace("proxy_read_timeout 2s;", &modern);
    for (program, settings) in [("nginx", nginx), ("haproxy", haproxy)] {
        let balancer = Balancer::start(program, &settings, &gateway);
        let target = format!("/locks/{program}?ttl=5m");
        let mut stream = EventStream::connect(balancer.address, "POST", &target, "");
        assert_eq!(stream.next().unwrap().0, "acquired");
        drop(balancer);
        wait_until("the stream has ended", || {
            gateway.metric("redlockd_holding_connections") == 0.0
        });
        let rival = gateway.post(&format!("{target}&wait=1s"));
        rival.assert_problem(423, "locked");
    }
}
