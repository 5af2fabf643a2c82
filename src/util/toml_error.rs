//! Explains errors in TOML files without quoting the file, which may contain secrets.

use toml::de::{DeTable, Error};

/// Returns the number of the line of `text` in which `error` is.
pub(crate) fn line(text: &str, error: &Error) -> usize {
    split(text, error).0.split('\n').count()
}

/// Returns the position and the cause of a syntax error in `text`, or `None` if it is valid TOML.
pub(crate) fn syntax(text: &str) -> Option<String> {
    // Unlike the messages of serde, those of the parser contain no values.
    let error = DeTable::parse(text).err()?;
    let (before, wrong) = split(text, &error);
    let column = before.chars().rev().take_while(|c| *c != '\n').count() + 1;
    // Text from a web page or a chat often has a character that is invisible or looks like TOML's.
    let lookalike = wrong.chars().find(|c| is_lookalike(*c)).map(u32::from);
    let has = lookalike.map_or_else(String::new, |code| format!(" has U+{code:04X}"));
    let line = line(text, &error);
    let is_unquoted = text.lines().nth(line - 1).is_some_and(has_unquoted_string);
    // The parser takes 127.0.0.1:8080 or 1.5s for a broken number.
    let cause = if is_unquoted && lookalike.is_none() {
        r#"strings need quotes, as in "5m", and true and false are lower case"#
    } else {
        error.message()
    };
    Some(format!(
        "line {line} is not valid TOML: {cause} (column {column}{has})"
    ))
}

/// Returns whether this is a Unicode space, a typographic quote or an invisible character.
fn is_lookalike(character: char) -> bool {
    matches!(
        character,
        '\u{a0}' | '\u{ab}' | '\u{ad}' | '\u{bb}' | '\u{2000}'
            ..='\u{206f}' | '\u{3000}' | '\u{feff}'
    )
}

fn has_unquoted_string(line: &str) -> bool {
    line.split_once('=').is_some_and(|(key, value)| {
        let is_key = key.trim().chars().all(|c| c.is_alphanumeric() || c == '_');
        let is_bare = value.trim().starts_with(|c: char| !"\"'[{#".contains(c));
        is_key && is_bare && DeTable::parse(&format!("key = {value}")).is_err()
    })
}

/// Returns the text before an error, and the part that is wrong.
fn split<'a>(text: &'a str, error: &Error) -> (&'a str, &'a str) {
    let span = error.span().unwrap_or_default();
    let start = text.floor_char_boundary(span.start);
    // The span of a missing quote is empty.
    let end = text.ceil_char_boundary(span.end.max(start + 1));
    (&text[..start], &text[start..end])
}
