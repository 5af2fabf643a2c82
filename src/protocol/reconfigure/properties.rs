//! Properties of `assess` and of the choice of the source, on generated clusters.

use std::assert_matches;

use proptest::prelude::*;
use proptest::sample::{select, subsequence};
use proptest::test_runner::{RngAlgorithm, TestRng, TestRunner};

use super::tests::{Servers, empty};
use super::*;

const RECENT: EmbeddedUse = idle_for(60);
const OLD: EmbeddedUse = idle_for(3600);

const fn idle_for(seconds: u64) -> EmbeddedUse {
    EmbeddedUse::Idle {
        time: Duration::from_secs(seconds),
        max_ttl: Duration::from_secs(300),
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Mishap {
    None,
    Emptied,
    Restarted,
    Silent,
}

#[derive(Clone, Debug)]
struct Case {
    /// Empty if the locks are on the embedded node.
    old: String,
    new: String,
    has_from: bool,
    /// The file in `data_dir`, if the locks are on Redis.
    leftover: Option<EmbeddedUse>,
    has_early_gateway: bool,
    seals: usize,
    commits: usize,
    mishaps: Vec<Mishap>,
}

fn cases() -> impl Strategy<Value = Case> {
    let list =
        |least| subsequence(Vec::from_iter('a'..='f'), least..=4).prop_map(String::from_iter);
    let leftover = select(vec![
        None,
        Some(RECENT),
        Some(OLD),
        Some(EmbeddedUse::Superseded),
    ]);
    let mishap = select(&[Mishap::Emptied, Mishap::Restarted, Mishap::Silent]);
    let mishaps = prop::collection::vec(prop_oneof![9 => Just(Mishap::None), 1 => mishap], 7);
    let progress = prop_oneof![Just((0, 0)), (0..7_usize, Just(0)), (Just(7), 0..8_usize)];
    let options = (any::<bool>(), leftover, any::<bool>());
    (list(0), list(1), options, progress, mishaps).prop_map(
        |(old, new, (has_from, leftover, has_early_gateway), (seals, commits), mishaps)| Case {
            old,
            new,
            has_from,
            leftover,
            has_early_gateway,
            seals,
            commits,
            mishaps,
        },
    )
}

fn embedded_node() -> Member {
    Member {
        new_name: None,
        is_embedded: true,
        ..Servers::changing("a", "a").members.remove(0)
    }
}

/// Assesses a case as the command does. Returns the members that it has read, and the result.
fn assess(case: &Case) -> (Vec<Member>, Result<Step, Refusal>) {
    let mut servers = Servers::changing(&case.old, &case.new);
    if case.old.is_empty() {
        servers.members.insert(0, embedded_node());
    }
    if case.has_early_gateway {
        servers = servers.early_gateway();
    }
    servers = servers.seal(case.seals).commit(case.commits);
    let embedded = if case.old.is_empty() {
        Some((servers.members.remove(0), RECENT))
    } else {
        case.leftover.map(|used| (embedded_node(), used))
    };
    if !case.has_from {
        servers = servers.without_from();
    }
    let Servers {
        request,
        mut members,
    } = servers;
    let (mut mishaps, mut silent) = (case.mishaps.iter(), None);
    members.retain_mut(|member| {
        match mishaps.next().unwrap() {
            Mishap::None => {}
            Mishap::Emptied => empty(&mut member.stored),
            Mishap::Restarted => member.stored.memory = "restarted".into(),
            Mishap::Silent => silent = Some(Refusal::Interrupted),
        }
        silent.is_none()
    });
    if let Some((member, used)) = embedded
        && request.locate(used, &members) == Location::Embedded
    {
        members.insert(0, member);
    }
    let step = request.assess(&members, silent);
    (members, step)
}

fn check(property: impl Fn(&Case, &[Member], Result<Step, Refusal>)) {
    let config = ProptestConfig {
        cases: 3000,
        failure_persistence: None,
        ..ProptestConfig::default()
    };
    let seeded = TestRng::deterministic_rng(RngAlgorithm::ChaCha);
    let result = TestRunner::new_with_rng(config, seeded).run(&cases(), |case| {
        let (members, step) = assess(&case);
        property(&case, &members, step);
        Ok(())
    });
    result.unwrap();
}

#[test]
fn nothing_to_do_means_that_the_nodes_have_the_new_settings_or_only_a_lower_generation() {
    check(|case, members, step| match step {
        Ok(Step::Nothing(Unchanged::Configured { quarantine })) => {
            let has_committed = |member: &&Member| {
                let marker = member.stored.marker.as_ref();
                marker.is_some_and(|marker| marker.is_voter() && marker.agreement.generation == 2)
            };
            let is_majority = 2 * members.iter().filter(has_committed).count() > case.new.len();
            assert!(
                is_majority
                    || members
                        .iter()
                        .all(|member| member.older_marker(2).is_none())
            );
            assert_eq!(quarantine.is_zero(), is_majority && case.commits > 0);
        }
        Ok(Step::Nothing(unchanged)) => {
            assert_eq!(
                (unchanged, &case.old),
                (Unchanged::OnlyGeneration, &case.new)
            );
        }
        _ => {}
    });
}

#[test]
fn a_change_reads_exactly_the_old_nodes_and_each_has_all_its_data() {
    check(|case, members, step| {
        let Ok(Step::Change(plan)) = step else { return };
        let read = members
            .iter()
            .zip(&plan.is_old)
            .filter(|(_, is_old)| **is_old);
        assert!(read.clone().all(|(member, _)| member.stored.is_intact()));
        if members[0].is_embedded {
            // Only a recent file can be mistaken for the source, and only if no marker says more.
            let is_mistaken = case.leftover == Some(RECENT);
            assert!(case.old.is_empty() || is_mistaken);
            assert!(
                members[1..]
                    .iter()
                    .all(|member| member.older_marker(2).is_none())
            );
        } else {
            let mut names: Vec<_> = read.map(|(member, _)| member.name()).collect();
            names.sort_unstable();
            assert_eq!(names.concat(), case.old);
        }
    });
}

#[test]
fn without_a_mishap_a_run_with_from_makes_or_finishes_the_change() {
    check(|case, members, step| {
        let is_healthy = case.mishaps.iter().all(|mishap| *mishap == Mishap::None);
        if !is_healthy || !case.has_from || case.old == case.new {
            return;
        }
        match case.commits {
            0 => assert_matches!(step, Ok(Step::Change(_))),
            some if some < members.len() => {
                assert_matches!(step, Ok(Step::Finish { .. }))
            }
            _ => assert_matches!(step, Ok(Step::Nothing(_))),
        }
    });
}
