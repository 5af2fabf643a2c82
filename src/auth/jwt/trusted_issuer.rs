//! An issuer of JSON Web Tokens that the operator trusts, and its entries in the tokens file.
//!
//! ```toml
//! [[issuer]]
//! name = "github"
//! url = "https://token.actions.githubusercontent.com"
//! audience = "https://locks.example.com"
//!
//! [[identity]]
//! name = "shop-deploy"
//! issuer = "github"
//! claims = { repository_id = "74", ref = "refs/heads/main" }
//! allow = ["acquire,extend,release,inspect:deploy/shop"]
//! ```

use std::path::PathBuf;

use serde::Deserialize;
use serde_json::{Map, Value};

use super::claims::{self, KnownCaller};
use super::jwks_source::{JwksSource, KeysUrl};
use super::verifier::{Grants, JwtRules};
use crate::util::outbound;
use crate::util::outbound::UrlError;

/// A trusted issuer: the source of its keys, and the rules for accepting its tokens.
#[derive(Clone)]
pub(crate) struct TrustedIssuer {
    /// The name of its `[[issuer]]` entry. The issuer from the settings has none.
    pub name: Option<String>,
    pub keys: JwksSource,
    pub rules: JwtRules,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct IssuerEntry {
    pub name: String,
    url: String,
    audience: String,
    /// A file or URL with the keys. By default the URL comes from the issuer's discovery document.
    jwks: Option<String>,
    /// Additional trusted CA certificates for requests to the issuer.
    ca_file: Option<PathBuf>,
    /// A file with a bearer token for requests to the issuer.
    token_file: Option<PathBuf>,
    /// The claim that contains the permissions. It replaces `[[identity]]` entries.
    permissions_claim: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct IdentityEntry {
    pub name: String,
    pub issuer: String,
    pub claims: Map<String, Value>,
    pub allow: Vec<String>,
}

/// Why an `[[issuer]]` entry is not valid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum IssuerError {
    #[error(
        "audience must be the address of this gateway, which callers specify when they request a token"
    )]
    Audience,
    #[error(
        "permissions_claim: anyone can get tokens from this issuer; give permissions to callers in entries [[identity]]"
    )]
    Public,
    #[error("url: {0}")]
    Url(UrlError),
    #[error("jwks: {0}")]
    Jwks(UrlError),
}

impl TrustedIssuer {
    pub(crate) fn new(entry: IssuerEntry) -> Result<Self, IssuerError> {
        if entry.audience.trim().is_empty() {
            return Err(IssuerError::Audience);
        }
        if entry.permissions_claim.is_some() && claims::is_public_issuer(&entry.url) {
            return Err(IssuerError::Public);
        }
        let keys = match &entry.jwks {
            Some(text) => JwksSource::parse(text).map_err(IssuerError::Jwks)?,
            None => {
                let url = outbound::parse_secure_url(&entry.url).map_err(IssuerError::Url)?;
                let issuer = Some(entry.url.clone());
                JwksSource::Url(KeysUrl {
                    issuer,
                    ..url.into()
                })
            }
        };
        let keys = match keys {
            JwksSource::Url(url) => JwksSource::Url(KeysUrl {
                ca: entry.ca_file,
                token: entry.token_file,
                ..url
            }),
            file => file,
        };
        let grants = match entry.permissions_claim {
            Some(claim) => Grants::Claim(claim),
            None => Grants::Callers(Vec::new()),
        };
        let rules = JwtRules {
            issuer: entry.url,
            audience: entry.audience,
            grants,
        };
        Ok(Self {
            name: Some(entry.name),
            keys,
            rules,
        })
    }

    /// Returns whether a token of this issuer can have a permission: the issuer has a permissions
    /// claim, or an identity with a permission.
    pub(crate) fn admits_callers(&self) -> bool {
        match &self.rules.grants {
            Grants::Claim(_) => true,
            Grants::Callers(callers) => callers.iter().any(KnownCaller::has_permissions),
        }
    }
}
