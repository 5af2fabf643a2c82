//! The result of checking where the address of a node leads.

/// What a gateway does about an address that leads to another server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AddressChange {
    /// The gateway keeps the old server, because the new one cannot act as this node.
    Ignored,
    /// The gateway keeps the old server until the change is confirmed.
    Unconfirmed,
    /// The gateway counts neither server until the change is confirmed, because the new one is
    /// already voting.
    Suspended,
    /// The gateway has retired the old server.
    Followed,
}

impl AddressChange {
    /// Returns a description of the change for operators.
    pub(crate) fn describe(self) -> &'static str {
        match self {
            Self::Ignored => {
                "its address leads to another server, which is unsuitable or already in use: the gateway keeps the old one"
            }
            Self::Unconfirmed => {
                "its address leads to another server: the gateway switches to it if that lasts for 3 s"
            }
            Self::Suspended => {
                "its address leads to another server that votes under its name: the gateway counts neither, and switches to the new one if that lasts for 3 s"
            }
            Self::Followed => {
                "its address leads to another server: the gateway has retired the old one, and treats the new one like a restarted node"
            }
        }
    }
}
