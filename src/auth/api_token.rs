//! API tokens, and their digests, which are all that the gateway stores.

use std::fmt;
use std::str::FromStr;

use ring::digest::{SHA256, digest};
use subtle::ConstantTimeEq;

/// A secret with 256 random bits. It has no `Debug` and no `Display`, so it cannot be logged by
/// accident.
pub(crate) struct ApiToken(String);

/// The SHA-256 digest of an API token. A slow password hash is not needed, because 256 random bits
/// cannot be guessed.
#[derive(Clone, Copy)]
pub struct TokenDigest([u8; 32]);

/// The error for a malformed digest. It does not quote the input, which may be the token itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("sha256 must be 64 hexadecimal digits, as redlockd token new prints them")]
pub struct DigestError;

impl ApiToken {
    /// Lets people and secret scanners recognise a token.
    const PREFIX: &str = "rlk_";

    /// Returns whether `text` may contain an API token, and therefore must not appear in a message.
    pub(crate) fn is_part_of(text: &str) -> bool {
        text.contains(Self::PREFIX)
    }

    pub(crate) fn from_random(bits: [u128; 2]) -> Self {
        Self(format!("{}{:032x}{:032x}", Self::PREFIX, bits[0], bits[1]))
    }

    /// Returns the secret, for the client that will use it.
    pub(crate) fn reveal(&self) -> &str {
        &self.0
    }
}

impl TokenDigest {
    pub fn of(token: &str) -> Self {
        let hash = digest(&SHA256, token.as_bytes());
        Self(std::array::from_fn(|at| hash.as_ref()[at]))
    }

    pub(crate) fn bytes(&self) -> [u8; 32] {
        self.0
    }

    /// Compares in constant time.
    pub(crate) fn equals(&self, other: &Self) -> bool {
        self.0.ct_eq(&other.0).into()
    }
}

impl FromStr for TokenDigest {
    type Err = DigestError;

    fn from_str(text: &str) -> Result<Self, DigestError> {
        if text.len() != 64 || !text.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            return Err(DigestError);
        }
        let mut bytes = [0; 32];
        for (index, byte) in bytes.iter_mut().enumerate() {
            let digits = &text[2 * index..2 * index + 2];
            *byte = u8::from_str_radix(digits, 16).map_err(|_| DigestError)?;
        }
        Ok(Self(bytes))
    }
}

/// Formats the digest as hexadecimal digits, as in the tokens file.
impl fmt::Display for TokenDigest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_digest_is_the_sha_256_and_can_be_parsed_again() {
        // From FIPS 180-2, appendix B.1.
        let abc = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad";
        assert_eq!(TokenDigest::of("abc").to_string(), abc);
        let parsed: TokenDigest = abc.parse().unwrap();
        assert!(parsed.equals(&TokenDigest::of("abc")) && !parsed.equals(&TokenDigest::of("abd")));
        let (not_hex, not_ascii) = (abc.replace('b', "g"), "é".repeat(32));
        for bad in ["", "rlk_secret", &abc[1..], &not_hex, &not_ascii] {
            assert!(bad.parse::<TokenDigest>().is_err(), "{bad:?}");
        }
    }

    #[test]
    fn a_token_contains_all_random_bits() {
        let token = ApiToken::from_random([1, 0xab]);
        let expected = format!("rlk_{}1{}ab", "0".repeat(31), "0".repeat(30));
        assert_eq!(token.reveal(), expected);
    }
}
