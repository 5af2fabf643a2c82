//! A client for server-sent events (`text/event-stream`).

use std::io::{BufRead, BufReader, ErrorKind, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use serde_json::Value;

use super::http_client::{Headers, request_text};
use super::wait::TIMEOUT;

/// A connection on which a gateway sends events. Each wait for an event has a deadline, after which
/// the test fails with the events so far.
pub struct EventStream {
    stream: BufReader<TcpStream>,
    pub timeout: Duration,
    seen: Vec<String>,
}

impl EventStream {
    /// Sends a request for events. An empty `json` means that it has no body.
    pub fn connect(gateway: SocketAddr, method: &str, target: &str, json: &str) -> Self {
        let accept = ("Accept", "text/event-stream");
        Self::open(gateway, &request_text(method, target, &[accept], json))
    }

    /// Sends a request for events with additional headers and no body.
    pub fn connect_with(gateway: SocketAddr, method: &str, target: &str, headers: Headers) -> Self {
        let headers = [headers, &[("Accept", "text/event-stream")]].concat();
        Self::open(gateway, &request_text(method, target, &headers, ""))
    }

    fn open(gateway: SocketAddr, request: &str) -> Self {
        let mut stream = TcpStream::connect(gateway).unwrap();
        stream.write_all(request.as_bytes()).unwrap();
        Self {
            stream: BufReader::new(stream),
            timeout: TIMEOUT,
            seen: Vec::new(),
        }
    }

    /// Returns the name and data of the next event, or `None` if the stream has ended.
    pub fn next(&mut self) -> Option<(String, Value)> {
        self.find(|_| true)
    }

    /// Returns the next event whose name `is_wanted`, or `None` if the stream ends first.
    pub fn find(&mut self, mut is_wanted: impl FnMut(&str) -> bool) -> Option<(String, Value)> {
        // One deadline for all reads, because heartbeats and other events keep arriving.
        let deadline = Instant::now() + self.timeout;
        std::iter::from_fn(|| self.read_event(deadline)).find(|(name, _)| is_wanted(name))
    }

    /// Returns the data of the next event called `name`, and the names of the events before it.
    pub fn until(&mut self, name: &str) -> (Value, Vec<String>) {
        let mut others = Vec::new();
        let event = self.find(|found| {
            others.extend((found != name).then(|| found.to_owned()));
            found == name
        });
        match event {
            Some((_, data)) => (data, others),
            None => panic!("the stream ended without {name}, after {:#?}", self.seen),
        }
    }

    fn read_event(&mut self, deadline: Instant) -> Option<(String, Value)> {
        let mut name = None;
        loop {
            let line = self.read_line(deadline)?;
            if line == "0\r\n" {
                return None;
            }
            // An error response has no events, and its connection stays open.
            if line.starts_with("HTTP/1.1 ") && !line.starts_with("HTTP/1.1 200") {
                return None;
            }
            if let Some(event) = line.strip_prefix("event: ") {
                name = Some(event.trim_end().to_owned());
            }
            if let Some(data) = line.strip_prefix("data: ") {
                let name = name.expect("an event has a name");
                self.seen.push(format!("{name} {}", data.trim_end()));
                return Some((name, serde_json::from_str(data).unwrap()));
            }
        }
    }

    /// Returns the next line, or `None` if the connection is closed or lost.
    fn read_line(&mut self, deadline: Instant) -> Option<String> {
        let mut line = String::new();
        loop {
            let left = deadline.saturating_duration_since(Instant::now());
            assert!(
                !left.is_zero(),
                "the event did not arrive within {:?}, after {:#?}",
                self.timeout,
                self.seen
            );
            // On macOS this fails once the connection is reset. The read then returns at once.
            let _ = self.stream.get_ref().set_read_timeout(Some(left));
            match self.stream.read_line(&mut line) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                Ok(0) | Err(_) => return None,
                Ok(_) => return Some(line),
            }
        }
    }
}
