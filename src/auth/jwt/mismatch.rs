//! Tells the operator why a correctly signed token was refused. The caller is not told, because it
//! must learn nothing about the identities of others.

use std::fmt::{self, Display, Formatter};
use std::time::Duration;

use parking_lot::Mutex;
use serde_json::Value;
use tracing::warn;

use crate::util::expiring_map::ExpiringMap;

/// The log gets at most `MAX_LINES` in each `PERIOD`. They all differ, so that a caller who retries
/// does not hide the others.
const MAX_LINES: usize = 10;
const PERIOD: Duration = Duration::from_secs(10);
/// The maximum length of a value in the log.
const MAX_CHARS: usize = 255;

/// A claim whose value is not the expected one.
pub(crate) struct Mismatch<'a> {
    pub claim: String,
    pub found: Option<&'a Value>,
    pub expected: &'a Value,
}

impl Mismatch<'_> {
    /// Returns the length of the prefix that both values have in common.
    pub(crate) fn similarity(&self) -> usize {
        let found = self.found.and_then(Value::as_str).unwrap_or_default();
        let expected = self.expected.as_str().unwrap_or_default();
        let pairs = found.bytes().zip(expected.bytes());
        pairs.take_while(|(one, other)| one == other).count()
    }
}

impl Display for Mismatch<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let found = self.found.map_or_else(|| "missing".to_owned(), quote);
        let (claim, expected) = (self.claim.escape_debug(), quote(self.expected));
        write!(f, "the claim {claim} is {found} and must be {expected}")
    }
}

/// Escapes and truncates a value for the log.
pub(crate) fn quote(value: &Value) -> String {
    let text = match value {
        Value::String(text) => format!("{text:?}"),
        Value::Array(values) => {
            let values: Vec<_> = values.iter().map(quote).collect();
            format!("[{}]", values.join(", "))
        }
        other => other.to_string().escape_debug().to_string(),
    };
    match text.char_indices().nth(MAX_CHARS) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text,
    }
}

/// The rate-limited log of mismatches. It has its own limit, which unsigned tokens cannot use up.
pub(crate) struct MismatchLog(Mutex<ExpiringMap<String, ()>>);

impl MismatchLog {
    pub(crate) fn new() -> Self {
        Self(Mutex::new(ExpiringMap::new(MAX_LINES, PERIOD)))
    }

    pub(crate) fn write(&self, line: &str) {
        if self.try_pass(line.to_owned()) {
            warn!("{line}");
        }
    }

    fn try_pass(&self, line: String) -> bool {
        let mut recent = self.0.lock();
        let is_due = recent.get(&line).is_none() && recent.keys().count() < MAX_LINES;
        if is_due {
            recent.insert(line, ());
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_log_gets_few_lines_and_no_repetitions() {
        let log = MismatchLog::new();
        assert!(log.try_pass("first".into()) && !log.try_pass("first".into()));
        let written = (0..100_u32).filter(|number| log.try_pass(number.to_string()));
        assert_eq!(written.count(), MAX_LINES - 1);
        tokio::time::advance(PERIOD).await;
        assert!(log.try_pass("first".into()));
    }
}
