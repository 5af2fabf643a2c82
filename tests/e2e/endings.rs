//! Responses, streams, `earlier`, the audit log and the metrics agree on how a lease has ended.

use std::sync::Mutex;
use std::thread;
use std::time::Duration;

use serde_json::Value;

use crate::support::{
    EventStream, FORCE_ANY, Gateway, HttpResponse, LONG_CLUSTER_TIMEOUTS, LONG_TIMEOUTS,
    RedisServer, eventually, granted, machine_to_itself, wait_until,
};

#[derive(Clone, Copy, Debug, PartialEq)]
enum Kind {
    Exclusive,
    Shared,
    Slot,
    Set,
}

#[derive(Clone, Copy, Debug)]
enum Way {
    Release,
    ReleaseOnRequest,
    Force,
    ForceAfterRequest,
    Expiry,
    ExpiryDuringRequest,
    MaxLifetime,
}

const KINDS: [Kind; 4] = [Kind::Exclusive, Kind::Shared, Kind::Slot, Kind::Set];
/// Each way with the options of its acquire, and the true end.
const WAYS: [(Way, &str, &str); 7] = [
    (Way::Release, "ttl=1m", "released"),
    (Way::ReleaseOnRequest, "ttl=1m", "released"),
    (Way::Force, "ttl=1m", "forced"),
    (Way::ForceAfterRequest, "ttl=6s", "forced"),
    (Way::Expiry, "ttl=6s", "expired"),
    (Way::ExpiryDuringRequest, "ttl=6s", "expired"),
    (Way::MaxLifetime, "ttl=6s&max_lifetime=7s", "expired"),
];

/// The first gateway grants the lease, the second one ends it, and the third one only watches.
struct Case<'a> {
    servers: &'a [RedisServer; 3],
    gateways: &'a [Gateway; 3],
    kind: Kind,
    key: String,
}

