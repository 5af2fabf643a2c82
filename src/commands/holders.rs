//! The table of holders that `redlockd locks` and `redlockd show` print.

use std::time::Duration;

use redlockd_client::{Holder, Status};
use serde::Deserialize;

use super::output;
use crate::util::duration;

/// Returns a table with a row for each holder.
pub(super) fn table<'a>(held: impl Iterator<Item = (&'a str, &'a Status)>) -> String {
    let head = [
        "KEY",
        "HOLDER",
        "TOKEN",
        "HELD FOR",
        "EXPIRES IN",
        "METADATA",
    ];
    let holders = held.flat_map(|(key, status)| {
        let holders = status.holders.iter().enumerate();
        holders.map(move |(index, holder)| (key, holder, Ended::of(status, index)))
    });
    let rows = holders.map(|(key, holder, ended)| {
        let held_for = holder.held_for.filter(|_| ended.is_none());
        let token = holder.fencing_token;
        let cells = [
            key.to_owned(),
            describe_holder(holder) + ended.as_ref().map_or("", Ended::note),
            token.map_or("-".into(), |token| token.to_string()),
            held_for.map_or("-".into(), seconds),
            holder.expires_in.map_or("never".into(), seconds),
            describe_metadata(holder),
        ];
        cells.map(output::line)
    });
    let rows: Vec<_> = std::iter::once(head.map(str::to_owned))
        .chain(rows)
        .collect();
    let width = |column: usize| rows.iter().map(|row| row[column].chars().count()).max();
    let widths: Vec<usize> = (0..head.len()).filter_map(width).collect();
    let line = |row: &[String; 6]| {
        let cells = row.iter().zip(&widths);
        let cells: Vec<_> = cells
            .map(|(cell, width)| format!("{cell:width$}"))
            .collect();
        cells.join("  ").trim_end().to_owned()
    };
    rows.iter().map(line).collect::<Vec<_>>().join("\n")
}

fn describe_holder(holder: &Holder) -> String {
    let owner = holder.owner.as_deref().unwrap_or("-");
    match holder.slot {
        Some(slot) => format!("{owner} (slot {slot})"),
        None if holder.is_shared => format!("{owner} (shared)"),
        None => owner.to_owned(),
    }
}

/// How the lease of a holder has ended, if its lock is only reserved.
#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum Ended {
    Released,
    Expired,
}

impl Ended {
    /// Returns the end of the lease of the holder with this index, or `None` if it is live.
    fn of(status: &Status, index: usize) -> Option<Self> {
        let shared = status.json["holders"].get(index);
        Self::deserialize(&shared.unwrap_or(&status.json["holder"])["ended"]).ok()
    }

    fn note(&self) -> &'static str {
        match self {
            Self::Released => " (released; only reserved)",
            Self::Expired => " (expired, may still be working; only reserved)",
        }
    }
}

fn describe_metadata(holder: &Holder) -> String {
    let metadata = holder.metadata.iter();
    let entries = metadata.map(|(name, value)| format!("{name}={}", value.escape_debug()));
    entries.collect::<Vec<_>>().join(" ")
}

/// Formats a duration in whole seconds.
pub(super) fn seconds(duration: Duration) -> String {
    duration::format(Duration::from_secs(duration.as_secs()))
}
