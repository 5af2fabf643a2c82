//! A TCP load balancer that sends new connections to gateways that are ready.

use std::io;
use std::net::{Shutdown, SocketAddr, TcpStream};

use super::HttpClient;
use super::listener::Listener;

/// A round-robin load balancer. It forwards connections until it is dropped.
pub struct Balancer {
    listener: Listener,
}

impl Balancer {
    pub fn before(mut gateways: Vec<SocketAddr>) -> Self {
        let listener = Listener::start(move |client| {
            // The readiness is checked for each connection. A balancer that checks less often
            // relies on the drain delay.
            let ready = gateways.iter().copied().find(|gateway| is_ready(*gateway));
            gateways.rotate_left(1);
            let gateway = ready.ok_or(io::ErrorKind::NotFound)?;
            join(client, TcpStream::connect(gateway)?)
        });
        Self { listener }
    }

    pub fn url(&self) -> String {
        format!("http://{}", self.listener.address)
    }

    pub fn client(&self) -> HttpClient {
        HttpClient::new(self.listener.address)
    }
}

fn is_ready(gateway: SocketAddr) -> bool {
    HttpClient::new(gateway)
        .request("GET", "/readyz", &[])
        .is_ok_and(|answer| answer.status == 200)
}

/// Copies data in both directions until both have ended.
fn join(client: TcpStream, gateway: TcpStream) -> io::Result<()> {
    for stream in [&client, &gateway] {
        stream.set_nodelay(true)?;
    }
    for (from, to) in [
        (client.try_clone()?, gateway.try_clone()?),
        (gateway, client),
    ] {
        std::thread::spawn(move || {
            let (mut from, mut to) = (from, to);
            // The other side must notice the end, even after an error.
            let _ = io::copy(&mut from, &mut to);
            let _ = to.shutdown(Shutdown::Write);
        });
    }
    Ok(())
}
