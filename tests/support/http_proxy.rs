//! An HTTP proxy in front of a gateway, which can rewrite, delay and drop individual requests.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread::{self, sleep};
use std::time::Duration;

use super::listener::Listener;

/// The fault that is injected into one request.
#[derive(Clone, Copy, Debug)]
pub enum Fault {
    None,
    DelayRequest(Duration),
    DelayResponse(Duration),
    /// The connection closes after this time, and the gateway never gets the request.
    CutRequest(Duration),
    /// The gateway executes the request, and the connection closes this long after its response.
    CutResponse(Duration),
}

/// A proxy for requests without a body. It runs until it is dropped.
pub struct HttpProxy {
    listener: Listener,
    shared: Arc<Mutex<Shared>>,
}

struct Shared {
    decide: Box<dyn FnMut(&mut String) -> Fault + Send>,
    /// The number of the connection and the head of each request.
    requests: Vec<(usize, String)>,
}

impl HttpProxy {
    /// Starts a proxy. `decide` gets the head of each request, may change it, and returns the fault
    /// to inject.
    pub fn before(
        gateway: SocketAddr,
        decide: impl FnMut(&mut String) -> Fault + Send + 'static,
    ) -> Self {
        let shared = Arc::new(Mutex::new(Shared {
            decide: Box::new(decide),
            requests: Vec::new(),
        }));
        let (theirs, mut connections) = (Arc::clone(&shared), 0);
        let listener = Listener::start(move |client| {
            let (number, shared) = (connections, Arc::clone(&theirs));
            connections += 1;
            thread::spawn(move || forward(number, client, gateway, &shared));
            Ok(())
        });
        Self { listener, shared }
    }

    pub fn url(&self) -> String {
        format!("http://{}", self.listener.address)
    }

    /// Returns the number of the connection and the head of each request with this method.
    pub fn requests(&self, method: &str) -> Vec<(usize, String)> {
        let mut requests = self.shared.lock().unwrap().requests.clone();
        requests.retain(|(_, head)| head.starts_with(method));
        requests
    }
}

fn forward(
    number: usize,
    client: TcpStream,
    gateway: SocketAddr,
    shared: &Mutex<Shared>,
) -> io::Result<()> {
    let mut client = BufReader::new(client);
    let mut gateway = BufReader::new(TcpStream::connect(gateway)?);
    loop {
        let mut head = read_head(&mut client)?;
        let fault = {
            let mut shared = shared.lock().unwrap();
            shared.requests.push((number, head.clone()));
            (shared.decide)(&mut head)
        };
        if let Fault::DelayRequest(delay) | Fault::CutRequest(delay) = fault {
            sleep(delay);
        }
        if let Fault::CutRequest(_) = fault {
            return Ok(());
        }
        gateway.get_mut().write_all(head.as_bytes())?;
        let head = read_head(&mut gateway)?;
        let length = head
            .lines()
            .find_map(|line| line.strip_prefix("content-length: "));
        let mut body = vec![0; length.map_or(0, |length| length.parse().unwrap())];
        gateway.read_exact(&mut body)?;
        if let Fault::DelayResponse(delay) | Fault::CutResponse(delay) = fault {
            sleep(delay);
        }
        if let Fault::CutResponse(_) = fault {
            return Ok(());
        }
        let response = [head.as_bytes(), &body].concat();
        client.get_mut().write_all(&response)?;
    }
}

fn read_head(stream: &mut impl BufRead) -> io::Result<String> {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        if stream.read_line(&mut head)? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    Ok(head)
}
