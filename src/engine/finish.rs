//! Protects work from cancellation. axum drops the future of a request when its client disconnects,
//! but a release must run to completion.

use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::runtime::Handle;

use crate::ops::traces::in_current_span;

/// A future wrapper that guarantees completion. The inner future is polled by the current task; if
/// the wrapper is dropped early, it is spawned as a task of its own.
pub(crate) struct Finish<T: 'static>(Option<Pin<Box<dyn Future<Output = T> + Send>>>);

impl<T: 'static> Finish<T> {
    pub(crate) fn new(work: impl Future<Output = T> + Send + 'static) -> Self {
        Self(Some(Box::pin(in_current_span(work))))
    }
}

impl<T: 'static> Future for Finish<T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<T> {
        let mut work = self.0.take().expect("a future is not polled after its end");
        let polled = work.as_mut().poll(context);
        // If the poll panics, the future has already been taken, so `drop` does not spawn it.
        self.0 = polled.is_pending().then_some(work);
        polled
    }
}

impl<T: 'static> Drop for Finish<T> {
    fn drop(&mut self) {
        // Without a runtime, the process is about to exit.
        if let (Some(work), Ok(runtime)) = (self.0.take(), Handle::try_current()) {
            runtime.spawn(async move { drop(work.await) });
        }
    }
}