impl Case<'_> {
    fn collection(&self) -> &str {
        if self.kind == Kind::Slot {
            "/semaphores"
        } else {
            "/locks"
        }
    }

    /// Returns the lease id. Cases share it, so that a gateway must tell them apart by their locks.
    /// Only sets need their own.
    fn id(&self) -> String {
        format!(
            "the-id-of-the-lease-{}",
            if self.kind == Kind::Set {
                &self.key
            } else {
                ""
            }
        )
    }

    fn lock(&self) -> String {
        format!("{}/{}", self.collection(), self.key)
    }

    fn lease(&self, options: &str) -> String {
        match self.kind {
            Kind::Set => format!("/locks?key={0}&key=other/{0}&{options}", self.key),
            _ => format!("{}?{options}", self.lock()),
        }
    }

    fn acquire(&self, options: &str) -> HttpResponse {
        let mode = match self.kind {
            Kind::Shared => "&mode=shared",
            Kind::Slot => "&limit=3",
            Kind::Exclusive | Kind::Set => "",
        };
        granted(&self.gateways[0], &self.lease(&format!("{options}{mode}")))
    }

    fn force(&self, token: u64, options: &str) {
        let target = format!(
            "{}?force=true&reason=why&exact=true&fencing_token={token}&{options}",
            self.lock()
        );
        self.gateways[1].request("DELETE", &target, &[]).ok();
    }

    fn end(&self, way: Way, token: u64) {
        let [granting, ending, _] = self.gateways;
        let release = || drop(ending.delete(&self.lease(""), &self.id()).ok());
        let renew = || drop(granting.put(&self.lease("ttl=1m"), &self.id()).ok());
        let ask_and = |reaction: &dyn Fn()| {
            thread::scope(|scope| {
                scope.spawn(|| self.force(token, "ask_first=true"));
                wait_until("the holder is asked", || {
                    !ending.put(&self.lease("ttl=2s"), &self.id())["release_requested"].is_null()
                });
                reaction();
            });
        };
        match way {
            Way::Release => release(),
            Way::ReleaseOnRequest => ask_and(&release),
            Way::Force => self.force(token, ""),
            Way::ForceAfterRequest => ask_and(&renew),
            Way::Expiry => {}
            Way::ExpiryDuringRequest => self.force(token, "ask_first=true"),
            Way::MaxLifetime => renew(),
        }
    }

    fn open_streams(&self) -> Vec<EventStream> {
        let mut targets = vec![format!("{}?prefix={}", self.collection(), self.key)];
        targets.extend((self.kind != Kind::Slot).then(|| self.lock()));
        // A caller may have only four lists in flight.
        static OPENING: Mutex<()> = Mutex::new(());
        let _turn = OPENING.lock();
        let open = |target: &String| {
            let mut stream = EventStream::connect(self.gateways[2].address(), "GET", target, "");
            stream.until("state");
            stream
        };
        targets.iter().map(open).collect()
    }

    /// Returns the ends of the lease in the audit logs of all gateways.
    fn audited_ends(&self, token: u64) -> Vec<&'static str> {
        let log = self.gateways.each_ref().map(Gateway::log).concat();
        log.lines()
            .filter_map(|line| serde_json::from_str::<Value>(line).ok())
            .filter(|line| {
                line["key"] == self.key && line["fencing_token"].as_u64().unwrap_or(token) == token
            })
            .filter_map(
                |line| match (line["event"].as_str()?, line["outcome"].as_str()?) {
                    ("release", "released") => Some("released"),
                    ("force", "released") => Some("forced"),
                    ("expire", _) => Some("expired"),
                    _ => None,
                },
            )
            .collect()
    }

    /// Returns whether the server has an unexpired record with this fencing token.
    fn is_on(&self, server: &RedisServer, token: u64) -> bool {
        // A shared holder stays in its hash after the expiry time with which its record begins.
        const SCRIPT: &str = "
            local time = redis.call('TIME')
            local now_ms = time[1] * 1000 + math.floor(time[2] / 1000)
            local records = {}
            for _, key in ipairs(redis.call('KEYS', 'redlockd:lock:*')) do
              table.insert(records, redis.call('GET', key) or '')
            end
            for _, key in ipairs(redis.call('KEYS', 'redlockd:holders:*' .. ARGV[1])) do
              for _, record in ipairs(redis.call('HVALS', key)) do
                if tonumber(string.match(record, '^%d+')) >= now_ms then table.insert(records, record) end
              end
            end
            return table.concat(records, ' ')";
        let records: String = server.run(&["EVAL", SCRIPT, "0", &self.key]);
        records.contains(&token.to_string())
    }

    fn check(&self, way: Way, options: &str, end: &str) {
        if matches!(self.kind, Kind::Shared | Kind::Slot) {
            self.acquire("owner=bystander");
        }
        let token = self
            .acquire(&format!("{options}&lease_id={}", self.id()))
            .u64("fencing_token");
        assert!(self.servers.iter().any(|server| self.is_on(server, token)));
        let mut streams = self.open_streams();
        // Shorter leases are not in `earlier`.
        thread::sleep(Duration::from_millis(1100));
        self.end(way, token);
        let is_listed = |lock: HttpResponse| {
            let holders = lock["holders"].as_array().into_iter().flatten();
            holders
                .chain([&lock["holder"]])
                .any(|holder| holder["fencing_token"] == token)
        };
        wait_until("the lease has ended", || {
            thread::sleep(Duration::from_millis(100));
            !is_listed(self.gateways[1].get(&self.lock()))
        });
        if end != "forced" {
            // A node that got its copy late still has the lease for a moment.
            wait_until("no node has the lease", || {
                !self.servers.iter().any(|server| self.is_on(server, token))
            });
            assert_eq!(
                self.gateways[1].delete(&self.lease(""), &self.id())["released"],
                false
            );
        }
        for gateway in self.gateways {
            let earlier = eventually("it is in the history", || {
                gateway.get(&self.lock())["earlier"].as_array().cloned()
            });
            assert_eq!(
                earlier
                    .iter()
                    .map(|lease| &lease["end"])
                    .collect::<Vec<_>>(),
                [end]
            );
        }
        // Changes in quick succession are merged into one event, so the next holder has to wait.
        for stream in &mut streams {
            expect_change(stream, end);
        }
        // The fate of the next holder must not be taken for that of this one.
        let next = self.acquire_next();
        for stream in &mut streams {
            expect_change(stream, "acquired");
        }
        let others = self.gateways[0].get(&format!("/locks/other/{}", self.key));
        assert!(others["holder"].is_null() || others["earlier"].is_null());
        self.gateways[1]
            .request(
                "DELETE",
                &format!(
                    "{}?force=true&reason=later&fencing_token={next}&exact=false",
                    self.lock()
                ),
                &[],
            )
            .ok();
        for gateway in self.gateways {
            let response = gateway.put(&self.lease(""), &self.id());
            assert_eq!(response["ended"], end);
            assert_eq!(
                response["reason"].as_str(),
                (end == "forced").then_some("why")
            );
        }
        wait_until("it is in the audit log", || {
            !self.audited_ends(token).is_empty()
        });
        assert_eq!(self.audited_ends(token), [end]);
    }

    fn acquire_next(&self) -> u64 {
        let lease = match self.kind {
            Kind::Set => granted(&self.gateways[0], &self.lock()),
            _ => self.acquire("owner=next"),
        };
        lease.u64("fencing_token")
    }
}

