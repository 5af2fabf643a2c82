//! Durations as users write them, in requests, settings and options alike: `500ms`, `30s`, `1.5s`,
//! `1m30s`, `2h`.

use std::time::Duration;

/// The error for a string that is not a duration in whole milliseconds. The caller adds the name of
/// the option and the string to the message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("write numbers with units, such as 500ms, 30s or 1m30s")]
pub struct NotADuration;

/// Parses one or more numbers with the units `d` (24 hours), `h`, `m`, `s` and `ms`.
pub fn parse(text: &str) -> Result<Duration, NotADuration> {
    // Allow only our own units, because humantime would accept `1M` as a month.
    let is_known = |byte: u8| byte.is_ascii_digit() || b"dhms.".contains(&byte);
    let duration = Some(text)
        .filter(|text| text.bytes().all(is_known))
        .and_then(|text| humantime::parse_duration(text).ok());
    // Nodes count in milliseconds.
    duration
        .filter(|duration| duration.subsec_nanos().is_multiple_of(1_000_000))
        .ok_or(NotADuration)
}

/// Formats a duration the way [`parse`] reads it.
pub fn format(duration: Duration) -> String {
    let mut left = duration.as_millis();
    let mut text = String::new();
    for (unit, millis) in [("h", 3_600_000), ("m", 60_000), ("s", 1000), ("ms", 1)] {
        if millis <= left {
            text += &format!("{}{unit}", left / millis);
            left %= millis;
        }
    }
    if text.is_empty() { "0s".into() } else { text }
}

/// Formats a duration for a person: rounded up to seconds, and to minutes from an hour on.
pub(crate) fn rounded(duration: Duration) -> String {
    let unit_ms = if duration.as_secs() < 3600 {
        1000
    } else {
        60_000
    };
    let millis = (duration.as_millis() as u64).next_multiple_of(unit_ms);
    format(Duration::from_millis(millis))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_day_has_24_hours() {
        assert_eq!(parse("1d12h"), Ok(Duration::from_secs(36 * 3600)));
    }

    #[test]
    fn a_formatted_duration_can_be_parsed_again() {
        for (text, millis) in [
            ("500ms", 500),
            ("30s", 30_000),
            ("1m30s", 90_000),
            ("2h", 7_200_000),
            ("0s", 0),
            ("1h1ms", 3_600_001),
            ("8760h", 8760 * 3_600_000),
        ] {
            assert_eq!(parse(text), Ok(Duration::from_millis(millis)), "{text}");
            assert_eq!(format(Duration::from_millis(millis)), text);
        }
    }

    #[test]
    fn fractions_are_read_as_other_programs_write_them() {
        assert_eq!(parse("1.5s"), Ok(Duration::from_millis(1500)));
        assert_eq!(parse("1m0.25s"), Ok(Duration::from_millis(60_250)));
        assert_eq!(parse("0.1ms"), Err(NotADuration));
    }

    #[test]
    fn a_string_that_is_not_a_duration_is_refused() {
        for text in [
            "",
            "s",
            "30",
            "-30s",
            "soon",
            "200500us",
            "1M",
            "1 h",
            "99999999999999999999s",
        ] {
            assert_eq!(parse(text), Err(NotADuration), "{text:?}");
        }
    }
}
