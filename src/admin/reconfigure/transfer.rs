//! Reads all locks from some nodes, and writes them to others.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::try_join_all;
use tokio::time::Instant;

use super::participants::Participants;
use crate::nodes::{MAX_COPIED_LOCKS, Overwritten};
use crate::protocol::reconfigure::{Plan, Refusal};
use crate::protocol::{LearnedLease, LeaseHash, LockCopy, LockKey, merge};
use crate::util::duration;

/// The number of leases after which a call to a node is full. It blocks the node for about 20 ms.
const LEASES_PER_CALL: usize = 1000;
/// How many locks an error names.
const MAX_NAMED: usize = 10;

/// For each lock, the leases on each of the nodes that were read.
type Records = BTreeMap<LockKey, Vec<Vec<LearnedLease>>>;

/// What to do about a lock of another program.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Foreign {
    /// It stays where it is, and keeps blocking its lock there.
    Leave,
    Refuse,
}

impl Foreign {
    fn under(plan: &Plan) -> Self {
        if plan.is_in_place {
            Self::Leave
        } else {
            Self::Refuse
        }
    }
}

/// Returns the locks that every new node must get. Those without leases must be deleted.
pub(super) async fn collect(
    participants: &Participants,
    plan: &Plan,
    lock_prefix: &str,
) -> Result<Vec<LockCopy>, Refusal> {
    let (old_prefix, foreign) = (&plan.old_layout.lock_prefix, Foreign::under(plan));
    let window = plan.old.window.min(plan.new.window);
    let old = participants.indices().filter(|node| plan.is_old[*node]);
    let records = read(participants, old, old_prefix, window, foreign).await?;
    if plan.new.max_ttl < plan.old.max_ttl {
        check_lengths(&records, plan.new.max_ttl)?;
    }
    let unread =
        new_nodes(participants).filter(|node| !plan.is_old[*node] || old_prefix != lock_prefix);
    let stale = read(participants, unread, lock_prefix, window, foreign).await?;
    let mut locks: BTreeMap<_, _> = stale.into_keys().map(|key| (key, Vec::new())).collect();
    locks.extend(
        records
            .into_iter()
            .map(|(key, records)| (key, merge(&records))),
    );
    Ok(locks.into_iter().collect())
}

/// Writes the locks to every new node.
pub(super) async fn distribute(
    participants: &Participants,
    plan: &Plan,
    lock_prefix: &str,
    locks: &[LockCopy],
) -> Result<(), Refusal> {
    let (old_prefix, foreign) = (&plan.old_layout.lock_prefix, Foreign::under(plan));
    let writes = new_nodes(participants).map(|node| async move {
        // The holders of a shared lock have one key under both prefixes. If the change is undone,
        // the record under the old prefix must match them.
        if plan.is_old[node] && old_prefix != lock_prefix {
            write(participants, node, old_prefix, locks, foreign).await?;
        }
        write(participants, node, lock_prefix, locks, foreign).await
    });
    try_join_all(writes).await.map(drop)
}

/// Counts the leases that are valid. A set counts once.
pub(super) fn count_leases(locks: &[LockCopy]) -> usize {
    let leases = locks.iter().flat_map(|(_, leases)| leases);
    let valid = leases.filter(|(lease, copy)| *lease != LeaseHash::PLACEHOLDER && !copy.is_over());
    valid
        .map(|(lease, copy)| (lease, copy.ballot))
        .collect::<BTreeSet<_>>()
        .len()
}

fn new_nodes(participants: &Participants) -> impl Iterator<Item = usize> {
    participants
        .indices()
        .filter(|node| participants.members[*node].new_name.is_some())
}

/// Reads every lock on these nodes. Fails if a clock is more than `window` off meanwhile, because
/// that node treats valid leases as expired.
pub(super) async fn read(
    participants: &Participants,
    nodes: impl Iterator<Item = usize>,
    lock_prefix: &str,
    window: Duration,
    foreign: Foreign,
) -> Result<Records, Refusal> {
    let reads = nodes.map(|node| read_node(participants, node, lock_prefix, window, foreign));
    let of_nodes = try_join_all(reads).await?;
    let count = of_nodes.len();
    let mut records = Records::new();
    for (index, locks) in of_nodes.into_iter().enumerate() {
        for (key, leases) in locks {
            records
                .entry(key)
                .or_insert_with(|| vec![Vec::new(); count])[index] = leases;
        }
    }
    if records.len() > MAX_COPIED_LOCKS {
        return Err(Refusal::TooManyLocks(MAX_COPIED_LOCKS));
    }
    Ok(records)
}