/// Waits for the next event other than an extension, and checks the end that it reports, or else
/// its name.
fn expect_change(stream: &mut EventStream, expected: &str) {
    let event = stream.find(|name| name != "extended");
    let (name, lock) = event.expect("the stream is open");
    let end = lock["ended"].as_str().filter(|_| name != "acquired");
    assert_eq!(end.unwrap_or(name.as_str()), expected);
}

fn cluster() -> ([RedisServer; 3], [Gateway; 3]) {
    let servers = RedisServer::start_all();
    let gateways =
        [(); 3].map(|()| Gateway::on(&servers, &[LONG_CLUSTER_TIMEOUTS, &["--audit"]].concat()));
    (servers, gateways)
}

#[test]
fn every_source_gives_the_true_end_for_each_way_and_kind() {
    let _machine = machine_to_itself();
    let (servers, gateways) = &cluster();
    thread::scope(|scope| {
        for (way, options, end) in WAYS {
            for kind in KINDS {
                let key = format!("{way:?}-{kind:?}");
                let thread = thread::Builder::new().name(key.clone());
                thread
                    .spawn_scoped(scope, move || {
                        Case {
                            servers,
                            gateways,
                            kind,
                            key,
                        }
                        .check(way, options, end)
                    })
                    .unwrap();
            }
        }
    });
    let total = |series| {
        gateways
            .iter()
            .map(|gateway| gateway.metric(series))
            .sum::<f64>() as usize
    };
    let cases = |end| KINDS.len() * WAYS.iter().filter(|way| way.2 == end).count();
    // Each case ends by forcing out its next holder, and the bystander of a reader or a slot.
    let forced = cases("forced") + (KINDS.len() + 2) * WAYS.len();
    assert_eq!(total("redlockd_leases_expired_total"), cases("expired"));
    assert_eq!(total("redlockd_leases_forced_total"), forced);
    wait_until("all hold times are counted", || {
        total("redlockd_lease_hold_duration_seconds_count") == forced + cases("released")
    });
}

#[test]
fn the_end_of_a_min_hold_is_not_an_expiry() {
    let (servers, gateways) = &cluster();
    let case = Case {
        servers,
        gateways,
        kind: Kind::Exclusive,
        key: "k".into(),
    };
    let lease = case.acquire("ttl=1m&min_hold=4s");
    let streams = case.open_streams();
    gateways[1].delete("/locks/k", lease.str("lease_id")).ok();
    for mut stream in streams {
        let mut events = std::iter::from_fn(|| stream.next());
        assert_eq!(
            events.find(|(_, lock)| lock["state"] == "free").unwrap().0,
            "released"
        );
    }
}

