//! Sets whose locks are busy in turn, while callers keep arriving. `--nocapture` shows how long the
//! sets wait, and what that costs the other callers.

use std::time::Duration;

use futures_util::future::{join, join_all, join3, join4};
use redlockd::protocol::AcquireError;
use tokio::time::{sleep, timeout};

use super::caller::{Caller, Route, Visit};
use super::core::Core;
use super::properties::{WAKEUP, ensure, progress};
use super::{Checked, MS, SECOND};

const JOB: Duration = SECOND;
const TIME: Duration = Duration::from_secs(100);
const NOW: Duration = Duration::ZERO;

/// Makes callers that all use one gateway, or any.
#[derive(Clone, Copy)]
struct Callers<'a> {
    core: &'a Core,
    has_one_gateway: bool,
}

impl<'a> Callers<'a> {
    fn choose(core: &'a Core) -> Self {
        Self {
            core,
            has_one_gateway: core.below(3) == 0,
        }
    }

    fn of(self, keys: &str) -> Caller<'a> {
        let caller = Caller::new(self.core, keys);
        if self.has_one_gateway {
            caller.via(Route::Gateway(0))
        } else {
            caller
        }
    }

    /// Runs jobs under these nested locks, with a random pause of up to `longest_pause` before each.
    async fn nest(self, keys: &[String], longest_pause: Duration) -> Vec<Visit> {
        let (core, mut visits) = (self.core, Vec::new());
        let ends = core.now() + TIME;
        while core.now() < ends {
            sleep(core.below(longest_pause.as_millis() as usize) as u32 * MS).await;
            let outer = self.of(&keys[0]).acquire().await;
            let job = async {
                match keys.get(1) {
                    Some(inner) => drop(self.of(inner).visit(NOW, JOB).await),
                    None => sleep(JOB).await,
                }
            };
            visits.push(outer.keep_during(job).await.0);
        }
        visits.retain(|visit| visit.release_sent < ends);
        visits
    }

    /// Runs a set of `locks` that keeps asking, beside `workers` that each nest these of its locks.
    /// The same workers also run on locks without a set, to show what the set costs them.
    async fn compare(self, locks: usize, workers: &[Vec<usize>], pause: Duration) -> Outcome {
        let key = |prefix: &str, lock: &usize| format!("{prefix}{lock:02}");
        let work = async |prefix| {
            let visits = join_all(workers.iter().map(async |locks| {
                let keys: Vec<_> = locks.iter().map(|lock| key(prefix, lock)).collect();
                self.nest(&keys, pause).await
            }));
            visits.await.into_iter().flatten().collect::<Vec<_>>()
        };
        let keys: Vec<_> = (0..locks).map(|lock| key("k", &lock)).collect();
        let set = async {
            sleep(2 * SECOND).await;
            self.of(&keys.join(",")).work(JOB, TIME - 2 * SECOND).await
        };
        let (set, others, alone) = join3(set, work("k"), work("alone")).await;
        let outcome = Outcome {
            lost_percent: 100 - (100 * others.len() / alone.len()).min(100),
            set,
            others,
        };
        println!(
            "sets: {locks} locks, last worker {:?}, one gateway: {}, {} grants, longest wait {:?}; others lose {} %, longest wait {:?}",
            workers.last().unwrap(),
            self.has_one_gateway,
            outcome.set.len(),
            longest_wait(&outcome.set),
            outcome.lost_percent,
            longest_wait(&outcome.others),
        );
        outcome
    }
}

struct Outcome {
    set: Vec<Visit>,
    others: Vec<Visit>,
    lost_percent: usize,
}

impl Outcome {
    fn check(&self, longest_wait: Duration, most_lost_percent: usize) -> Checked {
        progress(&self.set, longest_wait)?;
        progress(&self.others, longest_wait)?;
        ensure(self.lost_percent <= most_lost_percent, || {
            format!(
                "sets: the others lose {} % of their jobs",
                self.lost_percent
            )
        })
    }
}

fn longest_wait(visits: &[Visit]) -> Duration {
    let waits = visits.iter().map(|visit| visit.granted - visit.tried);
    waits.max().unwrap()
}

pub async fn a_set_is_served_beside_five_callers_on_each_lock(core: &Core) -> Checked {
    let workers: Vec<_> = (0..10).map(|worker| vec![worker % 2]).collect();
    let outcome = Callers::choose(core).compare(2, &workers, JOB).await;
    outcome.check(15 * SECOND, 20)
}

/// Each lock is busy for a third of the time.
pub async fn a_set_of_16_busy_locks_is_served(core: &Core) -> Checked {
    let workers: Vec<_> = (0..16).map(|lock| vec![lock]).collect();
    let outcome = Callers::choose(core).compare(16, &workers, 4 * JOB).await;
    outcome.check(25 * SECOND, 20)
}

