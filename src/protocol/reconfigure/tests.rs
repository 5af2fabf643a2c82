use std::assert_matches;

use super::*;
use crate::protocol::node::{Role, Takeover};

const NOW_MS: u64 = 1_800_000_000_000;
const STAMP_MS: u64 = NOW_MS - 5000;
const EARLY_END_MS: u64 = NOW_MS + 300_000;

/// Returns the settings for nodes with one-letter names.
fn settings(names: &str, generation: u64) -> Request {
    let layout = Layout {
        names: names.chars().map(String::from).collect(),
        lock_prefix: "lock:".into(),
        clock_jump_margin: Duration::ZERO,
        trusts_persistence: false,
    };
    let agreement = Agreement {
        generation,
        max_ttl: Duration::from_secs(300),
        window: Duration::from_millis(500),
        cluster: layout.hash(),
    };
    Request {
        agreement,
        layout,
        from: None,
    }
}

/// Servers a to f, and a change of their list.
pub(super) struct Servers {
    pub request: Request,
    pub members: Vec<Member>,
}

impl Servers {
    /// The `old` nodes vote in generation 1, and `--from` names them.
    pub(super) fn changing(old: &str, new: &str) -> Self {
        let from = settings(old, 1);
        let member = |name: char| Member {
            old_name: old.contains(name).then(|| name.into()),
            new_name: new.contains(name).then(|| name.into()),
            is_embedded: false,
            stored: Stored {
                marker: old.contains(name).then(|| Marker {
                    agreement: from.agreement.folded(),
                    node: name.into(),
                    run_id: name.into(),
                    ready_at_ms: 0,
                    durable: false,
                    is_new: false,
                }),
                before: None,
                takeover: None,
                memory: name.into(),
                now_us: 1000 * NOW_MS,
                high_water_us: 0,
            },
        };
        let names = ('a'..='f').filter(|name| old.contains(*name) || new.contains(*name));
        let mut members: Vec<_> = names.map(member).collect();
        members.sort_by_key(Member::order);
        let request = Request {
            from: Some(from.layout),
            ..settings(new, 2)
        };
        Self { request, members }
    }

    pub(super) fn without_from(mut self) -> Self {
        self.request.from = None;
        self.members.retain(|member| member.new_name.is_some());
        self.members
            .iter_mut()
            .for_each(|member| member.old_name = None);
        self
    }

    /// Quarantines the new list as a gateway with the new settings does.
    pub(super) fn early_gateway(mut self) -> Self {
        for member in &mut self.members {
            let Some(node) = member.new_name.clone() else {
                continue;
            };
            let stored = &mut member.stored;
            let new = Marker {
                agreement: self.request.agreement.folded(),
                node,
                run_id: stored.memory.clone(),
                ready_at_ms: EARLY_END_MS,
                durable: false,
                is_new: stored.marker.is_none(),
            };
            let old = stored.marker.replace(new.clone());
            stored.takeover = old.map(|old| Takeover { new, old });
        }
        self
    }

    pub(super) fn seal(mut self, count: usize) -> Self {
        for member in self.members.iter_mut().take(count) {
            let seal = member.sealed(self.request.agreement.folded(), STAMP_MS);
            member.stored.before = member.stored.marker.replace(seal);
        }
        self
    }

    pub(super) fn commit(mut self, count: usize) -> Self {
        for member in self.members.iter_mut().take(count) {
            let marker = member.committed(member.seal().unwrap(), self.request.agreement.folded());
            (member.stored.marker, member.stored.before) = (Some(marker), None);
        }
        self
    }

    fn with(mut self, name: &str, change: impl FnOnce(&mut Stored)) -> Self {
        let member = self.members.iter_mut().find(|member| member.name() == name);
        change(&mut member.unwrap().stored);
        self
    }

    fn with_marker(self, name: &str, change: impl FnOnce(&mut Marker)) -> Self {
        self.with(name, |stored| change(stored.marker.as_mut().unwrap()))
    }

    pub(super) fn step(&self) -> Result<Step, Refusal> {
        self.request.assess(&self.members, None)
    }

    fn old_names(&self) -> String {
        match self.step() {
            Ok(Step::Change(plan)) => plan.old_layout.names.concat(),
            other => panic!("{other:?}"),
        }
    }
}

pub(super) fn empty(stored: &mut Stored) {
    (stored.marker, stored.before) = (None, None);
}

fn retire(marker: &mut Marker) {
    marker.node = Role::Retired(&marker.node).to_string();
}

#[test]
fn nodes_that_leave_come_first_and_added_ones_last_also_under_a_seal() {
    let mut servers = Servers::changing("cdf", "abc").seal(5);
    servers.members.reverse();
    // A run with the old settings has other lists.
    for member in &mut servers.members {
        std::mem::swap(&mut member.old_name, &mut member.new_name);
    }
    servers.members.sort_by_key(Member::order);
    assert_eq!(
        servers.members.iter().map(Member::name).collect::<String>(),
        "dfcab"
    );
}

