//! An authenticated caller and its permissions.

use std::net::IpAddr;
use std::sync::Arc;

use super::{Action, Permission};
use crate::limits::{CallerId, IdentitySource};
use crate::protocol::{LockKey, OwnerLabel};

impl CallerId {
    /// Returns the id of a caller. Uses `address` if authentication failed or the caller has no
    /// name.
    pub(crate) fn of(caller: Option<&Caller>, address: IpAddr) -> Self {
        let name = caller.and_then(|caller| Some((caller.identity_source()?, caller.name()?)));
        match name {
            Some((source, name)) => Self::Named(source, name.clone()),
            None => Self::of_address(address),
        }
    }
}

#[derive(Clone, Debug)]
pub enum Caller {
    /// Authentication is off. The caller may do everything.
    Anonymous,
    /// Any client certificate is accepted. The caller may do everything except force-release the
    /// locks of others. Its name is the first name in the certificate that is a valid owner label.
    Certificate(Option<OwnerLabel>),
    Principal(Arc<Principal>),
    /// The caller's client certificate has expired. It may still extend and release its leases.
    Leaving(Box<Caller>),
}

/// The name and permissions that belong to a credential.
#[derive(Debug)]
pub struct Principal {
    pub(crate) identity_source: IdentitySource,
    pub(crate) name: OwnerLabel,
    pub(crate) permissions: Vec<Permission>,
    /// For an API token, its position among those with this name, from 1. Unlike a part of its hash,
    /// that tells them apart without helping to guess a weak one.
    pub(crate) token_number: Option<usize>,
}

impl Caller {
    /// Returns whether the caller may do `action` to a lock or semaphore.
    pub(crate) fn is_allowed(&self, action: Action, key: &LockKey) -> bool {
        self.is_allowed_under(action, key.name())
    }

    /// Returns whether the caller may do `action` to all locks whose keys start with `prefix`.
    pub(crate) fn is_allowed_under(&self, action: Action, prefix: &str) -> bool {
        self.has_permission(action, |permission| permission.covers(action, prefix))
    }

    /// Returns whether the caller may do `action` to at least some locks or, for an action that
    /// does not concern locks, whether it may do it at all.
    pub(crate) fn is_allowed_somewhere(&self, action: Action) -> bool {
        self.has_permission(action, |permission| permission.includes(action))
    }

    /// Returns the prefixes under which a permission allows `action`.
    pub(crate) fn prefixes(&self, action: Action) -> Vec<String> {
        let Self::Principal(principal) = self else {
            return Vec::new();
        };
        let permissions = principal.permissions.iter();
        let allowing = permissions.filter(|permission| permission.includes(action));
        allowing
            .map(|permission| permission.prefix.clone())
            .collect()
    }

    fn has_permission(&self, action: Action, is_enough: impl Fn(&Permission) -> bool) -> bool {
        match self {
            Self::Anonymous => true,
            Self::Certificate(_) => action != Action::Force,
            Self::Principal(principal) => principal.permissions.iter().any(is_enough),
            Self::Leaving(caller) => {
                let is_extend_or_release = matches!(action, Action::Extend | Action::Release);
                is_extend_or_release && caller.has_permission(action, is_enough)
            }
        }
    }

    pub(crate) fn name(&self) -> Option<&OwnerLabel> {
        match self {
            Self::Anonymous => None,
            Self::Certificate(name) => name.as_ref(),
            Self::Principal(principal) => Some(&principal.name),
            Self::Leaving(caller) => caller.name(),
        }
    }

    /// Returns [`Principal::token_number`].
    pub(crate) fn token_number(&self) -> Option<usize> {
        match self {
            Self::Anonymous | Self::Certificate(_) => None,
            Self::Principal(principal) => principal.token_number,
            Self::Leaving(caller) => caller.token_number(),
        }
    }

    /// Returns the source of the caller's name, if it has a name.
    pub(crate) fn identity_source(&self) -> Option<IdentitySource> {
        match self {
            Self::Anonymous | Self::Certificate(None) => None,
            Self::Certificate(Some(_)) => Some(IdentitySource::Certificate),
            Self::Principal(principal) => Some(principal.identity_source),
            Self::Leaving(caller) => caller.identity_source(),
        }
    }
}
