//! Durations as users write them, in requests, settings and options alike: `500ms`, `30s`, `1.5s`,
//! `1m30s`, `2h`.

use std::time::Duration;

const NANOS_PER_MILLI: u128 = 1_000_000;

/// The error for a string that is not a duration. The caller adds the name of the option and the
/// string to the message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("write numbers with units, such as 500ms, 30s or 1m30s")]
pub(crate) struct NotADuration;

/// Parses one or more numbers with the units `d` (24 hours), `h`, `m`, `s` and `ms`.
///
/// A number may have any number of decimals. The sum is rounded up to a millisecond, because nodes
/// count in milliseconds, and a `min_hold` or `lock_delay` must not shrink.
pub(crate) fn parse(text: &str) -> Result<Duration, NotADuration> {
    if text == "0" {
        return Ok(Duration::ZERO);
    }
    // humantime refuses long fractions, and those of an hour that are not whole seconds.
    let millis = sum_nanos(text)
        .ok_or(NotADuration)?
        .div_ceil(NANOS_PER_MILLI);
    let seconds = u64::try_from(millis / 1000).map_err(|_| NotADuration)?;
    Ok(Duration::from_secs(seconds) + Duration::from_millis((millis % 1000) as u64))
}

/// Adds up one or more numbers with units. Returns `None` for any other string, and on overflow.
fn sum_nanos(mut text: &str) -> Option<u128> {
    let is_in_number = |c: char| c.is_ascii_digit() || c == '.';
    let mut sum: u128 = 0;
    loop {
        let (number, rest) = text.split_at(text.find(|c| !is_in_number(c))?);
        let (unit, rest) = rest.split_at(rest.find(is_in_number).unwrap_or(rest.len()));
        let unit_ms = match unit {
            "d" => 86_400_000,
            "h" => 3_600_000,
            "m" => 60_000,
            "s" => 1000,
            "ms" => 1,
            _ => return None,
        };
        sum = sum.checked_add(multiply(number, unit_ms * NANOS_PER_MILLI)?)?;
        if rest.is_empty() {
            return Some(sum);
        }
        text = rest;
    }
}

/// Multiplies a decimal number, such as `1.5`, by `factor`, and rounds up.
fn multiply(number: &str, factor: u128) -> Option<u128> {
    let (whole, decimals) = number.split_once('.').unwrap_or((number, "0"));
    if decimals.is_empty() {
        return None;
    }
    // Long multiplication from the last decimal on, which is exact for any number of them.
    let mut fraction = 0;
    for decimal in decimals.chars().rev() {
        fraction = (u128::from(decimal.to_digit(10)?) * factor + fraction).div_ceil(10);
    }
    let whole: u128 = whole.parse().ok()?;
    whole.checked_mul(factor)?.checked_add(fraction)
}

/// Formats a duration the way [`parse`] reads it.
pub(crate) fn format(duration: Duration) -> String {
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
    }

    #[test]
    fn any_number_of_decimals_is_rounded_up_to_a_millisecond() {
        let zeros = "0".repeat(100);
        for (text, millis) in [
            ("9.9989s", 9999),
            ("1m59.999999958s", 120_000),
            ("3.3000000000000003s", 3301),
            ("0.1ms", 1),
            ("0.3333333333333333m", 20_000),
            ("0.001h", 3600),
            ("0.0000001d", 9),
            (&format!("1.{zeros}1s"), 1001),
        ] {
            assert_eq!(parse(text), Ok(Duration::from_millis(millis)), "{text}");
        }
    }

    #[test]
    fn whole_milliseconds_are_not_rounded() {
        let zeros = "0".repeat(100);
        for (text, millis) in [
            ("0", 0),
            ("0.0s", 0),
            ("1.1s", 1100),
            ("0.0005s0.5ms", 1),
            (&format!("1.001{zeros}s"), 1001),
        ] {
            assert_eq!(parse(text), Ok(Duration::from_millis(millis)), "{text}");
        }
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
            "1.5",
            "1.s",
            ".5s",
            "1.2.3s",
            "1m30",
            "99999999999999999999s",
            "18446744073709551615.9999s",
        ] {
            assert_eq!(parse(text), Err(NotADuration), "{text:?}");
        }
    }
}
