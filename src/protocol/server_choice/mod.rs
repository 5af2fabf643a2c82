//! Which server a node is.

mod address_change;

pub use address_change::AddressChange;
