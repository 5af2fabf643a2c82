//! The invariants of a node. Builds with debug assertions, such as test builds, check them after
//! each command. [`State::set_fence_for`] also checks that no fence is lowered.
//!
//! It is not an invariant that a fence covers each holder. That can fail if a clock ran ahead for
//! longer than the retention of a fence, and came back before a call or a probe saw it (see
//! "Clocks that jump" in `docs/reference/safety-limits.md`).

use std::collections::BTreeSet;

use super::{Batch, Command, Record, State};

impl State {
    /// Panics if a command has left its lock in a state that violates an invariant.
    pub(super) fn check(&self, batch: &Batch, command: &Command) {
        let Some(key) = command.key() else { return };
        let Some((Record::Shared(shared), _)) = self.record(batch, key) else {
            return;
        };
        let slots = shared.holders.values().map(|holder| holder.slot);
        assert!(
            slots.clone().all(|slot| slot <= shared.limit),
            "{key} has a holder of a slot that does not exist: {shared}"
        );
        let count = shared.holders.len();
        assert!(
            shared.limit == 0 || slots.collect::<BTreeSet<_>>().len() == count,
            "{key} has a slot with two holders: {shared}"
        );
    }
}
