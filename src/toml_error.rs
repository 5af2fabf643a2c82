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
    let foreign = wrong
        .chars()
        .find(|c| !c.is_ascii() && !c.is_alphanumeric());
    let foreign = foreign.map_or_else(String::new, |c| format!(" has U+{:04X}", u32::from(c)));
    let (line, cause) = (line(text, &error), error.message());
    Some(format!(
        "line {line} is not valid TOML: {cause} (column {column}{foreign})"
    ))
}

/// Returns the text before an error, and the part that is wrong.
fn split<'a>(text: &'a str, error: &Error) -> (&'a str, &'a str) {
    let span = error.span().unwrap_or_default();
    let start = text.floor_char_boundary(span.start);
    // The span of a missing quote is empty.
    let end = text.ceil_char_boundary(span.end.max(start + 1));
    (&text[..start], &text[start..end])
}