#[test]
fn the_old_list_is_found_without_from_unless_nodes_leave() {
    for seals in 0..=3 {
        assert_eq!(
            Servers::changing("a", "abc")
                .seal(seals)
                .without_from()
                .old_names(),
            "a"
        );
        let shrinking = Servers::changing("abcde", "abc").seal(2 + seals);
        assert_eq!(shrinking.old_names(), "deabc");
        assert_eq!(
            shrinking.without_from().step(),
            Err(Refusal::UnknownSettings)
        );
    }
}

#[test]
fn names_stay_folded_or_unfolded() {
    let folded = Servers::changing("a", "abc");
    let plain = settings("a", 1).agreement;
    let unfolded =
        Servers::changing("a", "abc").with_marker("a", |marker| marker.agreement = plain);
    let new = folded.request.agreement;
    for (servers, expected) in [(folded, new.folded()), (unfolded, new)] {
        assert_matches!(servers.step(), Ok(Step::Change(plan)) if plan.new == expected);
    }
}

#[test]
fn an_old_node_that_does_not_vote_is_refused_and_its_seals_are_taken_back() {
    let faults: [fn(&mut Stored); 4] = [
        empty,
        |stored| stored.memory = "restarted".into(),
        |stored| stored.marker.as_mut().unwrap().ready_at_ms = NOW_MS + 1,
        |stored| retire(stored.marker.as_mut().unwrap()),
    ];
    for fault in faults {
        let servers = Servers::changing("abc", "abcde")
            .without_from()
            .with("c", fault);
        assert_matches!(servers.step(), Err(Refusal::NotVoting { node, .. } | Refusal::Empty { node }) if node == "c");
        assert_matches!(servers.seal(2).step(), Ok(Step::TakeBack(Some(_))));
    }
    let restarted = Servers::changing("abc", "abcde")
        .seal(5)
        .with("b", faults[1]);
    assert_matches!(restarted.step(), Ok(Step::TakeBack(Some(_))));
}

#[test]
fn an_added_node_must_be_unused_or_retired() {
    let other = Servers::changing("b", "b").members[0].stored.marker.clone();
    let added = || Servers::changing("a", "abc").with("b", |stored| stored.marker = other.clone());
    assert_eq!(added().step(), Err(Refusal::InUse { node: "b".into() }));
    assert_eq!(added().with_marker("b", retire).old_names(), "a");
    let unused = added().with_marker("b", |marker| {
        (marker.is_new, marker.ready_at_ms) = (true, NOW_MS + 1)
    });
    assert_eq!(unused.old_names(), "a");
    let awaited = unused.with_marker("b", |marker| marker.agreement.generation = 2);
    assert_eq!(awaited.step(), Err(Refusal::InUse { node: "b".into() }));
}

#[test]
fn only_a_commit_with_the_stamp_of_a_seal_is_finished() {
    let servers = Servers::changing("abc", "def").seal(6).commit(1);
    let agreement = servers.request.agreement.folded();
    assert_eq!(
        servers.step(),
        Ok(Step::Finish {
            agreement,
            stamp_ms: STAMP_MS
        })
    );
    let other_stamp = servers.with_marker("a", |marker| marker.ready_at_ms -= 1);
    assert_matches!(other_stamp.step(), Ok(Step::TakeBack(Some(_))));
    let unseen = Servers::changing("abc", "def")
        .seal(6)
        .commit(3)
        .without_from();
    assert_eq!(unseen.step(), Err(Refusal::UnknownSettings));
}

#[test]
fn a_server_that_replaces_another_is_not_taken_for_an_old_one_that_lost_its_data() {
    let replaced = Servers::changing("abc", "abc")
        .with("b", empty)
        .with("c", empty);
    assert_eq!(
        replaced.seal(3).without_from().step(),
        Err(Refusal::UnknownSettings)
    );
}

#[test]
fn a_majority_with_the_new_settings_settles_it_unless_a_node_is_sealed() {
    let silent = || Some(Refusal::Interrupted);
    let mut done = Servers::changing("abc", "abcde").seal(5).commit(5);
    done.members.truncate(3);
    let configured = Unchanged::Configured {
        quarantine: Duration::ZERO,
    };
    assert_eq!(
        done.request.assess(&done.members, silent()),
        Ok(Step::Nothing(configured))
    );
    let sealed = Servers::changing("abc", "abcde").seal(5).commit(4);
    assert_eq!(
        sealed.request.assess(&sealed.members, silent()),
        Err(Refusal::Interrupted)
    );
    let leftover = sealed.with_marker("e", |marker| marker.ready_at_ms -= 1);
    assert_eq!(leftover.step(), Ok(Step::TakeBack(None)));
}

