//! The API tokens and client certificates that the gateway accepts, as TOML in the settings
//! `tokens_file` or `tokens`.
//!
//! ```toml
//! [[token]]
//! name = "worker-7"
//! sha256 = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad"
//! allow = ["acquire,extend,release,inspect:orders/", "list:"]
//!
//! [[certificate]]
//! name = "billing"
//! san = "spiffe://example.org/billing"
//! allow = ["*:billing/"]
//! ```
//!
//! The entries `[[issuer]]` and `[[identity]]` are described in `trusted_issuer.rs`.
//!
//! `san` is a DNS name or a URI from the subject alternative names of the certificate. Several
//! entries may have the same name, so that a client can switch to a new token before the old one is
//! removed.

use std::collections::HashMap;
use std::sync::Arc;

use serde::Deserialize;

use super::caller::Principal;
use super::jwt::{
    ClaimsError, Grants, IdentityEntry, IssuerEntry, IssuerError, KnownCaller, TrustedIssuer,
};
use super::{ApiToken, DigestError, PermissionError, TokenDigest};
use crate::limits::IdentitySource;
use crate::protocol::{OwnerError, OwnerLabel};
use crate::util::toml_error;

#[derive(Default)]
pub(crate) struct Credentials {
    /// Indexed by the first eight bytes of the digest. The whole digest is then compared in
    /// constant time.
    tokens: HashMap<[u8; 8], Vec<(TokenDigest, Arc<Principal>)>>,
    /// Indexed by URI or DNS name. DNS names are in lower case.
    certificates: HashMap<String, Arc<Principal>>,
    /// The trusted issuers. The [authenticator](super::Authenticator) moves them out of this field.
    pub issuers: Vec<TrustedIssuer>,
}

