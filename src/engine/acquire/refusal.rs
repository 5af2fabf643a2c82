//! A failed try, and the backoff that lets one of several simultaneous callers win.

use std::time::Duration;

use crate::protocol::delays::{
    LAST_TRY, LONGEST_BACKOFF, LONGEST_BACKOFF_UNIT, SHORTEST_BACKOFF_UNIT,
};
use crate::protocol::{AcquireError, AcquireTally};

/// For how many units of its backoff a request that does not wait retries.
const UNITS: u32 = 50;
/// The number of retries for a slot that is more likely held than contested.
const DOUBTFUL_RETRIES: u32 = 2;

pub(crate) struct Refusal {
    pub error: AcquireError,
    /// Whether the lock may be free, because competing tries may all have failed.
    pub is_contested: bool,
    /// Whether a slot is taken on a minority only. A vote names one holder of a semaphore, so that
    /// slot may have a hidden rival, or an old lease that a node lacks.
    may_have_free_slot: bool,
    /// Whether only a minority has a holder, whose release may be late on those nodes.
    pub is_held_on_minority: bool,
    /// Whether some nodes keep a record of this lease, which may block all other callers.
    pub has_own_record: bool,
}

impl Refusal {
    pub(super) fn new(error: AcquireError, tally: &AcquireTally) -> Self {
        let is_contested = match error {
            AcquireError::Tie => true,
            AcquireError::Held(_) | AcquireError::SlotHeld { .. } => tally.is_split(),
            // The callers that have overtaken this one may have taken other slots.
            AcquireError::Undecided => tally.mode().is_slot(),
            _ => false,
        };
        Self {
            error,
            is_contested,
            may_have_free_slot: tally.may_have_free_slot(),
            is_held_on_minority: tally.is_held_on_minority(),
            has_own_record: tally.has_own_record(),
        }
    }

    /// Returns the pause before the next try of a request that does not wait, or `None` if this
    /// refusal is final. The last of its `tries` has `lasted` so long. `jitter` is from 0 to 1.
    pub(super) fn pause(
        &self,
        tries: u32,
        lasted: Duration,
        elapsed: Duration,
        jitter: f64,
    ) -> Option<Duration> {
        let unit = lasted.clamp(SHORTEST_BACKOFF_UNIT, LONGEST_BACKOFF_UNIT);
        let pause = (3 * tries * unit).min(LONGEST_BACKOFF).mul_f64(jitter);
        let may_be_free = self.is_contested || self.may_have_free_slot && tries <= DOUBTFUL_RETRIES;
        (may_be_free && elapsed + pause <= LAST_TRY.min(UNITS * unit)).then_some(pause)
    }
}

impl From<AcquireError> for Refusal {
    /// Converts an error that no single attempt has decided.
    fn from(error: AcquireError) -> Self {
        Self {
            is_contested: error == AcquireError::Undecided,
            error,
            may_have_free_slot: false,
            is_held_on_minority: false,
            has_own_record: false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_backoff_grows_with_each_try_up_to_a_limit() {
        let (refusal, ms) = (
            Refusal::from(AcquireError::Undecided),
            Duration::from_millis,
        );
        let pauses = [1, 2, 3, 4].map(|tries| refusal.pause(tries, ms(40), ms(0), 1.0));
        assert_eq!(pauses, [120, 240, 300, 300].map(|pause| Some(ms(pause))));
    }
}
