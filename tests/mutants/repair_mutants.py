"""The rules that bring a lease of a busy lock to every node, each broken in one place."""

from mutants import ATTEMPT, EXTENSION, SWEEP, Mutant

BALLOTS = "src/cluster/ballots.rs"
DECISION = "src/protocol/repair.rs"
QUEUE = "src/engine/healing/repair_queue.rs"
HEALER = "src/engine/healing/mod.rs"
REPAIR = "src/engine/healing/repair.rs"
METADATA = "src/engine/healing/metadata.rs"

REPAIR_MUTANTS = [
    Mutant("metadata: a late copy keeps the old value", METADATA, "Some(_) => outdated.insert(*node),", "Some(_) => outdated.remove(*node),"),
    Mutant("busy locks: each lease has its own repair ballot", SWEEP, "of_lock.chunks(MAX_COPIES / permits as usize)", "of_lock.chunks(1)"),
    Mutant("busy locks: a retry has no lead", REPAIR, "cluster.ballots.draw_ahead(lead)", "cluster.ballots.draw()"),
    Mutant("busy locks: leads add up", BALLOTS, "self.clock.estimate_us() + lead_us", "self.draw().micros() + lead_us"),
    Mutant("busy locks: a lead exceeds 125 ms", BALLOTS, "lead.min(LONGEST_LEAD)", "lead"),
    Mutant("busy locks: a lead takes the whole window", BALLOTS, "self.window_us / SHARE_OF_WINDOW", "self.window_us"),
    Mutant("busy locks: a blocked copy gets a lead", SWEEP, "blocked.insert(lease.clone());", ""),
    Mutant("busy locks: a blocked set gets a lead", SWEEP, "blocked.insert((LockKey::of_set(lease.1), lease.1));", ""),
    Mutant("busy locks: futile leads do not back off", REPAIR, "backoff.is_paused(key)", "false"),
    Mutant("busy locks: fast nodes promise a lead first", REPAIR, "has_lead && !slow.is_empty()", "false"),
    Mutant("busy locks: a copy is last in its batch", "src/nodes/batcher/queue.rs", "Command::Restore { .. } => Lane::Release,", ""),
    Mutant("busy locks: a stale record keeps blocking a copy", SWEEP, "has_blocked = true;", ""),
    Mutant("busy locks: a stale record keeps blocking a set", QUEUE, "keys.extend(members.iter().cloned());", ""),
    Mutant("busy locks: refused readers keep a copy out", REPAIR, "has_lead && copy.mode == Mode::Exclusive", "false"),
    Mutant("busy locks: a node that rejects the ballot counts as repaired", REPAIR, "known < cluster.voting()", "false"),
    Mutant("busy locks: an extension overlooks a second ballot", EXTENSION, "extended < self.votes.cast().count()",
           "self.live().count() < self.votes.cast().count()"),
    Mutant("busy locks: an extension tries twice", HEALER, "!repair_extended(&cluster, &key, lease).await",
           "!repair_extended(&cluster, &key, lease).await && !repair_extended(&cluster, &key, lease).await"),
    Mutant("busy locks: an extension queues nothing", HEALER, "unrepaired.add_ripe(key, lease);", ""),
    Mutant("busy locks: extensions postpone the background", HEALER, "add_ripe(key, lease)", "add(key, lease, &cluster.settings.agreement)"),
    Mutant("busy locks: extended and new leases share a queue", HEALER, "&self.unrepaired", "&self.replication.refusals"),
    Mutant("busy locks: the next slot overtakes a cancel", ATTEMPT, "self.late_votes_end = Some(elapsed + self.terms.hedge_delay);", ""),
    Mutant("short copies: a sweep overlooks them", DECISION, "copies.iter().any(|left| *left < least)", "least.is_zero() && false"),
    Mutant("short copies: a repair leaves them alone", DECISION, "|| other.left < least", "|| other.left < least && false"),
    Mutant("short copies: healthy ones count too", DECISION, "saturating_sub(5 * window)", "saturating_sub(0 * window)"),
    Mutant("short copies: an extension in flight causes a repair", SWEEP, "has_short_copy |= gap == Gap::Short;", "has_short_copy |= gap == Gap::Short && false;"),
    Mutant("short copies: they are compared with the longest", DECISION, "left.get(quorum.required() - 1)?", "left.get(quorum.required() - 1).and(left.first())?"),
    Mutant("short copies: their repair gets no lead", DECISION, "filter(|(_, left)| *left < least)", "filter(|(_, left)| left.is_none() && least.is_some())"),
]
