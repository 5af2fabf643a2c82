//! Tracks how long a request waits on purpose, which is not part of its response time.

use std::cell::Cell;
use std::time::Duration;

use futures_util::FutureExt;
use tokio::time::Instant;

tokio::task_local! {
    static WAITED: Cell<Duration>;
}

/// Runs the handler of a request. Also returns how long it has waited on purpose.
pub(super) fn measure<T>(handling: impl Future<Output = T>) -> impl Future<Output = (T, Duration)> {
    let measured = handling.map(|output| (output, WAITED.with(Cell::get)));
    WAITED.scope(Cell::default(), measured)
}

pub(super) fn add(time: Duration) {
    let _ = WAITED.try_with(|waited| waited.set(waited.get() + time));
}

/// Counts all the time that a future takes as waiting.
pub(super) fn during<T>(waiting: impl Future<Output = T>) -> impl Future<Output = T> {
    let began = Instant::now();
    waiting.inspect(move |_| add(began.elapsed()))
}
