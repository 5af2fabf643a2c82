//! What the gateway no longer uses, kept so that programs written against earlier versions of this
//! crate still compile. `tests/released/rust_api` checks that every path stays.
//!
//! Other modules refer to this one only to re-export its items at their former paths.

mod items;
mod methods;

pub use items::{
    Event, LogSettings, OUT_OF_MEMORY, RateLimited, UnknownAction, add_roots, init, to_learn,
};