/// Each lock also has two callers of its own. With three locks, one caller nests the first two, and the other the last two.
pub async fn a_set_is_served_beside_callers_that_nest_its_locks(core: &Core) -> Checked {
    let (locks, is_sorted) = (core.pick(&[2, 3]), core.pick(&[true, false]));
    let mut workers: Vec<_> = (0..2 * locks).map(|worker| vec![worker % locks]).collect();
    for first in [0, locks - 2] {
        workers.push(if is_sorted {
            vec![first, first + 1]
        } else {
            vec![first + 1, first]
        });
    }
    let outcome = Callers::choose(core).compare(locks, &workers, JOB).await;
    // The loss of one history differs from the mean by several points.
    outcome.check(45 * SECOND, if is_sorted { 20 } else { 33 } + 5)
}

pub async fn overlapping_sets_are_all_served(core: &Core) -> Checked {
    let callers = Callers::choose(core);
    let keys = ["a,b", "b,c", "a,c", "a,b,c", "c,d", "a", "b", "c", "d"];
    let visits = join_all(keys.map(|keys| callers.of(keys).work(JOB, 60 * SECOND))).await;
    let visits: Vec<_> = visits.into_iter().flatten().collect();
    println!(
        "sets: overlapping, {} jobs, longest wait {:?}",
        visits.len(),
        longest_wait(&visits)
    );
    progress(&visits, 25 * SECOND)
}

/// A refusal names only the busy lock, which comes before the leader's. The leader's successor is
/// older than the set, and stays for longer than the set may reserve.
pub async fn a_set_behind_a_leader_leaves_its_other_locks_alone(core: &Core) -> Checked {
    let callers = Callers::choose(core);
    let leader = || callers.of("leader").like_a_client(false);
    let leaders = join(
        leader().visit(NOW, 80 * SECOND),
        leader().visit(SECOND, 50 * SECOND),
    );
    let busy = join_all([0, 1].map(|_| callers.of("busy").work(JOB, 160 * SECOND)));
    let free = callers.of("a").work(500 * MS, 125 * SECOND);
    let set = callers.of("a,busy,leader").visit(2 * SECOND, JOB);
    let ((_, successor), _, free, set) = join4(leaders, busy, free, set).await;
    for visit in &free {
        // A set that looks for its holder is first in each queue for a moment.
        let mut allowed = visit.tried + 2 * SECOND;
        if visit.granted > successor.granted {
            allowed = allowed.max(successor.granted + 30 * SECOND + WAKEUP);
        }
        ensure(visit.granted <= allowed, || {
            format!("sets: {visit:?} was kept out, with the successor {successor:?}")
        })?;
    }
    ensure(set.granted < successor.released + 5 * SECOND, || {
        format!("progress: {set:?} long after {successor:?}")
    })
}

/// That lock is neither the first nor the last, so the set does not begin with it in any direction.
pub async fn a_set_is_served_although_one_of_its_locks_has_long_jobs(core: &Core) -> Checked {
    let callers = Callers::choose(core);
    let work = |(key, job)| callers.of(key).like_a_client(false).work(job, 85 * SECOND);
    let jobs = [("a", JOB), ("b", 40 * SECOND), ("c", 700 * MS)];
    let workers = join_all([jobs, jobs].concat().into_iter().map(work));
    // One long request, or short ones. Only a gateway that has seen the long job remembers it.
    let set = Caller::new(core, "a,b,c");
    let set = core.pick(&[set.clone().like_a_client(false), set.via(Route::Gateway(0))]);
    let set = set.visit(2 * SECOND, JOB);
    let (_, set) = join(workers, set).await;
    // Two long jobs came before it.
    progress(&[set], 85 * SECOND)
}

/// The set's wait ends, its caller leaves, or its gateway dies.
pub async fn reservations_end_with_their_set(core: &Core) -> Checked {
    core.heal(|_| 0).await;
    let via = |gateway, keys| Caller::new(core, keys).via(Route::Gateway(gateway));
    let held = via(1, "k").acquire().await;
    let (ending, lease) = (core.below(3), core.new_lease());
    let set = async {
        let set = via(0, "a,k");
        let wait = if ending == 0 { 3 } else { 30 } * SECOND;
        let request = set.request_after(&lease, wait, 60 * SECOND);
        match ending {
            0 => drop(request.await),
            1 => drop(timeout(3 * SECOND, request).await),
            _ => {
                let dying = async {
                    sleep(3 * SECOND).await;
                    core.gateway(0).die();
                };
                drop(timeout(3 * SECOND + MS, join(request, dying)).await);
            }
        }
        core.now()
    };
    let tries = join_all([0, 1].map(async |gateway| {
        sleep(2 * SECOND).await;
        via(gateway, "a").request(&core.new_lease(), NOW).await
    }));
    let waiter = via(2, "a").like_a_client(false).visit(SECOND, MS);
    let (_, (left, tries, waiter)) = held.keep_during(join3(set, tries, waiter)).await;
    let is_reserved = |result| matches!(result, &Err(AcquireError::Reserved(_)));
    ensure(tries.iter().all(is_reserved), || {
        format!("sets: {tries:?} beside a reservation")
    })?;
    let limit = [WAKEUP, 100 * MS, 1200 * MS + WAKEUP][ending];
    ensure(
        (left - 10 * MS..left + limit).contains(&waiter.granted),
        || format!("sets: {waiter:?} after the ending {ending} at {left:?}"),
    )
}
