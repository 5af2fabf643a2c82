//! The issuers whose JSON Web Tokens are accepted, which may change while the gateway runs.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use parking_lot::RwLock;
use tokio::sync::watch;
use tokio::task::AbortHandle;
use tokio::time::timeout;

use super::jwks::KeySet;
use super::jwks_source::JwksSource;
use super::mismatch::MismatchLog;
use super::signature::{is_symmetric, key_id};
use super::trusted_issuer::TrustedIssuer;
use super::verifier::{Issuer, IssuerKeys, JwtError, claimed_issuer};
use crate::auth::caller::Principal;
use crate::util::files;

/// The maximum number of issuers whose keys are tried to explain a refusal.
const MAX_EXPLAINING: usize = 8;
/// How long a request waits for new keys. The clients give a response two seconds.
const MAX_FETCH_WAIT: Duration = Duration::from_secs(1);

pub(crate) struct Issuers {
    /// The issuer from the settings, which is never replaced.
    configured: Option<TrustedIssuer>,
    active: RwLock<Arc<[ActiveIssuer]>>,
    mismatches: MismatchLog,
}

struct ActiveIssuer {
    issuer: Issuer,
    keys: Arc<LoadedKeys>,
}

/// The keys of an issuer, and the background task that refreshes them until this value is dropped.
struct LoadedKeys {
    source: JwksSource,
    keys: Arc<IssuerKeys>,
    /// Becomes true when the first attempt to load the keys has succeeded or failed.
    was_tried: watch::Receiver<bool>,
    loading: AbortHandle,
}

impl Issuers {
    /// Creates the issuers and starts to load their keys. Must be called within a tokio runtime,
    /// like [`Self::replace`].
    pub(crate) fn start(configured: Option<TrustedIssuer>, additional: Vec<TrustedIssuer>) -> Self {
        let issuers = Self {
            configured,
            active: RwLock::default(),
            mismatches: MismatchLog::new(),
        };
        issuers.replace(additional);
        issuers
    }

    /// Replaces all issuers except the one from the settings. An issuer whose key source is
    /// unchanged keeps its loaded keys.
    pub(crate) fn replace(&self, additional: Vec<TrustedIssuer>) {
        let old = Arc::clone(&self.active.read());
        let new = self
            .configured
            .iter()
            .cloned()
            .chain(additional)
            .map(|trusted| {
                let same = old.iter().find(|old| old.keys.source == trusted.keys);
                let keys = match same {
                    Some(old) => Arc::clone(&old.keys),
                    None => Arc::new(LoadedKeys::load(trusted.name.as_deref(), trusted.keys)),
                };
                let issuer = Issuer::new(trusted.rules, Arc::clone(&keys.keys));
                ActiveIssuer { issuer, keys }
            });
        let new = new.collect();
        *self.active.write() = new;
    }

    /// Waits until the first attempt to load each issuer's keys has succeeded or failed.
    pub(crate) async fn loaded(&self) {
        let active = Arc::clone(&self.active.read());
        let loaded = active.iter().map(async |active| {
            let mut was_tried = active.keys.was_tried.clone();
            // An error means that the keys are not needed any more.
            let _ = was_tried.wait_for(|was_tried| *was_tried).await;
        });
        join_all(loaded).await;
    }

