//! How a lease has ended. Responses, streams, the history, the audit log and the metrics all use
//! this rule.
//!
//! The nodes keep no account of it: the lease is simply gone. So an observer concludes it from the
//! reports of gateways, and from the deadline that it saw last.

use std::time::Duration;

/// How a lease has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaseEnd {
    Released,
    Expired,
    Forced,
}

/// A lease that was still held this shortly before its deadline counts as having reached it.
pub(crate) const LAST_MOMENT: Duration = Duration::from_millis(750);

/// What an observer knows about one lease that no longer holds one lock.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Evidence {
    /// What a gateway has reported about this lease.
    pub reported: Option<LeaseEnd>,
    /// The time that the lease had left when the observer last saw it.
    pub left: Duration,
    /// The time from then until the observer found it gone.
    pub gone_after: Duration,
    /// Whether the observer is told of each release: it watches the lock, or is the only gateway.
    pub is_notified: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Known(LeaseEnd),
    /// It was released, by its holder or by force.
    Early,
    Unknown,
}

impl Evidence {
    pub(crate) fn judge(self) -> Verdict {
        if let Some(end) = self.reported {
            return Verdict::Known(end);
        }
        if self.gone_after < self.left {
            return Verdict::Early;
        }
        if self.is_notified || self.left <= LAST_MOMENT {
            return Verdict::Known(LeaseEnd::Expired);
        }
        Verdict::Unknown
    }
}

impl Verdict {
    pub(crate) fn known(self) -> Option<LeaseEnd> {
        match self {
            Self::Known(end) => Some(end),
            Self::Early | Self::Unknown => None,
        }
    }
}

impl LeaseEnd {
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Released => "released",
            Self::Expired => "expired",
            Self::Forced => "forced",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::LeaseEnd::{Expired, Forced, Released};
    use super::Verdict::{Early, Known, Unknown};
    use super::*;

    #[test]
    fn a_report_decides_and_otherwise_the_deadline() {
        for (reported, left_ms, gone_after_ms, is_notified, verdict) in [
            (Some(Released), 100, 200, true, Known(Released)),
            (Some(Forced), 5000, 200, false, Known(Forced)),
            (None, 100, 99, true, Early),
            (None, 750, 750, false, Known(Expired)),
            (None, 751, 9000, false, Unknown),
            (None, 5000, 9000, true, Known(Expired)),
        ] {
            let [left, gone_after] = [left_ms, gone_after_ms].map(Duration::from_millis);
            let evidence = Evidence {
                reported,
                left,
                gone_after,
                is_notified,
            };
            assert_eq!(evidence.judge(), verdict, "{evidence:?}");
        }
    }
}
