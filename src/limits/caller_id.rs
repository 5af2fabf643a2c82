//! What counts as one caller.

use std::fmt::{self, Display, Formatter};
use std::net::{IpAddr, Ipv6Addr};

use crate::protocol::OwnerLabel;

/// The key of the per-caller limits: the caller's name, or its IP address if it has no name.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum CallerId {
    Named(IdentitySource, OwnerLabel),
    Address(IpAddr),
}

impl Display for CallerId {
    fn fmt(&self, formatter: &mut Formatter) -> fmt::Result {
        match self {
            Self::Named(_, name) => name.as_str().fmt(formatter),
            Self::Address(address) => address.fmt(formatter),
        }
    }
}

impl CallerId {
    /// Returns the id of an IPv4 address, or of the /64 network of an IPv6 address. One client
    /// usually controls the whole /64.
    pub(crate) fn of_address(address: IpAddr) -> Self {
        Self::Address(match address.to_canonical() {
            IpAddr::V6(address) => {
                Ipv6Addr::from_bits(address.to_bits() & (u128::MAX << 64)).into()
            }
            address => address,
        })
    }
}

/// The source of a caller's name. Callers with the same name from different sources are different
/// callers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum IdentitySource {
    /// The gateway's own list of tokens and certificates.
    Credentials,
    /// The issuer of JSON Web Tokens.
    Issuer,
    /// The client certificate, if the gateway has no such list.
    Certificate,
}

impl IdentitySource {
    /// Returns the value of `known_by` in the audit log.
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Credentials => "tokens_file",
            Self::Issuer => "issuer",
            Self::Certificate => "certificate",
        }
    }
}
