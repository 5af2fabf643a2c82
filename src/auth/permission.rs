//! Permissions: actions on the locks whose keys start with a prefix.

use std::fmt;
use std::str::FromStr;

use super::ApiToken;
use crate::protocol::{LockKey, fold_prefix};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    Acquire,
    Extend,
    Release,
    Inspect,
    List,
    /// Release a lock that another caller holds.
    Force,
    /// Read the state of the nodes and the metrics.
    Admin,
}

impl Action {
    /// The actions that `*` stands for: everything that clients do with their own locks.
    pub(crate) const ORDINARY: [Self; 5] = [
        Self::Acquire,
        Self::Extend,
        Self::Release,
        Self::Inspect,
        Self::List,
    ];

    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Acquire => "acquire",
            Self::Extend => "extend",
            Self::Release => "release",
            Self::Inspect => "inspect",
            Self::List => "list",
            Self::Force => "force",
            Self::Admin => "admin",
        }
    }
}

impl FromStr for Action {
    type Err = PermissionError;

    fn from_str(text: &str) -> Result<Self, PermissionError> {
        let mut all = Self::ORDINARY.into_iter().chain([Self::Force, Self::Admin]);
        all.find(|action| action.as_str() == text)
            .ok_or_else(|| PermissionError::UnknownAction(text.chars().take(40).collect()))
    }
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// Allows actions on all locks whose keys start with a prefix. Written as
/// `acquire,extend,release:orders/`, or `admin`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Permission {
    actions: Vec<Action>,
    pub prefix: String,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PermissionError {
    #[error(
        "{0:?} is not an action; use acquire, extend, release, inspect, list, force, admin, or * for the first five"
    )]
    UnknownAction(String),
    #[error(
        "a permission has a colon, as in acquire,extend,release:orders/; write ACTIONS: for all locks"
    )]
    NoColon,
    #[error("admin concerns the gateway, not locks; write it alone and without a colon")]
    AdminWithPrefix,
    /// The message does not quote the token.
    #[error("this is a token; a permission looks like acquire,extend,release:orders/")]
    IsToken,
    #[error(
        "no key starts with this prefix, because keys start with neither a slash nor redlockd:"
    )]
    ImpossiblePrefix,
    #[error("the prefix must not end with *; orders/ already covers every key that starts with it")]
    Wildcard,
    #[error("the prefix has {0} bytes; keys have at most {max}", max = LockKey::MAX_BYTES)]
    TooLong(usize),
}

impl Permission {
    /// Returns whether `action` is allowed on all keys that start with `prefix`, which may be a
    /// whole key.
    pub(crate) fn covers(&self, action: Action, prefix: &str) -> bool {
        // Also match the normalised prefix. People write a space, as in `*: orders/`, or encode é
        // in another Unicode form than the gateway does.
        let folded = fold_prefix(&self.prefix);
        let is_under =
            prefix.starts_with(&self.prefix) || !folded.is_empty() && prefix.starts_with(&*folded);
        self.includes(action) && is_under
    }

    /// Returns whether the prefix contains another permission, as in `*:orders/, *:invoices/`.
    pub(crate) fn is_several(&self) -> bool {
        let rest = self.prefix.split(',').skip(1);
        rest.map(str::trim).any(|text| text.parse::<Self>().is_ok())
    }

    /// Returns whether `action` is allowed on some locks.
    pub(crate) fn includes(&self, action: Action) -> bool {
        self.actions.contains(&action)
    }
}

impl FromStr for Permission {
    type Err = PermissionError;

    fn from_str(text: &str) -> Result<Self, PermissionError> {
        if text == Action::Admin.as_str() {
            return Ok(Self {
                actions: vec![Action::Admin],
                prefix: String::new(),
            });
        }
        let (names, prefix) = text.split_once(':').ok_or(PermissionError::NoColon)?;
        if ApiToken::is_part_of(names) {
            return Err(PermissionError::IsToken);
        }
        let mut actions = Vec::new();
        for name in names.split(',').map(str::trim) {
            match name {
                "*" => actions.extend(Action::ORDINARY),
                name => actions.push(name.parse()?),
            }
        }
        if actions.contains(&Action::Admin) {
            Err(PermissionError::AdminWithPrefix)
        } else if prefix.starts_with('/') || prefix.starts_with(LockKey::RESERVED) {
            Err(PermissionError::ImpossiblePrefix)
        } else if prefix.ends_with('*') {
            Err(PermissionError::Wildcard)
        } else if prefix.len() > LockKey::MAX_BYTES {
            Err(PermissionError::TooLong(prefix.len()))
        } else {
            Ok(Self {
                actions,
                prefix: prefix.to_owned(),
            })
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_permission_covers_its_actions_on_keys_with_its_prefix() {
        let orders: Permission = "acquire, release:orders/".parse().unwrap();
        assert!(orders.covers(Action::Acquire, "orders/42"));
        assert!(orders.covers(Action::Release, "orders/"));
        assert!(!orders.covers(Action::Acquire, "order"));
        assert!(!orders.covers(Action::Extend, "orders/42"));
        let ordinary: Permission = "*:".parse().unwrap();
        let mut actions = Action::ORDINARY.iter();
        assert!(actions.all(|action| ordinary.covers(*action, "anything")));
        assert!(!ordinary.includes(Action::Force) && !ordinary.includes(Action::Admin));
        let with_blank: Permission = "*: orders/".parse().unwrap();
        assert!(with_blank.covers(Action::Acquire, "orders/42"));
        let blank: Permission = "*: ".parse().unwrap();
        assert!(!blank.covers(Action::Acquire, "orders/42"));
        let several: Permission = "*:orders/, *:invoices/".parse().unwrap();
        assert!(several.is_several() && !orders.is_several());
        let admin: Permission = "admin".parse().unwrap();
        assert!(admin.includes(Action::Admin));
    }

    #[test]
    fn a_malformed_permission_has_an_error_that_says_why() {
        let unknown = |name: &str| PermissionError::UnknownAction(name.into());
        for (text, error) in [
            ("acquire", PermissionError::NoColon),
            ("admin,list:", PermissionError::AdminWithPrefix),
            ("*:orders/*", PermissionError::Wildcard),
            ("*:/orders", PermissionError::ImpossiblePrefix),
            ("*:redlockd:x", PermissionError::ImpossiblePrefix),
            ("steal:orders/", unknown("steal")),
            (":orders/", unknown("")),
            (
                &format!("*:{}", "p".repeat(513)),
                PermissionError::TooLong(513),
            ),
        ] {
            assert_eq!(text.parse::<Permission>(), Err(error), "{text}");
        }
    }
}
