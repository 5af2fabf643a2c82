//! Sizes a page of a listing, by the number of its locks and by its bytes.

use crate::protocol::{Holder, LockKey, LockStatus, OwnerLabel};

/// The limit on the estimated size of a page. Even if JSON escapes every character, the page stays
/// below the 2 MiB that clients may take as their limit.
const MAX_PAGE_BYTES: usize = 1024 * 1024;
/// The size of a lock, a holder or a waiter in JSON, without its key and labels.
const ENTRY_BYTES: usize = 160;

/// Held locks, and their estimated size in JSON.
#[derive(Default)]
pub(super) struct HeldLocks {
    pub locks: Vec<(LockKey, LockStatus)>,
    pub bytes: usize,
}

impl HeldLocks {
    /// Adds a lock that has so many `waiters` in this gateway.
    pub(super) fn push(&mut self, key: LockKey, status: LockStatus, waiters: usize) {
        let of_holder = |holder: &Holder| ENTRY_BYTES + holder.labels.bytes();
        let holders: usize = status.holders().map(of_holder).sum();
        let waiters = waiters * (ENTRY_BYTES + OwnerLabel::MAX_BYTES);
        self.bytes += ENTRY_BYTES + key.as_str().len() + holders + waiters;
        self.locks.push((key, status));
    }

    pub(super) fn append(&mut self, more: Self) {
        self.locks.extend(more.locks);
        self.bytes += more.bytes;
    }
}

/// The page that a request is filling.
pub(super) struct OpenPage {
    pub held: HeldLocks,
    /// The number of locks that the request has asked for.
    pub limit: usize,
    pub is_first: bool,
}

impl OpenPage {
    pub(super) fn is_empty(&self) -> bool {
        self.held.locks.is_empty()
    }

    /// Returns how large the locks may be that a scan for `wanted` keys adds.
    pub(super) fn bytes_left(&self, wanted: usize) -> usize {
        // No scan is smaller than this one, so its locks are listed whatever their size.
        if wanted <= 1 && self.is_empty() {
            return usize::MAX;
        }
        MAX_PAGE_BYTES - self.held.bytes
    }

    /// Returns whether the page is over half full, and these locks would exceed its limit.
    pub(super) fn ends_before(&self, more: &HeldLocks) -> bool {
        let count = self.held.locks.len();
        self.limit / 2 < count && self.limit < count + more.locks.len()
    }

    /// Returns whether the locks of another scan are likely to fit. After one whole node, the
    /// others add few.
    pub(super) fn has_room(&self, has_scanned_a_node: bool) -> bool {
        let count = self.held.locks.len();
        let is_nearly_done = self.is_first && has_scanned_a_node;
        (count <= self.limit / 2 || (is_nearly_done && count < self.limit))
            && self.held.bytes <= MAX_PAGE_BYTES / 2
    }
}