    /// Waits for the fetches of keys that a token of this issuer has caused, unless they are
    /// rate-limited.
    pub(crate) async fn await_fetch(&self, token: &str) {
        let active = Arc::clone(&self.active.read());
        let name = claimed_issuer(token).unwrap_or_default();
        for entry in active
            .iter()
            .filter(|entry| entry.issuer.rules.issuer == name)
        {
            let mut may_fetch = entry.keys.keys.rotation.may_fetch.subscribe();
            let _ = timeout(MAX_FETCH_WAIT, may_fetch.wait_for(|may_fetch| !may_fetch)).await;
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.active.read().is_empty()
    }

    /// Returns whether the keys of at least one issuer are loaded.
    pub(crate) fn have_keys(&self) -> bool {
        self.active
            .read()
            .iter()
            .any(|entry| entry.keys.keys.are_known())
    }

    /// Returns whether the last attempt to load the keys failed for any issuer.
    pub(crate) fn are_stale(&self) -> bool {
        self.active
            .read()
            .iter()
            .any(|entry| entry.keys.keys.are_stale())
    }

    /// Returns the name and permissions of the caller with this token.
    pub(crate) fn authenticate(&self, token: &str) -> Result<Arc<Principal>, JwtError> {
        let active = Arc::clone(&self.active.read());
        if let Some(known) = active.iter().find_map(|entry| entry.issuer.verified(token)) {
            return Ok(known);
        }
        let name = claimed_issuer(token)?;
        let is_named = |entry: &&ActiveIssuer| entry.issuer.rules.issuer == name;
        let mut refusal = JwtError::Issuer;
        for entry in active.iter().filter(is_named) {
            match entry.authenticate(token) {
                Ok(principal) => return Ok(principal),
                Err(error) if relevance(&error) > relevance(&refusal) => refusal = error,
                Err(_) => {}
            }
        }
        if matches!(
            refusal,
            JwtError::UnknownCaller | JwtError::Audience | JwtError::Issuer
        ) {
            let may_have_signed =
                |entry: &&ActiveIssuer| refusal == JwtError::Issuer || is_named(entry);
            let mut entries = active.iter().filter(may_have_signed).take(MAX_EXPLAINING);
            if let Some(line) = entries.find_map(|entry| entry.issuer.explain(token, &refusal)) {
                self.mismatches.write(&line);
            }
        }
        Err(refusal)
    }
}

/// Ranks the errors of entries that have the same issuer, so that the caller gets the error of the
/// entry that its token is meant for.
fn relevance(error: &JwtError) -> u8 {
    match error {
        JwtError::Issuer => 0,
        JwtError::UnknownKey | JwtError::Signature => 1,
        JwtError::Audience => 2,
        JwtError::NoKeys | JwtError::NewKey => 3,
        _ => 4,
    }
}

impl ActiveIssuer {
    /// Verifies a token. Fails with [`JwtError::NewKey`] if newer keys might verify it.
    fn authenticate(&self, token: &str) -> Result<Arc<Principal>, JwtError> {
        let rotation = &self.keys.keys.rotation;
        let (before, may_fetch) = (rotation.fetches(), *rotation.may_fetch.borrow());
        let error = match self.issuer.authenticate(token) {
            Err(error) if error.is_unverified() && !is_symmetric(token) => error,
            result => return result,
        };
        let may_have_new_key = match &self.keys.source {
            JwksSource::Url(_) if key_id(token).is_some_and(|id| rotation.was_published(&id)) => {
                may_fetch
            }
            JwksSource::Url(_) => rotation.may_have_new_key(token, before),
            // A changed file is loaded within two seconds. One that is invalid may be half written.
            JwksSource::File(path) => {
                let text = files::read(path).unwrap_or_default();
                KeySet::parse(&text).ok().is_none_or(|keys| {
                    let verified = self.issuer.verify(token, &keys);
                    !verified.is_err_and(|error| error.is_unverified())
                })
            }
        };
        Err(if may_have_new_key {
            JwtError::NewKey
        } else {
            error
        })
    }
}

impl LoadedKeys {
    fn load(issuer: Option<&str>, source: JwksSource) -> Self {
        let name = match issuer {
            Some(issuer) => format!("the keys of issuer {issuer}"),
            None => "the issuer's keys".into(),
        };
        let keys = Arc::<IssuerKeys>::default();
        let (tried, was_tried) = watch::channel(false);
        let loading = tokio::spawn({
            let (source, keys) = (source.clone(), Arc::clone(&keys));
            async move {
                source.load_once(&name, &keys).await;
                tried.send_replace(true);
                source.keep_loading(&name, &keys).await;
            }
        });
        Self {
            source,
            keys,
            was_tried,
            loading: loading.abort_handle(),
        }
    }
}

impl Drop for LoadedKeys {
    fn drop(&mut self) {
        self.loading.abort();
    }
}
