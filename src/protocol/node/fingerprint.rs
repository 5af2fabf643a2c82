//! The fingerprint of a server's data. If it changes, the server may have lost locks.

use std::borrow::Cow;
use std::fmt::{self, Write};

/// Stored in a marker as `RUN_ID[+EVICTIONS][-FORMER_MASTER]`. `handshake.lua` builds the same string.
#[derive(Debug)]
pub(crate) struct Fingerprint<'a>(Cow<'a, str>);

/// The number of digits that are kept of the former master's replication id.
const MASTER_DIGITS: usize = 16;

impl<'a> Fingerprint<'a> {
    pub(crate) fn new(run_id: &str, evictions: u64, former_master: Option<&str>) -> Self {
        let mut text = run_id.to_owned();
        if evictions > 0 {
            let _ = write!(text, "+{evictions}");
        }
        if let Some(id) = former_master {
            let _ = write!(text, "-{}", id.get(..MASTER_DIGITS).unwrap_or(id));
        }
        Self(text.into())
    }

    pub(crate) fn from_stored(text: &'a str) -> Self {
        Self(text.into())
    }

    /// Returns the part that identifies the server process.
    pub(super) fn run_id(&self) -> &str {
        self.0.split(['+', '-']).next().unwrap_or_default()
    }

    /// Returns whether the server has not restarted between the two fingerprints.
    pub(crate) fn is_same_process(&self, other: &Self) -> bool {
        self.run_id() == other.run_id()
    }

    /// Returns whether the server has lost nothing up to `later`. A former master may disappear:
    /// the server forgets it an hour after its last replica has left, without losing data.
    pub(crate) fn has_same_data(&self, later: &Self) -> bool {
        self.0 == later.0
            || self
                .0
                .split_once('-')
                .is_some_and(|(rest, _)| rest == later.0)
    }
}

impl fmt::Display for Fingerprint<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl super::Marker {
    /// Returns whether a gateway has written this marker since the server started. `current` is the
    /// server's run id or fingerprint.
    pub(crate) fn is_of_run(&self, current: &str) -> bool {
        Fingerprint::from_stored(&self.run_id).is_same_process(&Fingerprint::from_stored(current))
    }

    /// Returns whether the server with the fingerprint `current` has lost nothing since this marker.
    pub(crate) fn has_same_data(&self, current: &str) -> bool {
        Fingerprint::from_stored(&self.run_id).has_same_data(&Fingerprint::from_stored(current))
    }
}
