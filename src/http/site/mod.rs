//! The web site of a gateway: the web UI, and the guides from `docs/`.

mod guides;
mod markdown;
mod pages;
mod web_ui;

pub(crate) use guides::{errors, guide};
pub(crate) use web_ui::router;
