//! The address of a node, which may move between two servers that both stay alive.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::time::Instant;

use super::server::Server;

pub struct Address {
    /// The server that new connections reach, the other server, and since when it has to stay.
    state: Mutex<([Arc<Server>; 2], Instant)>,
}

impl Address {
    pub fn new(server: &Arc<Server>) -> Arc<Self> {
        let servers = [Arc::clone(server), server.spare()];
        let state = Mutex::new((servers, Instant::now()));
        Arc::new(Self { state })
    }

    pub fn server(&self) -> Arc<Server> {
        Arc::clone(&self.state.lock().unwrap().0[0])
    }

    /// Keeps the address where it is, as if it had just switched.
    pub fn hold(&self) {
        self.state.lock().unwrap().1 = Instant::now();
    }

    /// Points the address to the other server, unless it last switched less than `shortest` ago.
    pub fn switch(&self, shortest: Duration) {
        let (servers, since) = &mut *self.state.lock().unwrap();
        if shortest <= since.elapsed() {
            servers.reverse();
            *since = Instant::now();
        }
    }
}