/// Why the credentials are not valid. The message never quotes a digest, or a string that may be a
/// token.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ParseError {
    #[error(
        "line {line} is not valid; write [[token]] with name, sha256 and allow (a list of permissions), or [[certificate]] with name, san and allow. A caller with a JSON Web Token has an entry [[identity]] with name, issuer, claims and allow, and its [[issuer]] one with name, url and audience"
    )]
    Syntax { line: usize },
    #[error("line {line}: name is missing; give this entry a name, such as name = \"worker-7\"")]
    MissingName { line: usize },
    #[error("line {line}: {field} is missing in this entry")]
    MissingField { line: usize, field: String },
    /// The line and the cause of a syntax error.
    #[error("{0}")]
    NotToml(String),
    #[error("there are {0} entries; at most {max} are allowed", max = Credentials::MAX_ENTRIES)]
    TooMany(usize),
    /// `entry` is, for example, `token 2 (worker-7)`.
    #[error("{entry}: {problem}")]
    Entry { entry: String, problem: EntryError },
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EntryError {
    #[error("name: {0}")]
    Name(#[from] OwnerError),
    #[error("name contains a token; write the name of the caller")]
    NameIsToken,
    #[error(transparent)]
    Digest(#[from] DigestError),
    #[error("san must be a DNS name or a URI, with 1 to 255 visible ASCII characters")]
    San,
    #[error("an earlier entry has the same sha256 or san")]
    Duplicate,
    #[error("an earlier entry [[issuer]] has this name")]
    SameIssuer,
    #[error(
        "an earlier entry [[issuer]] has the same url and audience; add the identities to that one"
    )]
    SameTokens,
    #[error("issuer: no entry [[issuer]] has this name")]
    UnknownIssuer,
    #[error("issuer: its tokens contain their permissions, because it has a permissions_claim")]
    NoIdentities,
    #[error(transparent)]
    Issuer(#[from] IssuerError),
    #[error(transparent)]
    Claims(#[from] ClaimsError),
    #[error("permission {number} in allow: {error}")]
    Permission {
        number: usize,
        error: PermissionError,
    },
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Document {
    #[serde(default)]
    token: Vec<TokenEntry>,
    #[serde(default)]
    certificate: Vec<CertificateEntry>,
    #[serde(default)]
    issuer: Vec<IssuerEntry>,
    #[serde(default)]
    identity: Vec<IdentityEntry>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct TokenEntry {
    name: String,
    sha256: String,
    allow: Vec<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct CertificateEntry {
    name: String,
    san: String,
    allow: Vec<String>,
}

impl Credentials {
    const MAX_ENTRIES: usize = 10_000;

    pub(crate) fn parse(text: &str) -> Result<Self, ParseError> {
        let document: Document = toml::from_str(text).map_err(|error| {
            // The parser's own message may quote a token that was pasted into the wrong field.
            if let Some(problem) = toml_error::syntax(text) {
                return ParseError::NotToml(problem);
            }
            let line = toml_error::line(text, &error);
            match error.message().strip_prefix("missing field ") {
                Some("`name`") => ParseError::MissingName { line },
                Some(field) => ParseError::MissingField {
                    line,
                    field: field.replace('`', ""),
                },
                None => ParseError::Syntax { line },
            }
        })?;
        let callers = document.token.len() + document.certificate.len();
        let entries = callers + document.issuer.len() + document.identity.len();
        if entries > Self::MAX_ENTRIES {
            return Err(ParseError::TooMany(entries));
        }
        let mut credentials = Self::default();
        let mut counts: HashMap<&str, usize> = HashMap::new();
        for (index, entry) in document.token.iter().enumerate() {
            let number = counts.entry(&entry.name).or_default();
            *number += 1;
            let added = credentials.add_token(entry, *number);
            added.map_err(|problem| entry_error("token", index, &entry.name, problem))?;
        }
        for (index, entry) in document.certificate.iter().enumerate() {
            let added = credentials.add_certificate(entry);
            added.map_err(|problem| entry_error("certificate", index, &entry.name, problem))?;
        }
        for (index, entry) in document.issuer.into_iter().enumerate() {
            let name = entry.name.clone();
            let added = credentials.add_issuer(entry);
            added.map_err(|problem| entry_error("issuer", index, &name, problem))?;
        }
        for (index, entry) in document.identity.into_iter().enumerate() {
            let name = entry.name.clone();
            let added = credentials.add_identity(entry);
            added.map_err(|problem| entry_error("identity", index, &name, problem))?;
        }
        Ok(credentials)
    }

    fn add_issuer(&mut self, entry: IssuerEntry) -> Result<(), EntryError> {
        parse_name(&entry.name)?;
        if self.issuer(&entry.name).is_some() {
            return Err(EntryError::SameIssuer);
        }
        let issuer = TrustedIssuer::new(entry)?;
        let rules =
            |known: &TrustedIssuer| (known.rules.issuer.clone(), known.rules.audience.clone());
        if self
            .issuers
            .iter()
            .any(|known| rules(known) == rules(&issuer))
        {
            return Err(EntryError::SameTokens);
        }
        self.issuers.push(issuer);
        Ok(())
    }

    fn add_identity(&mut self, entry: IdentityEntry) -> Result<(), EntryError> {
        let principal = principal(&entry.name, &entry.allow, None)?;
        let issuer = self
            .issuer(&entry.issuer)
            .ok_or(EntryError::UnknownIssuer)?;
        let caller = KnownCaller::new(&issuer.rules.issuer, entry.claims, principal)?;
        match &mut issuer.rules.grants {
            Grants::Callers(callers) => callers.push(caller),
            Grants::Claim(_) => return Err(EntryError::NoIdentities),
        }
        Ok(())
    }

    fn issuer(&mut self, name: &str) -> Option<&mut TrustedIssuer> {
        let mut issuers = self.issuers.iter_mut();
        issuers.find(|issuer| issuer.name.as_deref() == Some(name))
    }

    fn add_token(&mut self, entry: &TokenEntry, number: usize) -> Result<(), EntryError> {
        let principal = principal(&entry.name, &entry.allow, Some(number))?;
        let digest: TokenDigest = entry.sha256.parse()?;
        if self.find_token(&digest).is_some() {
            return Err(EntryError::Duplicate);
        }
        let bucket = self.tokens.entry(start(&digest)).or_default();
        bucket.push((digest, principal));
        Ok(())
    }

    fn add_certificate(&mut self, entry: &CertificateEntry) -> Result<(), EntryError> {
        let principal = principal(&entry.name, &entry.allow, None)?;
        // Accept the prefixes with which openssl prints subject alternative names.
        let san = entry.san.trim();
        let plain = ["DNS:", "URI:"]
            .iter()
            .find_map(|kind| san.strip_prefix(kind));
        let mut san = plain.unwrap_or(san).to_owned();
        if !(1..=255).contains(&san.len()) || !san.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(EntryError::San);
        }
        let is_dns_name = !san.contains(':');
        if is_dns_name {
            san.make_ascii_lowercase();
        }
        match self.certificates.insert(san, principal) {
            None => Ok(()),
            Some(_) => Err(EntryError::Duplicate),
        }
    }

    pub(crate) fn find_token(&self, digest: &TokenDigest) -> Option<&Arc<Principal>> {
        let bucket = self.tokens.get(&start(digest))?;
        let found = bucket.iter().find(|(known, _)| known.equals(digest));
        found.map(|(_, principal)| principal)
    }

    /// Finds a certificate by any of its names. DNS names must be in lower case.
    pub(crate) fn find_certificate(&self, names: &[String]) -> Option<&Arc<Principal>> {
        names.iter().find_map(|name| self.certificates.get(name))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.tokens.is_empty() && self.certificates.is_empty()
    }

    /// Returns whether any token, certificate or issuer gives a caller a permission.
    pub(crate) fn admits_callers(&self) -> bool {
        let tokens = self
            .tokens
            .values()
            .flatten()
            .map(|(_, principal)| principal);
        let mut principals = tokens.chain(self.certificates.values());
        principals.any(|principal| !principal.permissions.is_empty())
            || self.issuers.iter().any(TrustedIssuer::admits_callers)
    }

    pub(crate) fn has_certificates(&self) -> bool {
        !self.certificates.is_empty()
    }
}

fn start(digest: &TokenDigest) -> [u8; 8] {
    let bytes = digest.bytes();
    std::array::from_fn(|index| bytes[index])
}

fn entry_error(kind: &str, index: usize, name: &str, problem: EntryError) -> ParseError {
    let number = index + 1;
    let entry = match parse_name(name) {
        Ok(name) => format!("{kind} {number} ({name})"),
        Err(_) => format!("{kind} {number}"),
    };
    ParseError::Entry { entry, problem }
}

fn parse_name(name: &str) -> Result<OwnerLabel, EntryError> {
    if ApiToken::is_part_of(name) {
        return Err(EntryError::NameIsToken);
    }
    Ok(OwnerLabel::new(name)?)
}

fn principal(
    name: &str,
    allow: &[String],
    token_number: Option<usize>,
) -> Result<Arc<Principal>, EntryError> {
    let name = parse_name(name)?;
    let mut permissions = Vec::new();
    for (index, text) in allow.iter().enumerate() {
        let number = index + 1;
        let permission = text.parse();
        permissions.push(permission.map_err(|error| EntryError::Permission { number, error })?);
    }
    Ok(Arc::new(Principal {
        identity_source: IdentitySource::Credentials,
        name,
        permissions,
        token_number,
    }))
}

/// Formats the `[[token]]` entry for a new API token.
pub fn token_entry(name: &OwnerLabel, digest: &TokenDigest, allow: &[String]) -> String {
    // JSON strings, and arrays of them, are valid TOML.
    let name = serde_json::Value::from(name.as_str());
    let allow = serde_json::Value::from(allow);
    format!("[[token]]\nname = {name}\nsha256 = \"{digest}\"\nallow = {allow}\n")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::auth::Action;

    fn entry(name: &str, token: &str, allow: &[&str]) -> String {
        let allow: Vec<_> = allow.iter().map(|text| (*text).to_owned()).collect();
        let name = OwnerLabel::new(name).unwrap();
        token_entry(&name, &TokenDigest::of(token), &allow)
    }

    fn parse_error(text: &str) -> String {
        Credentials::parse(text).err().unwrap().to_string()
    }

    #[test]
    fn the_entry_of_a_new_token_can_be_parsed() {
        let one = entry("wor\"ker", "one", &["acquire:a b/"]);
        let two = entry("wor\"ker", "two", &["admin"]);
        let credentials = Credentials::parse(&format!("# comment\n{one}\n{two}")).unwrap();
        let find = |token: &str| credentials.find_token(&TokenDigest::of(token));
        let one = find("one").unwrap();
        assert_eq!(one.name.as_str(), "wor\"ker");
        assert!(one.permissions[0].covers(Action::Acquire, "a b/c"));
        assert!(find("two").unwrap().permissions[0].includes(Action::Admin));
        assert!(find("three").is_none());
    }

    const CERTIFICATES: &str = r#"
[[certificate]]
name = "billing"
san = "spiffe://example.org/billing"
allow = ["*:billing/"]
[[certificate]]
name = "web"
san = "Web.example.org"
allow = ["*:web/"]
"#;

    #[test]
    fn a_certificate_is_found_by_any_of_its_names() {
        let credentials = Credentials::parse(CERTIFICATES).unwrap();
        let find = |names: &[&str]| {
            let names: Vec<_> = names.iter().map(|name| (*name).to_owned()).collect();
            let principal = credentials.find_certificate(&names);
            principal.map(|principal| principal.name.to_string())
        };
        let billing = find(&["billing.local", "spiffe://example.org/billing"]);
        assert_eq!(billing.as_deref(), Some("billing"));
        assert_eq!(find(&["web.example.org"]).as_deref(), Some("web"));
        assert_eq!(find(&["spiffe://example.org/billing/"]), None);
        assert_eq!(find(&[]), None);
    }

    #[test]
    fn a_malformed_certificate_entry_is_named() {
        for (text, expected) in [
            (
                CERTIFICATES.repeat(2),
                "certificate 3 (billing): an earlier entry",
            ),
            (
                CERTIFICATES.replace("spiffe://example.org/billing", ""),
                "certificate 1 (billing): san must be",
            ),
            (
                CERTIFICATES.replace("spiffe:", "spiffe :"),
                "certificate 1 (billing): san must be",
            ),
            (
                CERTIFICATES.replace("*:billing/", "all"),
                "certificate 1 (billing): permission 1 in allow: ",
            ),
            (CERTIFICATES.replace("san", "cn"), "line 4"),
        ] {
            let error = parse_error(&text);
            assert!(error.starts_with(expected), "{error}");
        }
    }

    #[test]
    fn an_entry_without_a_name_is_reported_with_its_line() {
        let nameless = entry("web", "two", &["*:"]).replace("name = \"web\"\n", "");
        let error = parse_error(&(entry("ci", "one", &["*:"]) + &nameless));
        assert!(error.starts_with("line 5: name is missing"), "{error}");
    }

    #[test]
    fn an_error_never_quotes_a_token() {
        let secret = "rlk_a-token-that-was-pasted-in";
        let good = entry("ci", "one", &["*:"]);
        let digest = TokenDigest::of("one").to_string();
        for (text, expected) in [
            (good.replace("sha256", "sha265"), "line 3"),
            (good.replace("[[token]]", "[[tokens]]"), "line 1"),
            (
                good.replace(&digest, secret),
                "token 1 (ci): sha256 must be 64 hexadecimal digits",
            ),
            (good.repeat(2), "token 2 (ci): an earlier entry"),
            (
                good.replace("*:", "steal:"),
                "token 1 (ci): permission 1 in allow: \"steal\" is not an action",
            ),
            (good.replace("\"ci\"", "\"\""), "token 1: name: "),
            (format!("{good}sha256 = {secret}"), "line 5"),
            (format!("token = \"{secret}\""), "line 1"),
            (
                good.replace("*:", secret),
                "token 1 (ci): permission 1 in allow: a permission has a colon",
            ),
            (
                good.replace("*:", &format!("{secret}:")),
                "token 1 (ci): permission 1 in allow: this is a token",
            ),
            (
                good.replace("ci", secret).replace("*:", ""),
                "token 1: name contains a token",
            ),
            (good.replace("[\"*:\"]", &format!("\"{secret}\"")), "line 4"),
        ] {
            let error = parse_error(&text);
            assert!(
                error.starts_with(expected) && !error.contains(secret),
                "{error}"
            );
        }
    }

    #[test]
    fn a_file_admits_callers_only_if_it_gives_a_permission() {
        let issuer = "[[issuer]]\nname = 'i'\nurl = 'https://issuer.example'\naudience = 'a'\n";
        let identity = |allow: &str| {
            format!(
                "{issuer}[[identity]]\nname = 'a'\nissuer = 'i'\nclaims.sub = 'a'\nallow = {allow}"
            )
        };
        let certificate = "[[certificate]]\nname = 'a'\nsan = 'a'\nallow = []";
        for (text, expected) in [
            (String::new(), false),
            ("# [[token]]".to_owned(), false),
            (entry("a", "one", &[]), false),
            (
                entry("a", "one", &[]) + &entry("b", "two", &["admin"]),
                true,
            ),
            (certificate.to_owned(), false),
            (CERTIFICATES.to_owned(), true),
            (issuer.to_owned(), false),
            (identity("[]"), false),
            (identity("['*:']"), true),
            (format!("{issuer}permissions_claim = 'locks'"), true),
        ] {
            let credentials = Credentials::parse(&text).unwrap();
            assert_eq!(credentials.admits_callers(), expected, "{text}");
        }
    }

    #[test]
    fn the_number_of_entries_is_limited() {
        let entries = (0..=Credentials::MAX_ENTRIES).map(|n| entry("n", &n.to_string(), &["*:"]));
        let error = Credentials::parse(&entries.collect::<String>()).err();
        assert_eq!(error, Some(ParseError::TooMany(10_001)));
    }
}
