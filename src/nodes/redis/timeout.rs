//! A timeout that names the step at which it expired: name lookup, connection or response.
//!
//! One timeout covers a whole probe, which may or may not open a connection. So `dial` reports its
//! steps through a task-local variable.

use std::cell::Cell;
use std::mem::DropGuard;
use std::pin::pin;
use std::time::Duration;

use tokio::time::timeout;

use crate::nodes::Fault;

tokio::task_local! {
    static STEP: Cell<Step>;
}

/// What a call to a server waits for. It displays as the reason of a timeout.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Step {
    #[error("no result of the name lookup (DNS) in time")]
    Lookup,
    /// Includes the TLS handshake.
    #[error("no connection in time")]
    Connection,
    #[error("no response in time")]
    Response,
}

impl Step {
    /// Runs `work` as this step of the enclosing [`limit`], if there is one.
    pub(super) async fn run<T>(self, work: impl Future<Output = T>) -> T {
        self.begin();
        // Ends the step, even if it is cancelled.
        let _end = DropGuard::new(Self::Response, Self::begin);
        work.await
    }

    fn begin(self) {
        let _ = STEP.try_with(|step| step.set(self));
    }
}

/// Runs `work` with a timeout. The error is the step that was in progress.
pub(super) async fn limit<T>(time: Duration, work: impl Future<Output = T>) -> Result<T, Step> {
    let limited = async {
        // Pinned here, so that the step is read before the work is dropped.
        let work = pin!(work);
        timeout(time, work).await.map_err(|_| STEP.with(Cell::get))
    };
    STEP.scope(Cell::new(Step::Response), limited).await
}

/// Runs `work` with a timeout, which is reported as [`Fault::Lost`].
pub(super) async fn within<T>(
    time: Duration,
    work: impl Future<Output = Result<T, Fault>>,
) -> Result<T, Fault> {
    let result = limit(time, work).await;
    result.unwrap_or_else(|step| Err(Fault::Lost(step.to_string())))
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpSocket;

    use super::*;
    use crate::nodes::redis::NodeAddress;

    async fn expired_step(address: &str) -> Step {
        let address = NodeAddress::parse(&format!("redis://:password@{address}")).unwrap();
        let opened = limit(Duration::from_millis(100), address.open()).await;
        opened.map(drop).unwrap_err()
    }

    #[test]
    fn a_timeout_names_the_name_lookup() {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        let runtime = builder
            .enable_all()
            .max_blocking_threads(1)
            .build()
            .unwrap();
        // The lookup waits for the only thread that may block.
        let (_sender, receiver) = std::sync::mpsc::channel::<()>();
        runtime.spawn_blocking(move || receiver.recv());
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = format!("localhost:{}", listener.local_addr().unwrap().port());
        assert_eq!(runtime.block_on(expired_step(&address)), Step::Lookup);
    }

    #[tokio::test]
    #[cfg_attr(
        not(target_os = "linux"),
        ignore = "a full backlog may reset connections"
    )]
    async fn a_timeout_names_the_response_until_the_server_accepts_no_more_connections() {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let listener = socket.listen(1).unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let mut steps = Vec::new();
        for _ in 0..4 {
            steps.push(expired_step(&address).await);
        }
        steps.dedup();
        assert_eq!(steps, [Step::Response, Step::Connection]);
    }
}
