//! The role of a server, which its marker stores as part of the node name.
//!
//! No valid node name contains a space, so gateways of every version refuse a sealed or retired
//! server. The strings in this file are a stored format. `handshake.lua` and `retire.lua` have the
//! prefix of a retired server too.

use std::fmt;

use super::Marker;

const RETIRED: &str = "no longer ";
const SEALED: &str = " (sealed by redlockd reconfigure)";
const LEAVING: &str = " (leaving)";

/// What a server is to its cluster, with the name of its node. It displays as [`Marker::node`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role<'a> {
    /// Votes, or will vote after its quarantine.
    Voter(&'a str),
    /// Does not vote during a change, and is on the new list of nodes.
    Sealed(&'a str),
    /// Does not vote during a change, and is retired by its commit.
    SealedToLeave(&'a str),
    /// Has left the list of nodes, or its address leads to another server.
    Retired(&'a str),
}

impl Marker {
    pub(crate) fn role(&self) -> Role<'_> {
        if let Some(name) = self.node.strip_prefix(RETIRED) {
            return Role::Retired(name);
        }
        let Some(name) = self.node.strip_suffix(SEALED) else {
            return Role::Voter(&self.node);
        };
        name.strip_suffix(LEAVING)
            .map_or(Role::Sealed(name), Role::SealedToLeave)
    }

    /// Returns whether this marker is a seal, which keeps the node from voting during a change. Its
    /// `ready_at_ms` is the stamp: a past time that identifies the run of the command.
    pub fn is_sealed(&self) -> bool {
        matches!(self.role(), Role::Sealed(_) | Role::SealedToLeave(_))
    }

    pub(crate) fn is_retired(&self) -> bool {
        matches!(self.role(), Role::Retired(_))
    }

    /// Returns whether the server is neither sealed nor retired. It may be in quarantine.
    pub(crate) fn is_voter(&self) -> bool {
        matches!(self.role(), Role::Voter(_))
    }
}

impl fmt::Display for Role<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Voter(name) => f.write_str(name),
            Self::Sealed(name) => write!(f, "{name}{SEALED}"),
            Self::SealedToLeave(name) => write!(f, "{name}{LEAVING}{SEALED}"),
            Self::Retired(name) => write!(f, "{RETIRED}{name}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_role_is_read_and_written_as_format_3_stores_it() {
        for (role, stored) in [
            (Role::Voter("a"), "a"),
            (Role::Sealed("a"), "a (sealed by redlockd reconfigure)"),
            (
                Role::SealedToLeave("a"),
                "a (leaving) (sealed by redlockd reconfigure)",
            ),
            (Role::Retired("a"), "no longer a"),
        ] {
            let text = format!("1|{stored}|run|0|1000|500|250|0|0123456789abcdef|0");
            assert_eq!(text.parse::<Marker>().unwrap().role(), role);
            assert_eq!(role.to_string(), stored);
        }
    }
}
