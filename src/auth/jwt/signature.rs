//! Verifies the signatures of JSON Web Tokens with ring, the cryptography that TLS uses too.

use std::borrow::Cow;

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use jsonwebtoken::crypto::{CryptoProvider, JwtVerifier, KeyUtils};
use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::signature::{Error, Verifier};
use jsonwebtoken::{Algorithm, DecodingKey, DecodingKeyKind, decode_header};
use ring::error::Unspecified;
use ring::signature::{
    ECDSA_P256_SHA256_FIXED, ECDSA_P384_SHA384_FIXED, ED25519, RSA_PKCS1_2048_8192_SHA256,
    RSA_PKCS1_2048_8192_SHA384, RSA_PKCS1_2048_8192_SHA512, RSA_PSS_2048_8192_SHA256,
    RSA_PSS_2048_8192_SHA384, RSA_PSS_2048_8192_SHA512, RsaParameters, RsaPublicKeyComponents,
    UnparsedPublicKey, VerificationAlgorithm,
};
use serde::Deserialize;

/// The provider for `jsonwebtoken`. It cannot sign, since the gateway issues no tokens.
pub(crate) static RING: CryptoProvider = CryptoProvider {
    signer_factory: |_, _| Err(ErrorKind::UnsupportedAlgorithm.into()),
    verifier_factory: |algorithm, key| {
        Ok(Box::new(RingVerifier {
            algorithm: *algorithm,
            key: key.clone(),
        }))
    },
    key_utils: KeyUtils::new_unimplemented(),
};

/// The name of EdDSA with this curve since RFC 9864. `jsonwebtoken` knows only the older name.
pub(crate) const ED25519_NAME: &str = "Ed25519";
pub(crate) const EDDSA: &str = "EdDSA";

/// Returns the token with `Ed25519` in its header replaced by `EdDSA`, which `jsonwebtoken` knows.
/// The signature still covers the original header, so the verifier also tries that one.
pub(crate) fn with_known_algorithm(token: &str) -> Cow<'_, str> {
    rename(token, ED25519_NAME, EDDSA).map_or(token.into(), Cow::Owned)
}

/// Returns whether a token claims to be signed with a shared secret. No key set can verify it.
pub(crate) fn is_symmetric(token: &str) -> bool {
    use Algorithm::{HS256, HS384, HS512};
    decode_header(token).is_ok_and(|header| matches!(header.alg, HS256 | HS384 | HS512))
}

pub(crate) fn key_id(token: &str) -> Option<String> {
    decode_header(&*with_known_algorithm(token)).ok()?.kid
}

/// Replaces the algorithm name in the header of a token, and keeps every other byte, so that it can
/// be undone. Returns `None` if the header is malformed or does not name `from`.
fn rename(token: &str, from: &str, to: &str) -> Option<String> {
    #[derive(Deserialize)]
    struct Header<'a> {
        alg: &'a str,
    }
    let (header, rest) = token.split_once('.')?;
    let header = BASE64_URL_SAFE_NO_PAD.decode(header).ok()?;
    let Header { alg } = serde_json::from_slice(&header).ok()?;
    if alg != from {
        return None;
    }
    // `alg` is a slice of `header`. A search could find the same name in the key id.
    let start = alg.as_ptr().addr() - header.as_ptr().addr();
    let renamed = [
        &header[..start],
        to.as_bytes(),
        &header[start + alg.len()..],
    ]
    .concat();
    Some(format!("{}.{rest}", BASE64_URL_SAFE_NO_PAD.encode(renamed)))
}

struct RingVerifier {
    algorithm: Algorithm,
    key: DecodingKey,
}

impl JwtVerifier for RingVerifier {
    fn algorithm(&self) -> Algorithm {
        self.algorithm
    }
}

impl Verifier<Vec<u8>> for RingVerifier {
    fn verify(&self, message: &[u8], signature: &Vec<u8>) -> Result<(), Error> {
        let rsa = |parameters: &RsaParameters| match self.key.kind() {
            DecodingKeyKind::RsaModulusExponent { n, e } => {
                let (n, e) = (without_leading_zeros(n), without_leading_zeros(e));
                RsaPublicKeyComponents { n, e }.verify(parameters, message, signature)
            }
            DecodingKeyKind::SecretOrDer(_) => Err(Unspecified),
        };
        let curve =
            |algorithm: &'static dyn VerificationAlgorithm, message: &[u8]| match self.key.kind() {
                DecodingKeyKind::SecretOrDer(point) => {
                    UnparsedPublicKey::new(algorithm, point).verify(message, signature)
                }
                DecodingKeyKind::RsaModulusExponent { .. } => Err(Unspecified),
            };
        let verified = match self.algorithm {
            Algorithm::RS256 => rsa(&RSA_PKCS1_2048_8192_SHA256),
            Algorithm::RS384 => rsa(&RSA_PKCS1_2048_8192_SHA384),
            Algorithm::RS512 => rsa(&RSA_PKCS1_2048_8192_SHA512),
            Algorithm::PS256 => rsa(&RSA_PSS_2048_8192_SHA256),
            Algorithm::PS384 => rsa(&RSA_PSS_2048_8192_SHA384),
            Algorithm::PS512 => rsa(&RSA_PSS_2048_8192_SHA512),
            Algorithm::ES256 => curve(&ECDSA_P256_SHA256_FIXED, message),
            Algorithm::ES384 => curve(&ECDSA_P384_SHA384_FIXED, message),
            Algorithm::EdDSA => curve(&ED25519, message).or_else(|error| {
                let message = str::from_utf8(message).ok();
                let signed = message.and_then(|message| rename(message, EDDSA, ED25519_NAME));
                curve(&ED25519, signed.ok_or(error)?.as_bytes())
            }),
            _ => Err(Unspecified),
        };
        verified.map_err(|Unspecified| Error::new())
    }
}

/// Trims a big-endian number. Issuers written in Java often publish a sign byte, which ring refuses.
fn without_leading_zeros(number: &[u8]) -> &[u8] {
    &number[number.iter().take_while(|byte| **byte == 0).count()..]
}
