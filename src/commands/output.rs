//! Makes other callers' strings safe to print in the log of a CI job.
//!
//! CI runners execute commands that they find in the output of a step. GitHub Actions executes a
//! line that begins with `::`, and `##[…]` anywhere. Azure Pipelines executes `##vso[…]`, and
//! TeamCity `##teamcity[…]`. Keys, owners, reasons and metadata can contain all of them. They are
//! always escaped, because a command in a container cannot tell that it runs in a CI job.

use std::fmt::Display;
use std::io::{IsTerminal, Write, stderr};

use serde_json::Value;

/// Returns `text` as one line, with CI runner commands and control characters escaped.
pub(crate) fn line(text: impl Display) -> String {
    let mut line = String::new();
    for character in text.to_string().chars() {
        if character.is_control() {
            line.extend(character.escape_debug());
        } else {
            line.push(character);
        }
    }
    // Runners skip white space at the start of a line.
    let start = line.find(|c: char| c.is_ascii_graphic());
    if let Some(start) = start.filter(|start| line[*start..].starts_with("::")) {
        line.insert(start + 1, '\\');
    }
    replace_markers(&line, r"\#")
}

/// Writes a message and a line break to standard error, without escaping it. A failed write is
/// ignored, so that a full disk or a closed pipe does not keep a command from its work.
pub(crate) fn message(text: impl Display) {
    let _ = writeln!(stderr(), "{text}");
}

/// Writes an escaped line to standard error, if that is a terminal. Scripts parse standard output,
/// and cron mails all output.
pub(crate) fn hint(text: impl Display) {
    if stderr().is_terminal() {
        message(line(text));
    }
}

/// Returns JSON that decodes to `value`, with CI runner commands escaped.
pub(crate) fn json(value: &Value) -> String {
    replace_markers(&value.to_string(), r"\u0023")
}

/// Replaces the second `#` of each `##[` and `##word[`.
fn replace_markers(text: &str, replacement: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for (at, character) in text.char_indices() {
        let is_marker = character == '#'
            && text[..at].ends_with('#')
            && text[at + 1..]
                .trim_start_matches(|c: char| c.is_ascii_alphabetic())
                .starts_with('[');
        if is_marker {
            escaped.push_str(replacement);
        } else {
            escaped.push(character);
        }
    }
    escaped
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_to_runners_are_escaped() {
        for (text, escaped) in [
            ("a ##[error]b", r"a #\#[error]b"),
            ("###[a] ##VSO[b]", r"##\#[a] #\#VSO[b]"),
            ("##teamcity[a]", r"#\#teamcity[a]"),
            ("::error::a", r":\:error::a"),
            (" \u{a0}::error::a", " \u{a0}:\\:error::a"),
            ("a\n::error::b\r\x1b[0K", r"a\n::error::b\r\u{1b}[0K"),
        ] {
            assert_eq!(line(text), escaped);
        }
    }

    #[test]
    fn other_strings_stay_as_they_are() {
        for text in ["std::vec", "## a [b]", "#[derive]", r"büro\1 'x' 👩‍💻"] {
            assert_eq!(line(text), text);
        }
    }

    #[test]
    fn escaped_json_decodes_to_the_same_value() {
        let value = serde_json::json!({ "##[a]": [r"\##vso[b]"] });
        let text = json(&value);
        assert!(!text.contains("##"), "{text}");
        assert_eq!(serde_json::from_str::<Value>(&text).unwrap(), value);
    }
}