async fn read_node(
    participants: &Participants,
    node: usize,
    lock_prefix: &str,
    window: Duration,
    foreign: Foreign,
) -> Result<BTreeMap<LockKey, Vec<LearnedLease>>, Refusal> {
    let (mut locks, mut cursor) = (BTreeMap::new(), None);
    loop {
        let sent = Instant::now();
        let page = participants.servers[node]
            .copies(lock_prefix, cursor.as_deref())
            .await;
        let mut page = page.map_err(|fault| participants.unusable(node, &fault))?;
        participants.sample_clock(node, page.now_us, sent);
        participants.check_clock(node, window)?;
        if let (Some(key), Foreign::Refuse) = (page.foreign, foreign) {
            let (node, key) = (participants.name(node), Some(key.to_string()));
            return Err(Refusal::Foreign { node, key });
        }
        if participants.members[node].is_embedded {
            let ahead_ms = (participants.now_us() as i64 - page.now_us as i64) / 1000;
            for (_, copy) in page.locks.iter_mut().flat_map(|(_, leases)| leases) {
                copy.lifetime = copy.lifetime.shifted(ahead_ms);
            }
        }
        locks.extend(page.locks);
        if locks.len() > MAX_COPIED_LOCKS {
            return Err(Refusal::TooManyLocks(MAX_COPIED_LOCKS));
        }
        cursor = page.next;
        if cursor.is_none() {
            return Ok(locks);
        }
    }
}

/// Replaces these locks on a node that has the marker that `participants` knows, and does not vote.
pub(super) async fn write(
    participants: &Participants,
    node: usize,
    lock_prefix: &str,
    mut locks: &[LockCopy],
    foreign: Foreign,
) -> Result<(), Refusal> {
    let changed = || Refusal::MarkerChanged {
        node: participants.name(node),
    };
    let marker = participants.members[node]
        .stored
        .marker
        .as_ref()
        .ok_or_else(changed)?;
    while !locks.is_empty() {
        let mut leases = 0;
        let fitting = locks.iter().take_while(|(_, more)| {
            let fits = leases < LEASES_PER_CALL;
            leases += more.len().max(1);
            fits
        });
        let (part, rest) = locks.split_at(fitting.count());
        let written = participants.servers[node]
            .overwrite(marker, lock_prefix, part)
            .await;
        match written.map_err(|fault| participants.unusable(node, &fault))? {
            Overwritten::Refused => return Err(changed()),
            Overwritten::ExceptForeign if foreign == Foreign::Refuse => {
                let (node, key) = (participants.name(node), None);
                return Err(Refusal::Foreign { node, key });
            }
            Overwritten::All | Overwritten::ExceptForeign => locks = rest,
        }
    }
    Ok(())
}

/// Checks that no record outlasts `max_ttl`, because a quarantine would end before it.
fn check_lengths(records: &Records, max_ttl: Duration) -> Result<(), Refusal> {
    let longest = records.iter().filter_map(|(key, nodes)| {
        let left = nodes.iter().flatten().map(|(_, copy)| copy.left).max()?;
        (max_ttl < left).then_some((key, left))
    });
    let mut long: Vec<_> = longest.collect();
    if long.is_empty() {
        return Ok(());
    }
    // The locks of a set tell the operator more than its record.
    if long.iter().any(|(key, _)| !key.is_set()) {
        long.retain(|(key, _)| !key.is_set());
    }
    long.sort_by_key(|(_, left)| Reverse(*left));
    let describe = |(key, left): &(&LockKey, Duration)| {
        let left = duration::format(Duration::from_secs(left.as_secs() + 1));
        format!("{:?} ({left})", key.name())
    };
    let named: Vec<_> = long.iter().take(MAX_NAMED).map(describe).collect();
    let mut locks = named.join(", ");
    if long.len() > MAX_NAMED {
        locks += &format!(" and {} more", long.len() - MAX_NAMED);
    }
    Err(Refusal::LongLeases { max_ttl, locks })
}
