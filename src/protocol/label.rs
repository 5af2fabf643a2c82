//! Enums whose values have names in metrics and responses.

/// Declares the values of a label as an enum, so that none can be counted without being listed.
macro_rules! label {
    ($(#[$doc:meta])* $visibility:vis $name:ident { $($value:ident = $text:literal,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        $visibility enum $name {
            $($value,)*
        }

        impl $name {
            pub(crate) const ALL: &[Self] = &[$(Self::$value,)*];

            $visibility fn as_str(self) -> &'static str {
                match self {
                    $(Self::$value => $text,)*
                }
            }
        }
    };
}
pub(crate) use label;

label! {
    /// How a node has responded to a command, or why there is no response.
    pub VoteLabel {
        Accepted = "accepted",
        Mine = "mine",
        Busy = "busy",
        Taken = "taken",
        OtherLimit = "other_limit",
        Crowded = "crowded",
        Stale = "stale",
        Ahead = "ahead",
        Extended = "extended",
        Gone = "gone",
        HeldByOther = "held_by_other",
        Freed = "freed",
        NotHeld = "not_held",
        Newer = "newer",
        Free = "free",
        Held = "held",
        Viewed = "viewed",
        Shown = "shown",
        NotShown = "not_shown",
        Restored = "restored",
        NotRestored = "not_restored",
        Cancelled = "cancelled",
        Learned = "learned",
        NotLearned = "not_learned",
        Rejoined = "rejoined",
        NotRejoined = "not_rejoined",
        Page = "page",
        Quarantined = "quarantined",
        Epoch = "epoch",
        ClockBack = "clock_back",
        Unreachable = "unreachable",
        Refused = "refused",
        Overloaded = "overloaded",
        Silent = "silent",
        Failed = "failed",
        Pending = "pending",
        Up = "up",
        Down = "down",
    }
}

impl VoteLabel {
    /// Returns whether a command can end in this way. The other labels appear only in errors, for a
    /// node that was not asked or not waited for.
    pub(crate) fn is_outcome(self) -> bool {
        !matches!(self, Self::Pending | Self::Up | Self::Down)
    }
}
