//! What a node remembers of the handshake that began a new generation on it.

use std::fmt;
use std::str::FromStr;

use super::{Marker, MarkerError};

/// A marker that a handshake has replaced by one of a higher generation. It means nothing unless
/// the node still has the new one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Takeover {
    pub(crate) new: Marker,
    pub(crate) old: Marker,
}

impl Takeover {
    /// Returns the old marker. If the server lost data before the takeover, it is in quarantine.
    pub(crate) fn former(&self) -> Marker {
        let mut marker = self.old.clone();
        if !self.old.has_same_data(&self.new.run_id) {
            marker.ready_at_ms = self.new.ready_at_ms;
        }
        marker
    }

    /// Returns whether `redlockd reconfigure` can end the quarantine of a node with this marker.
    pub(crate) fn is_resumable(&self, marker: &Marker) -> bool {
        let (new, old) = (&self.new, &self.old);
        let has_same_settings = old.agreement.matches_but_for_generation(new.agreement);
        new == marker && old.has_same_data(&new.run_id) && !has_same_settings
    }
}

/// The format in which `handshake.lua` stores it.
impl fmt::Display for Takeover {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}\n{}", self.new, self.old)
    }
}

impl FromStr for Takeover {
    type Err = MarkerError;

    fn from_str(text: &str) -> Result<Self, MarkerError> {
        let (new, old) = text.split_once('\n').ok_or(MarkerError)?;
        Ok(Self {
            new: new.parse()?,
            old: old.parse()?,
        })
    }
}