#[test]
fn a_higher_generation_alone_is_left_to_the_gateways() {
    let only_generation = Ok(Step::Nothing(Unchanged::OnlyGeneration));
    assert_eq!(Servers::changing("abc", "abc").step(), only_generation);
    let restored =
        Servers::changing("abc", "abc").with("a", |member| member.memory = "restarted".into());
    assert_eq!(restored.step(), only_generation);
    assert_eq!(
        restored.without_from().early_gateway().step(),
        only_generation
    );
}

#[test]
fn a_higher_generation_is_refused_on_empty_servers() {
    let one_replaced = Servers::changing("abc", "abc")
        .without_from()
        .with("a", empty);
    assert_eq!(
        one_replaced.step(),
        Err(Refusal::Empty { node: "a".into() })
    );
    let all_replaced = Servers::changing("abc", "def").without_from();
    assert_eq!(all_replaced.step(), Err(Refusal::NoOldNodes));
    assert_eq!(
        all_replaced.early_gateway().step(),
        Err(Refusal::NoOldNodes)
    );
}

#[test]
fn the_first_generation_on_empty_servers_is_a_first_installation_unless_from_is_given() {
    let mut servers = Servers::changing("abc", "def");
    servers.request.agreement.generation = 1;
    assert_matches!(servers.step(), Err(Refusal::Generation { .. }));
    let mut servers = servers.without_from();
    assert_eq!(servers.step(), Ok(Step::Nothing(Unchanged::NoOlderNodes)));
    servers.members.truncate(1);
    assert_eq!(servers.step(), Ok(Step::Nothing(Unchanged::Unreachable)));
}

#[test]
fn a_change_is_still_made_in_the_quarantine_of_an_early_gateway() {
    for (old, new) in [("abc", "abcde"), ("abcde", "abc"), ("abc", "def")] {
        let servers = Servers::changing(old, new).early_gateway();
        assert_matches!(servers.step(), Ok(Step::Change(plan)) if plan.seal_by_ms == Some(EARLY_END_MS));
        assert_eq!(servers.seal(2).old_names().len(), old.len());
    }
}

#[test]
fn the_quarantine_of_an_early_gateway_stays_if_a_node_has_lost_data_or_may_have_voted() {
    let faults: [fn(&mut Stored); 5] = [
        |stored| stored.memory = "restarted".into(),
        |stored| stored.takeover.as_mut().unwrap().old.run_id = "earlier".into(),
        |stored| stored.marker.as_mut().unwrap().ready_at_ms += 1,
        |stored| stored.now_us = 1000 * EARLY_END_MS,
        |stored| stored.high_water_us = 1000 * EARLY_END_MS,
    ];
    for fault in faults {
        let faulty = || {
            Servers::changing("abc", "abcde")
                .early_gateway()
                .with("b", fault)
        };
        let step = faulty().without_from().step();
        assert_matches!(step, Ok(Step::Nothing(_)));
        let step = faulty().seal(5).step();
        assert_matches!(step, Ok(Step::TakeBack(_)));
    }
}

#[test]
fn other_settings_need_a_higher_generation() {
    let mut servers = Servers::changing("abc", "abcde");
    servers.request.agreement.generation = 1;
    assert_eq!(
        servers.step(),
        Err(Refusal::Generation {
            found: 1,
            generation: 1
        })
    );
}

#[test]
fn the_former_settings_take_seals_back_after_a_minute_unless_one_is_committed() {
    let rollback = |mut servers: Servers, after_s: u64| {
        servers.request = settings("abc", 1);
        servers.members.truncate(3);
        servers
            .members
            .iter_mut()
            .for_each(|member| member.stored.now_us += after_s * 1_000_000);
        servers.step()
    };
    let sealed = || Servers::changing("abc", "abcde").seal(5);
    assert_matches!(rollback(sealed(), 0), Err(Refusal::MayBeRunning { .. }));
    assert_eq!(rollback(sealed(), 60), Ok(Step::TakeBack(None)));
    assert_matches!(
        rollback(sealed().commit(1), 60),
        Err(Refusal::OtherChange { .. })
    );
    let mut third = sealed();
    third.request.agreement.generation = 3;
    assert_matches!(third.step(), Err(Refusal::OtherChange { .. }));
}

#[test]
fn markers_outrank_the_file_of_an_embedded_node() {
    let recent = EmbeddedUse::Idle {
        time: Duration::ZERO,
        max_ttl: Duration::from_secs(300),
    };
    let servers = |old| Servers::changing(old, "abcde").without_from();
    for (servers, expected) in [
        (servers("abc"), Location::Redis),
        (servers("abc").early_gateway(), Location::Redis),
        (servers(""), Location::Embedded),
    ] {
        for used in [recent, EmbeddedUse::Moved] {
            assert_eq!(servers.request.locate(used, &servers.members), expected);
        }
    }
}
