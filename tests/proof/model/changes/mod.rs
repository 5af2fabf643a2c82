//! Models of a cluster that changes: a new generation, added servers, an address that moves,
//! `redlockd reconfigure`, and a node that has missed a release.
//!
//! All have one exclusive lock, exact clocks and atomic operations, because the main model covers
//! lost messages and clocks. They have no ballots, so they do not check the order of tokens. Time
//! passes in ticks, and a record or a quarantine is the number of ticks that it has left.

mod added_servers;
mod addresses;
mod generations;
pub mod reconfigure;
mod stale_copies;

use std::fmt::Debug;
use std::hash::Hash;

use stateright::{Checker, Model};

/// Explores all states, and returns the properties that fail, or whose example was found.
fn failures<M>(name: &str, model: M) -> Vec<&'static str>
where
    M: Model + Send + Sync + 'static,
    M::State: Clone + Debug + Hash + PartialEq + Send + Sync,
    M::Action: Clone + Debug + PartialEq + Send + Sync,
{
    let checker = model.checker().spawn_bfs().join();
    let mut failures: Vec<_> = checker.discoveries().into_keys().collect();
    failures.sort_unstable();
    let states = checker.unique_state_count();
    println!("model of changes: {name}: {states} states, broken: {failures:?}");
    failures
}

/// Returns the indices of the nodes in a bit set.
fn members(set: u8) -> impl Iterator<Item = usize> + Clone {
    (0..8).filter(move |node| set & (1 << node) != 0)
}

/// Returns the smallest majorities of a list of nodes.
fn majorities(list: u8) -> impl Iterator<Item = u8> {
    let size = list.count_ones() / 2 + 1;
    (0..=list).filter(move |set| set & !list == 0 && set.count_ones() == size)
}
