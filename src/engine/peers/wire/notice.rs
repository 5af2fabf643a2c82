//! Notices from an operator to the holders of a lock.

use std::fmt;

use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

use crate::protocol::Ballot;

/// The holders that a notice is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Audience {
    /// All holders of the lock, up to the ballot in the notice.
    Lock,
    /// Only the holder with this ballot.
    Holder(Ballot),
}

/// A notice for the holders of a lock whose fencing token is at most `up_to`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Notice {
    /// Whether the lock was released by force. Otherwise the holders are asked to release it.
    pub is_forced: bool,
    pub up_to: Ballot,
    /// The name of the operator, if it is known.
    pub by: String,
    pub reason: String,
}

impl Notice {
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let mut fields = text.split(' ');
        let is_forced = match fields.next()? {
            "forced" => true,
            "asked" => false,
            _ => return None,
        };
        let up_to = Ballot::from_micros(fields.next()?.parse().ok()?);
        let mut text = || {
            let decoded = percent_decode_str(fields.next()?).decode_utf8();
            decoded.ok().map(String::from)
        };
        Some(Self {
            is_forced,
            up_to,
            by: text()?,
            reason: text()?,
        })
    }
}

/// Formats the notice as four space-separated fields, for a message between gateways.
impl fmt::Display for Notice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = if self.is_forced { "forced" } else { "asked" };
        let encode = |text| utf8_percent_encode(text, NON_ALPHANUMERIC);
        let (by, reason) = (encode(&self.by), encode(&self.reason));
        write!(f, "{kind} {} {by} {reason}", self.up_to.micros())
    }
}
