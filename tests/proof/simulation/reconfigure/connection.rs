//! The connection between `redlockd reconfigure` and a simulated server.

use std::sync::{Arc, Mutex};

use redlockd::nodes::{Copies, Fault, Maintenance, Overwritten, ServerStatus};
use redlockd::protocol::LockCopy;
use redlockd::protocol::node::Marker;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use crate::simulation::link::{CONNECT_TIMEOUT, Network};
use crate::simulation::server::Server;

/// A connection that delays and loses messages. Like TCP, it neither duplicates nor reorders
/// requests, and it ends when the server restarts.
pub struct Connection {
    server: Arc<Server>,
    network: Arc<Network>,
    /// The start of the server that accepted the connection.
    start: Mutex<Option<u64>>,
    /// Held by the request that is on its way.
    order: Arc<tokio::sync::Mutex<()>>,
    drops_locks: bool,
}

impl Connection {
    /// Creates it without connecting. With `drops_locks`, it acknowledges locks that it has not
    /// written.
    pub fn new(server: &Arc<Server>, network: &Arc<Network>, drops_locks: bool) -> Self {
        Self {
            server: Arc::clone(server),
            network: Arc::clone(network),
            start: Mutex::default(),
            order: Arc::default(),
            drops_locks,
        }
    }

    /// Runs `work` with the start of the server that accepted the connection.
    async fn call<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Server, u64) -> Option<T> + Send + 'static,
    ) -> Result<T, Fault> {
        let start = *self.start.lock().unwrap();
        let start = start.ok_or_else(|| Fault::NotSent("there is no connection".into()))?;
        self.exchange(move |server| work(server, start)).await
    }

    /// Runs `work` on the server, even if the command has timed out or was killed meanwhile.
    async fn exchange<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Server) -> Option<T> + Send + 'static,
    ) -> Result<T, Fault> {
        let deadline = Instant::now() + CONNECT_TIMEOUT;
        let (there, back) = (self.network.delay(), self.network.delay());
        let request_lost = self.network.happens(self.network.scenario.lost_one_in);
        let reply_lost = self.network.happens(self.network.scenario.lost_one_in);
        let (server, order) = (Arc::clone(&self.server), Arc::clone(&self.order));
        let (reply, replied) = oneshot::channel();
        tokio::spawn(async move {
            if request_lost {
                return;
            }
            let turn = order.lock().await;
            sleep(there).await;
            server.awake().await;
            let done = work(&server);
            drop(turn);
            sleep(back).await;
            if !reply_lost {
                // The command may have stopped waiting.
                let _ = reply.send(done);
            }
        });
        if let Ok(Ok(done)) = timeout_at(deadline, replied).await {
            return done.ok_or_else(|| Fault::Lost("the connection is closed".into()));
        }
        sleep_until(deadline).await;
        Err(Fault::Lost("no answer in time".into()))
    }
}

#[async_trait::async_trait]
impl Maintenance for Connection {
    async fn connect(&self) -> Result<(), Fault> {
        let start = self.exchange(|server| server.start()).await?;
        *self.start.lock().unwrap() = Some(start);
        Ok(())
    }

    async fn status(&self) -> Result<ServerStatus, Fault> {
        self.call(|server, start| server.status(start)).await
    }

    async fn copies(&self, _lock_prefix: &str, _cursor: Option<&str>) -> Result<Copies, Fault> {
        let read = |server: &Server, start: u64| {
            Some(Copies {
                locks: server.copies(start)?,
                now_us: server.now_us(),
                ..Copies::default()
            })
        };
        self.call(read).await
    }

    async fn overwrite(
        &self,
        expected: &Marker,
        _lock_prefix: &str,
        locks: &[LockCopy],
    ) -> Result<Overwritten, Fault> {
        let (expected, mut locks) = (expected.clone(), locks.to_vec());
        if self.drops_locks {
            locks.clear();
        }
        let write = move |server: &Server, start: u64| server.overwrite(start, &expected, &locks);
        Ok(if self.call(write).await? {
            Overwritten::All
        } else {
            Overwritten::Refused
        })
    }

    async fn switch(
        &self,
        expected: Option<&Marker>,
        marker: Option<&Marker>,
        before: Option<&Marker>,
    ) -> Result<bool, Fault> {
        let (expected, marker, before) = (expected.cloned(), marker.cloned(), before.cloned());
        let switch = move |server: &Server, start: u64| {
            server.switch(start, expected.as_ref(), marker.as_ref(), before.as_ref())
        };
        self.call(switch).await
    }
}
