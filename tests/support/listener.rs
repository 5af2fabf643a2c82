//! The accept loop of the proxies.

use std::io;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// Accepts connections on a loopback port until it is dropped.
pub struct Listener {
    pub address: SocketAddr,
    is_closed: Arc<AtomicBool>,
}

impl Listener {
    /// Starts a thread that passes each connection to `serve`. An error ends only that connection.
    pub fn start(mut serve: impl FnMut(TcpStream) -> io::Result<()> + Send + 'static) -> Self {
        let listener = TcpListener::bind(("127.0.0.1", 0)).unwrap();
        let address = listener.local_addr().unwrap();
        let is_closed = Arc::<AtomicBool>::default();
        let theirs = Arc::clone(&is_closed);
        std::thread::spawn(move || {
            let clients = listener.incoming();
            for client in clients.take_while(|_| !theirs.load(Ordering::Relaxed)) {
                let _ = client.and_then(&mut serve);
            }
        });
        Self { address, is_closed }
    }

    /// Keeps listening until the process ends. Returns the address.
    pub fn detach(self) -> SocketAddr {
        std::mem::ManuallyDrop::new(self).address
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        self.is_closed.store(true, Ordering::Relaxed);
        // Wakes the thread, which may have ended already.
        let _ = TcpStream::connect(self.address);
    }
}