#[test]
fn a_lock_that_was_released_from_its_set_does_not_expire_with_it() {
    let gateway = Gateway::start(LONG_TIMEOUTS);
    let set = granted(&gateway, "/locks?key=a&key=b&ttl=5s");
    thread::sleep(Duration::from_millis(1100));
    gateway.delete("/locks/a", set.str("lease_id")).ok();
    wait_until("b has expired", || {
        gateway.get("/locks/b")["earlier"][0]["end"] == "expired"
    });
    assert_eq!(gateway.get("/locks/a")["earlier"][0]["end"], "released");
}

#[test]
fn peers_learn_that_a_short_lease_with_a_reused_id_has_ended_in_another_way() {
    let (_servers, [granting, other, _]) = cluster();
    let id = "an-id-that-is-used-twice";
    granted(&granting, &format!("/locks/k?lease_id={id}"));
    other.delete("/locks/k", id).ok();
    wait_until("the release is known", || {
        granting.put("/locks/k", id)["ended"] == "released"
    });
    granted(&granting, &format!("/locks/k?ttl=700ms&lease_id={id}"));
    other.get("/locks/k?wait=30s").ok();
    wait_until("the expiry is known", || {
        other.put("/locks/k", id)["ended"] == "expired"
    });
}

#[test]
fn a_release_that_finds_the_next_holder_says_how_the_lease_ended() {
    let gateway = Gateway::start(LONG_TIMEOUTS);
    for (end, ttl) in [("released", "1m"), ("forced", "1m"), ("expired", "1s")] {
        let lock = format!("/locks/{end}");
        let lease = granted(&gateway, &format!("{lock}?ttl={ttl}"));
        let release = || gateway.delete(&lock, lease.str("lease_id"));
        let force = format!("{lock}?{FORCE_ANY}&reason=why");
        match end {
            "released" => drop(release().ok()),
            "forced" => drop(gateway.request("DELETE", &force, &[]).ok()),
            _ => {}
        }
        gateway.post(&format!("{lock}?wait=15s")).ok();
        let refusal = release();
        refusal.assert_problem(409, "not_holder");
        assert_eq!(refusal["ended"], end);
        assert_eq!(refusal["reason"] == "why", end == "forced");
        assert!(gateway.delete(&lock, "an-id-that-was-never-granted")["ended"].is_null());
    }
}

#[test]
fn the_release_of_a_set_that_has_lost_a_lock_by_force_reports_the_loss() {
    const ID: &str = "a-lease-id-that-is-used-again";
    const SET: &str = "/locks?key=a&key=b";
    let servers = RedisServer::start_all::<3>();
    let [granting, other] = [(); 2].map(|()| Gateway::on(&servers, LONG_CLUSTER_TIMEOUTS));
    let acquire = || granted(&granting, &format!("{SET}&lease_id={ID}"));
    for releasing in [&granting, &other] {
        acquire();
        releasing
            .request("DELETE", &format!("/locks/b?{FORCE_ANY}&reason=why"), &[])
            .ok();
        for _ in 0..2 {
            let release = releasing.delete(SET, ID).ok();
            assert_eq!(release["released"], false);
            assert_eq!(
                (release.str("ended"), release.str("reason")),
                ("forced", "why")
            );
        }
        assert_eq!(releasing.get("/locks/a").ok()["state"], "free");

        // Neither the next lease with this id nor a lock that its holder releases counts as lost.
        acquire();
        assert_eq!(releasing.delete("/locks/b", ID).ok()["released"], true);
        assert_eq!(releasing.delete(SET, ID).ok()["released"], true);
    }
}
