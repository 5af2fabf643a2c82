//! A crypto provider that fails every handshake, for programs that have none and use only `http://`.
//!
//! reqwest builds no client without a TLS configuration, and rustls builds none without a cipher
//! suite and a key exchange group.

use std::sync::Arc;

use rustls::crypto::cipher::{
    AeadKey, Iv, MessageDecrypter, MessageEncrypter, Tls13AeadAlgorithm, UnsupportedOperationError,
};
use rustls::crypto::tls13::HkdfUsingHmac;
use rustls::crypto::{
    ActiveKeyExchange, CipherSuiteCommon, CryptoProvider, GetRandomFailed, KeyProvider,
    SecureRandom, SupportedKxGroup, WebPkiSupportedAlgorithms, hash, hmac,
};
use rustls::pki_types::PrivateKeyDer;
use rustls::sign::SigningKey;
use rustls::{CipherSuite, ConnectionTrafficSecrets, Error, NamedGroup, Tls13CipherSuite};

pub(crate) const ADVICE: &str =
    "rustls has no crypto provider; enable the feature ring or aws-lc-rs of redlockd-client";

static SUITE: Tls13CipherSuite = Tls13CipherSuite {
    common: CipherSuiteCommon {
        suite: CipherSuite::TLS13_AES_128_GCM_SHA256,
        hash_provider: &Missing,
        confidentiality_limit: 0,
    },
    hkdf_provider: &HkdfUsingHmac(&Missing),
    aead_alg: &Missing,
    quic: None,
};

pub(crate) fn provider() -> CryptoProvider {
    CryptoProvider {
        cipher_suites: vec![(&SUITE).into()],
        kx_groups: vec![&Missing],
        signature_verification_algorithms: WebPkiSupportedAlgorithms {
            all: &[],
            mapping: &[],
        },
        secure_random: &Missing,
        key_provider: &Missing,
    }
}

#[derive(Debug)]
struct Missing;

fn unused() -> ! {
    unreachable!("a handshake fails without random bytes, before it uses a cipher suite")
}

impl SupportedKxGroup for Missing {
    fn start(&self) -> Result<Box<dyn ActiveKeyExchange>, Error> {
        Err(Error::General(ADVICE.into()))
    }
    fn name(&self) -> NamedGroup {
        NamedGroup::X25519
    }
}

impl SecureRandom for Missing {
    fn fill(&self, _: &mut [u8]) -> Result<(), GetRandomFailed> {
        Err(GetRandomFailed)
    }
}

impl KeyProvider for Missing {
    fn load_private_key(&self, _: PrivateKeyDer<'static>) -> Result<Arc<dyn SigningKey>, Error> {
        Err(Error::General(ADVICE.into()))
    }
}

impl hash::Hash for Missing {
    fn start(&self) -> Box<dyn hash::Context> {
        unused()
    }
    fn hash(&self, _: &[u8]) -> hash::Output {
        unused()
    }
    fn output_len(&self) -> usize {
        unused()
    }
    fn algorithm(&self) -> hash::HashAlgorithm {
        unused()
    }
}

impl hmac::Hmac for Missing {
    fn with_key(&self, _: &[u8]) -> Box<dyn hmac::Key> {
        unused()
    }
    fn hash_output_len(&self) -> usize {
        unused()
    }
}

impl Tls13AeadAlgorithm for Missing {
    fn encrypter(&self, _: AeadKey, _: Iv) -> Box<dyn MessageEncrypter> {
        unused()
    }
    fn decrypter(&self, _: AeadKey, _: Iv) -> Box<dyn MessageDecrypter> {
        unused()
    }
    fn key_len(&self) -> usize {
        unused()
    }
    fn extract_keys(
        &self,
        _: AeadKey,
        _: Iv,
    ) -> Result<ConnectionTrafficSecrets, UnsupportedOperationError> {
        unused()
    }
}

#[cfg(test)]
mod tests {
    use rustls::{ClientConfig, ClientConnection, RootCertStore};

    use super::*;

    /// A proxy with an https URL makes even a client for `http://` start a handshake.
    #[test]
    fn a_handshake_fails_without_a_panic() {
        let config = ClientConfig::builder_with_provider(Arc::new(provider()))
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(RootCertStore::empty())
            .with_no_client_auth();
        let connection = ClientConnection::new(Arc::new(config), "localhost".try_into().unwrap());
        assert!(connection.is_err());
    }
}
