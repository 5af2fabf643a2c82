//! Ballots and fencing tokens.

use std::fmt;

/// The number by which nodes order rounds: microseconds since 1970, according to the nodes' clocks.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Ballot(u64);

impl Ballot {
    /// 2^53 - 1, the greatest integer that all JSON parsers and Lua represent exactly. Reached in
    /// the year 2255.
    pub const MAX: u64 = (1 << 53) - 1;

    /// Creates a ballot, saturating at [`Ballot::MAX`].
    pub fn from_micros(micros: u64) -> Self {
        Self(micros.min(Self::MAX))
    }

    pub fn micros(self) -> u64 {
        self.0
    }

    pub fn next(self) -> Self {
        Self::from_micros(self.0 + 1)
    }
}

impl fmt::Display for Ballot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The ballot of a grant. A later grant of the same lock has a greater fencing token.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct FencingToken(Ballot);

/// The error for a string that is not a fencing token.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a fencing token; a token is an integer from 1 to {max}", max = Ballot::MAX)]
pub struct FencingTokenError(pub String);

impl FencingToken {
    pub(crate) fn of(grant: Ballot) -> Self {
        Self(grant)
    }

    pub fn parse(text: &str) -> Result<Self, FencingTokenError> {
        match text.parse() {
            Ok(micros @ 1..=Ballot::MAX) if text.bytes().all(|b| b.is_ascii_digit()) => {
                Ok(Self(Ballot(micros)))
            }
            // Truncated, because the input may be long.
            _ => Err(FencingTokenError(text.chars().take(40).collect())),
        }
    }

    /// Parses a rounded number such as `1.79e+15`, and returns the greatest fencing token that it
    /// may stand for. Returns `None` if the string is not a number or is out of range.
    pub(crate) fn rounded(text: &str) -> Option<Self> {
        let value: f64 = text.parse().ok()?;
        let (digits, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
        let decimals = digits
            .split_once('.')
            .map_or(0, |(_, decimals)| decimals.len());
        let unit = 10f64.powi(exponent.parse::<i32>().ok()? - decimals as i32);
        let greatest = (value + unit / 2.0).ceil();
        let is_token = greatest >= 1.0 && greatest <= Ballot::MAX as f64;
        is_token.then_some(Self(Ballot(greatest as u64)))
    }

    pub fn ballot(self) -> Ballot {
        self.0
    }

    pub fn get(self) -> u64 {
        self.0.micros()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_are_integers_that_json_keeps_exact() {
        assert_eq!(
            FencingToken::parse("9007199254740991").map(FencingToken::get),
            Ok(Ballot::MAX)
        );
        for bad in [
            "",
            "0",
            "-1",
            "+1",
            "1.5",
            "9007199254740992",
            "99999999999999999999999",
            "x",
        ] {
            assert_eq!(FencingToken::parse(bad), Err(FencingTokenError(bad.into())));
        }
    }
}
