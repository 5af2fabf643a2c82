//! Small helpers that know nothing of locks, and import no other layer.

pub(crate) mod duration;
pub(crate) mod expiring_map;
pub(crate) mod files;
pub(crate) mod outbound;
pub(crate) mod toml_error;
pub(crate) mod warning;
