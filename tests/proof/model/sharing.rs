//! Rows about shared locks.
//!
//! Slots and sets need no rows of their own. A node treats a slot like an exclusive lock, under a
//! fence that other slots raise too. It treats each lock of a set like a single lock, with more
//! reasons to refuse.

use super::configuration::{
    Configuration, Mutant, Request, acquire, extend, release, release_of_token,
};
use super::row::Row;

fn scenario(requests: &[Request]) -> Configuration {
    Configuration::of(requests)
}

fn reader(lease: u8, skew: i16) -> Request {
    acquire(lease, skew).sharing()
}

pub fn rows() -> Vec<Row> {
    let two_and_a_writer = scenario(&[reader(0, 1), reader(1, 0), acquire(2, 2)]);
    let one_of_each = scenario(&[reader(0, 0), acquire(1, 1)]);
    let leaving = scenario(&[
        reader(0, 0),
        reader(1, 1),
        release(1, 1).sharing(),
        acquire(2, 2),
    ]);
    let by_token = scenario(&[reader(0, 0), release_of_token(0).sharing(), acquire(1, 1)]);
    let repeated = scenario(&[reader(0, 0), reader(0, 1), acquire(1, 2)]);
    let repeated_behind = Configuration {
        rounds: 2,
        ..scenario(&[reader(0, 1), reader(0, -1), acquire(1, 1)]).with_window(1, 0, 0)
    };
    let extended = scenario(&[reader(0, 0), extend(0, 2).sharing(), acquire(1, 1)]);
    let reader_first = Configuration {
        until: 2,
        ..scenario(&[reader(0, 2), acquire(1, 0)]).with_ttl(0)
    };
    let writer_first = Configuration {
        until: 2,
        ..scenario(&[acquire(0, 2), reader(1, 0)]).with_ttl(0)
    };
    let crashing = Configuration {
        until: 3,
        crashes: 1,
        ..scenario(&[reader(0, 0), acquire(1, 0)])
            .with_ttl(1)
            .with_window(1, 0, 0)
    };
    vec![
        Row::protocol(
            "two readers and a writer",
            Configuration {
                until: 1,
                aborts: 3,
                ..two_and_a_writer
            },
        )
        .slow(),
        Row::protocol(
            "a reader and a writer abort, lose a reply and try twice",
            Configuration {
                until: 2,
                lost_replies: 1,
                rounds: 2,
                aborts: 2,
                ..one_of_each.clone()
            },
        ),
        Row::protocol(
            "a reader and a writer whose messages come twice",
            Configuration {
                until: 1,
                duplicates: 2,
                ..one_of_each.clone()
            },
        ),
        Row::protocol(
            "a reader leaves, another stays, a writer comes",
            leaving.clone(),
        ),
        Row::protocol(
            "a reader leaves by its token",
            Configuration {
                until: 1,
                duplicates: 1,
                ..by_token
            },
        ),
        Row::protocol(
            "a reader repeats itself while it is cancelled",
            Configuration {
                aborts: 3,
                ..repeated
            },
        ),
        Row::protocol(
            "a reader repeats itself through a gateway whose clock is behind",
            repeated_behind.clone(),
        ),
        Row::protocol(
            "a reader extends its lease while it is cancelled",
            Configuration {
                until: 1,
                aborts: 1,
                ..extended
            },
        ),
        Row::protocol(
            "a writer whose clock is behind comes after a reader",
            reader_first.clone(),
        ),
        Row::protocol(
            "a reader whose clock is behind comes after a writer",
            writer_first.clone(),
        ),
        Row::protocol("a node forgets a reader", crashing),
        Row::breaks_exclusion(
            "a writer ignores readers",
            one_of_each.broken(Mutant::WriterIgnoresReaders),
        ),
        Row::breaks_exclusion(
            "a reader ignores a writer",
            scenario(&[acquire(0, 0), reader(1, 1)]).broken(Mutant::ReaderIgnoresWriter),
        ),
        Row::breaks_exclusion(
            "readers have one record",
            leaving.broken(Mutant::ReadersAreOneRecord),
        ),
        Row::breaks_order(
            "a repeated request lowers the token of a reader",
            repeated_behind.broken(Mutant::RepeatLowersToken),
        ),
        Row::breaks_order(
            "a reader raises no fence",
            reader_first.broken(Mutant::ReaderRaisesNoFence),
        ),
        Row::breaks_order(
            "a reader ignores the fence",
            writer_first.broken(Mutant::ReaderIgnoresFence),
        ),
    ]
}
