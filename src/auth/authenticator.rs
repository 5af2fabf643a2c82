//! Identifies callers by their credentials.

use std::sync::Arc;

use tokio::sync::watch;

use super::{
    Caller, ClientCertificate, Credentials, Issuer, Issuers, JwtError, Peer, Standing, TokenDigest,
    TrustedIssuer,
};
use crate::protocol::OwnerLabel;
use crate::util::warning::Warning;

/// Authenticates the callers of the gateway. Clones share the credentials.
#[derive(Clone)]
pub(crate) enum Authenticator {
    /// Authentication is off. Every caller may do everything.
    Off,
    /// The TLS handshake requires a client certificate, and any certificate is enough.
    AnyCertificate,
    /// Callers need known credentials, and may do what their permissions allow.
    Required {
        credentials: watch::Sender<Credentials>,
        issuers: Arc<Issuers>,
        /// What is wrong with the latest version of the tokens file.
        file_warning: watch::Sender<Option<Warning>>,
    },
}

/// Why a caller is not authenticated.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum AuthError {
    #[error("This gateway requires authentication: send Authorization: Bearer with a token.")]
    NoCredentials,
    #[error(
        "The Authorization header cannot be read: {0}. Send Authorization: Bearer with a token."
    )]
    Unreadable(&'static str),
    #[error("The token is unknown; it may have been revoked. Ask for a new one.")]
    UnknownToken,
    #[error("The JSON Web Token is not valid: {0}.")]
    InvalidJwt(JwtError),
    #[error(
        "This gateway knows none of the names in the client certificate; it may have been revoked."
    )]
    UnknownCertificate,
    #[error(
        "The client certificate has no DNS name and no URI (subjectAltName), so it names no caller. Use a certificate with such a name, or send Authorization: Bearer with a token."
    )]
    NamelessCertificate,
    #[error("The client certificate has expired. Connect again with a new one.")]
    ExpiredCertificate,
    #[error("The client certificate is revoked, or its authority is no longer trusted here.")]
    WithdrawnAuthority,
}

impl Authenticator {
    /// Creates an authenticator that accepts the callers in `credentials` and the JSON Web Tokens
    /// of `issuer`. Waits until the first attempt to load each issuer's keys has succeeded or
    /// failed.
    pub(crate) async fn required(
        mut credentials: Credentials,
        issuer: Option<TrustedIssuer>,
    ) -> Self {
        let additional = std::mem::take(&mut credentials.issuers);
        let issuers = Issuers::start(issuer, additional);
        issuers.loaded().await;
        Self::Required {
            credentials: watch::Sender::new(credentials),
            issuers: issuers.into(),
            file_warning: watch::Sender::new(None),
        }
    }

    /// Returns the name of the authentication mode, as `GET /nodes` shows it.
    pub(crate) fn mode(&self) -> &'static str {
        match self {
            Self::Off => "off",
            Self::AnyCertificate => "certificates",
            Self::Required { .. } => "tokens",
        }
    }

    /// Returns a sentence for the log that says who may use the gateway.
    pub(crate) fn explanation(&self) -> &'static str {
        match self {
            Self::Off => "authentication is off: every caller may do everything",
            Self::AnyCertificate => {
                "every caller with a client certificate may do everything but release by force"
            }
            Self::Required { .. } => "callers need a known token or certificate",
        }
    }

    /// Returns whether the gateway checks bearer tokens. Otherwise it ignores them.
    pub(crate) fn reads_tokens(&self) -> bool {
        matches!(self, Self::Required { .. })
    }

    /// Identifies a caller by its bearer token, or by its certificate if it sent no token.
    pub(crate) fn authenticate(
        &self,
        token: Option<&str>,
        peer: &Peer,
    ) -> Result<Caller, AuthError> {
        let certificate = peer.certificate.as_deref();
        match certificate.map_or(Standing::Valid, ClientCertificate::standing) {
            Standing::Valid => self.identify(token, certificate),
            Standing::Expired => {
                let caller = self.identify(token, certificate)?;
                Ok(Caller::Leaving(Box::new(caller)))
            }
            Standing::Withdrawn => Err(AuthError::WithdrawnAuthority),
        }
    }

    /// Works like [`Self::authenticate`], but waits a moment for the issuer's keys if the token may
    /// be signed with a new one.
    pub(crate) async fn authenticate_after_fetch(
        &self,
        token: Option<&str>,
        peer: &Peer,
    ) -> Result<Caller, AuthError> {
        let result = self.authenticate(token, peer);
        if let (Err(AuthError::InvalidJwt(JwtError::NewKey)), Self::Required { issuers, .. }) =
            (&result, self)
        {
            // Boxed, so that this rare branch does not enlarge the future of every request.
            Box::pin(issuers.await_fetch(token.unwrap_or_default())).await;
            return self.authenticate(token, peer);
        }
        result
    }

    fn identify(
        &self,
        token: Option<&str>,
        certificate: Option<&ClientCertificate>,
    ) -> Result<Caller, AuthError> {
        let names = certificate.map_or(&[][..], |certificate| &certificate.names);
        let (credentials, issuers) = match self {
            Self::Off => return Ok(Caller::Anonymous),
            Self::AnyCertificate => {
                let label = names.iter().find_map(|name| OwnerLabel::new(name).ok());
                return Ok(Caller::Certificate(label));
            }
            Self::Required {
                credentials,
                issuers,
                ..
            } => (credentials, issuers),
        };
        if let Some(token) = token
            && Issuer::is_jwt(token)
            && !issuers.is_empty()
        {
            let principal = issuers.authenticate(token);
            return principal
                .map(Caller::Principal)
                .map_err(AuthError::InvalidJwt);
        }
        let credentials = credentials.borrow();
        let principal = match token {
            Some(token) => credentials
                .find_token(&TokenDigest::of(token))
                .ok_or(AuthError::UnknownToken)?,
            None if certificate.is_none() => return Err(AuthError::NoCredentials),
            None if names.is_empty() => return Err(AuthError::NamelessCertificate),
            None => credentials
                .find_certificate(names)
                .ok_or(AuthError::UnknownCertificate)?,
        };
        Ok(Caller::Principal(Arc::clone(principal)))
    }

    /// Returns false while all callers depend on issuers, and no issuer has keys. A gateway whose
    /// tokens file is empty stays ready, so that callers get its 401 and not a load balancer's 503.
    pub(crate) fn is_ready(&self) -> bool {
        match self {
            Self::Off | Self::AnyCertificate => true,
            Self::Required {
                credentials,
                issuers,
                ..
            } => !credentials.borrow().is_empty() || issuers.is_empty() || issuers.have_keys(),
        }
    }

    /// Returns whether the last attempt to load the keys failed for any issuer.
    pub(crate) fn has_stale_keys(&self) -> bool {
        matches!(self, Self::Required { issuers, .. } if issuers.are_stale())
    }

    /// Returns what is wrong with the latest version of the tokens file.
    pub(crate) fn file_warning(&self) -> Option<Warning> {
        match self {
            Self::Off | Self::AnyCertificate => None,
            Self::Required { file_warning, .. } => file_warning.borrow().clone(),
        }
    }

    pub(super) fn set_file_warning(&self, warning: Option<Warning>) {
        if let Self::Required { file_warning, .. } = self {
            file_warning.send_replace(warning);
        }
    }

    pub(crate) fn replace_credentials(&self, mut new: Credentials) {
        if let Self::Required {
            credentials,
            issuers,
            ..
        } = self
        {
            issuers.replace(std::mem::take(&mut new.issuers));
            credentials.send_replace(new);
        }
    }
}
