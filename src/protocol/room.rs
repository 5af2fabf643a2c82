//! What a wait queue knows about the free room of a semaphore or a shared lock. It only decides
//! which requests try: the nodes decide each grant.

/// The room of one lock, as the attempts and reads of its queue have shown it.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Room {
    /// For how many of the first requests there are free slots that no peer needs.
    spare_slots: usize,
    /// Whether the first request has counted those since the last release.
    is_counted: bool,
    /// Whether the lock has had too many readers, so that even readers conflict with each other.
    is_crowded: bool,
}

impl Room {
    pub(crate) fn has_spare_slot(&self) -> bool {
        self.spare_slots > 0
    }

    pub(crate) fn is_counted(&self) -> bool {
        self.is_counted
    }

    pub(crate) fn is_crowded(&self) -> bool {
        self.is_crowded
    }

    /// Records the result of a read. It `is_current` unless a release has overtaken it.
    pub(crate) fn count(&mut self, spare_slots: usize, is_current: bool) {
        self.spare_slots = spare_slots;
        self.is_counted |= is_current;
    }

    /// Records that a holder may have left.
    pub(crate) fn release(&mut self) {
        self.is_counted = false;
    }

    /// Records that the nodes have refused a request because of a holder.
    pub(crate) fn refuse(&mut self) {
        self.spare_slots = 0;
    }

    pub(crate) fn crowd(&mut self) {
        self.is_crowded = true;
    }

    /// Records that the request at this `index` has left the queue, and taken its slot with it.
    pub(crate) fn leave(&mut self, index: usize) {
        self.spare_slots -= usize::from(index < self.spare_slots);
        self.is_counted &= index > 0;
    }
}
