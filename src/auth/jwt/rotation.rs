//! Decides whether a token that no key verifies is invalid, or may be signed with a new key.
//!
//! An issuer may use a new key at any moment, with a new key id, the same one, or none. So a token
//! is refused for good only by keys that were fetched after the gateway first saw it. The gateway
//! remembers tokens and not key ids, because anyone can send the next key id before it is in use.
//! The exception is a key id that the issuer has published before, while fetches are rate-limited.
//! Such a token is nearly always forged or signed with a retired key, and is refused at once.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;

use crate::auth::TokenDigest;
use crate::util::expiring_map::ExpiringMap;

/// A token that is forgotten only has to wait for another fetch.
const MAX_TOKENS: usize = 10_000;
const MAX_KEY_IDS: usize = 1000;
const RETENTION: Duration = Duration::from_secs(3600);

/// The fetches of an issuer's keys, numbered from 1, and the tokens that wait for one.
pub(crate) struct Rotation {
    begun: AtomicU64,
    succeeded: AtomicU64,
    /// Whether a fetch is running or may begin at once.
    pub may_fetch: watch::Sender<bool>,
    /// For the digest of each token, the last fetch that had begun when it was first seen.
    seen: Mutex<ExpiringMap<[u8; 32], u64>>,
    /// The digests of the key ids in the present and in earlier sets.
    published: Mutex<ExpiringMap<[u8; 32], ()>>,
}

/// The last fetch that had begun at some moment, and the last that had succeeded.
#[derive(Clone, Copy)]
pub(crate) struct Fetches {
    begun: u64,
    succeeded: u64,
}

impl Default for Rotation {
    fn default() -> Self {
        Self {
            begun: AtomicU64::new(0),
            succeeded: AtomicU64::new(0),
            may_fetch: watch::Sender::new(false),
            seen: Mutex::new(ExpiringMap::new(MAX_TOKENS, RETENTION)),
            published: Mutex::new(ExpiringMap::new(MAX_KEY_IDS, Duration::MAX)),
        }
    }
}

impl Rotation {
    /// Returns the number of a fetch that is about to begin.
    pub(crate) fn begin_fetch(&self) -> u64 {
        self.begun.fetch_add(1, Ordering::SeqCst) + 1
    }

    /// Records that the keys of this fetch are in use.
    pub(crate) fn record_fetch(&self, number: u64) {
        self.succeeded.fetch_max(number, Ordering::SeqCst);
    }

    pub(crate) fn note_ids<'a>(&self, ids: impl Iterator<Item = &'a str>) {
        let mut published = self.published.lock();
        for id in ids {
            published.insert(TokenDigest::of(id).bytes(), ());
        }
    }

    pub(crate) fn was_published(&self, id: &str) -> bool {
        self.published
            .lock()
            .get(&TokenDigest::of(id).bytes())
            .is_some()
    }

    pub(crate) fn fetches(&self) -> Fetches {
        Fetches {
            begun: self.begun.load(Ordering::SeqCst),
            succeeded: self.succeeded.load(Ordering::SeqCst),
        }
    }

    /// Returns whether the issuer may have a new key for a token that no key has verified. `before`
    /// must be read before the verification, because a fetch can end during it.
    pub(crate) fn may_have_new_key(&self, token: &str, before: Fetches) -> bool {
        let digest = TokenDigest::of(token).bytes();
        let mut seen = self.seen.lock();
        let first_seen = seen.get(&digest).copied().unwrap_or(before.begun);
        seen.insert(digest, first_seen);
        before.succeeded <= first_seen
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_fetch_that_began_later_and_succeeded_refuses_a_token() {
        let rotation = Rotation::default();
        let is_pending = |token: &str| rotation.may_have_new_key(token, rotation.fetches());
        let earlier = rotation.begin_fetch();
        assert!(is_pending("token"));
        rotation.record_fetch(earlier);
        assert!(is_pending("token"));
        let _failed = rotation.begin_fetch();
        assert!(is_pending("token"));
        rotation.record_fetch(rotation.begin_fetch());
        assert!(!is_pending("token"));
        assert!(is_pending("another token"));
    }
}
