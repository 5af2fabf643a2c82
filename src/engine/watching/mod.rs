//! Streams of the state of locks: [`watch`] for one lock, and [`feed`] for all under a prefix. Both
//! only read the nodes, and compare a [`snapshot`] with the next one to name what has happened.

mod feed;
mod snapshot;
mod watch;

pub(crate) use feed::{Feed, FeedEvent, Feeds};
pub(crate) use snapshot::Snapshot;
pub(crate) use watch::{Watch, Watchers};
