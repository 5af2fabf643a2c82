//! A TCP proxy that adds network latency in front of a server.

use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::sync::{Arc, Mutex, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use super::RedisServer;
use super::listener::Listener;

/// A proxy that delays all traffic. It runs until the process ends.
pub struct Distance {
    address: SocketAddr,
    round_trip: RoundTrip,
}

type RoundTrip = Arc<Mutex<Duration>>;

impl Distance {
    /// Starts a proxy with this round-trip time to `server`. Connecting also takes one round trip.
    pub fn to(server: &RedisServer, round_trip: Duration) -> Self {
        let round_trip = Arc::new(Mutex::new(round_trip));
        let shared = Arc::clone(&round_trip);
        let port = server.port();
        let listener = Listener::start(move |client| {
            let round_trip = Arc::clone(&shared);
            thread::spawn(move || join(client, port, round_trip));
            Ok(())
        });
        let address = listener.detach();
        Self {
            address,
            round_trip,
        }
    }

    /// Changes the round-trip time, also of open connections.
    pub fn set(&self, round_trip: Duration) {
        *self.round_trip.lock().unwrap() = round_trip;
    }

    pub fn url(&self) -> String {
        format!("redis://{}", self.address)
    }
}

/// Connects to the server, and starts forwarding both directions.
fn join(client: TcpStream, port: u16, round_trip: RoundTrip) -> io::Result<()> {
    let connecting = *round_trip.lock().unwrap();
    thread::sleep(connecting);
    let server = TcpStream::connect(("127.0.0.1", port))?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    forward(
        client.try_clone()?,
        server.try_clone()?,
        Arc::clone(&round_trip),
    );
    forward(server, client, Arc::clone(&round_trip));
    Ok(())
}

/// Starts forwarding one direction with half of the round-trip time.
fn forward(mut from: TcpStream, mut to: TcpStream, round_trip: RoundTrip) {
    let (sender, under_way) = mpsc::channel::<(Instant, Vec<u8>)>();
    thread::spawn(move || {
        let mut buffer = vec![0; 64 * 1024];
        while let Ok(length @ 1..) = from.read(&mut buffer) {
            let arrival = Instant::now() + *round_trip.lock().unwrap() / 2;
            if sender.send((arrival, buffer[..length].to_vec())).is_err() {
                break;
            }
        }
    });
    thread::spawn(move || {
        for (arrival, bytes) in under_way {
            thread::sleep(arrival.saturating_duration_since(Instant::now()));
            if to.write_all(&bytes).is_err() {
                break;
            }
        }
        let _ = to.shutdown(Shutdown::Both);
    });
}
