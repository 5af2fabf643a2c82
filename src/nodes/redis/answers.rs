//! The one-letter reply codes of the voting script. The script uses the same names.

macro_rules! answers {
    ($($name:ident = $letter:literal,)*) => {
        $(pub(crate) const $name: u8 = $letter;)*
        pub(crate) const ALL: &[(&str, u8)] = &[$((stringify!($name), $name)),*];
    };
}

answers! {
    // The node does not vote.
    OTHER_EPOCH = b'e',
    CLOCK_BACK = b'b',
    QUARANTINED = b'q',
    FAILED = b'f',
    // Acquire.
    ACCEPTED = b'A',
    MINE = b'M',
    BUSY = b'B',
    HELD_BACK = b'R',
    TAKEN = b'T',
    OTHER_LIMIT = b'L',
    CROWDED = b'C',
    NAMESAKE = b'K',
    STALE = b'S',
    AHEAD = b'H',
    // Extend.
    EXTENDED = b'X',
    GONE = b'G',
    // Extend and release.
    HELD_BY_OTHER = b'O',
    // Release, cancel and prepare.
    FREED = b'F',
    NEWER = b'N',
    NOT_HELD = b'n',
    // Inspect, view, prepare and scan.
    FREE = b'0',
    HELD = b'1',
    NOT_SHOWN = b'2',
    PAGE = b'P',
    VIEWS = b'V',
    // Restore, learn and rejoin.
    RESTORED = b'r',
    DONE = b'd',
    REFUSED = b'-',
}
