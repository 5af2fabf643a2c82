#![doc = include_str!("../README.md")]
#![deny(missing_docs)]
#![forbid(unsafe_code)]

mod api;
mod background;
mod builder;
mod client;
mod clock;
// Like `proxy`, this is not part of the public API.
#[doc(hidden)]
pub mod common;
mod driver;
mod error;
mod files;
mod guard;
mod hand_over;
mod hedges;
mod http;
mod lease;
mod lock;
mod machine;
mod no_crypto;
// The redlockd program uses this module for its other requests. It is not part of the public API.
#[doc(hidden)]
pub mod proxy;
mod release;
mod status;
mod tls;
mod token;
mod work;

pub use builder::ClientBuilder;
pub use client::Client;
pub use error::{Error, Loss, Outage};
pub use guard::Guard;
pub use lease::Lease;
pub use lock::Lock;
pub use reqwest::Url;
pub use rustls;
pub use status::{Holder, ReleaseRequest, Resource, State, Status, Waiter};
pub use token::TokenSource;

/// The error of a function that the caller passes to the client.
pub type BoxError = Box<dyn std::error::Error + Send + Sync>;
