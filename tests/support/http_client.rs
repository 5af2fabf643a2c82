//! A small HTTP/1.1 client: one connection, one request at a time, responses with a known length.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;

use axum::http::{HeaderMap, HeaderName, HeaderValue};
use rustls::{ClientConfig, ClientConnection, StreamOwned};

use super::HttpResponse;
use super::wait::TIMEOUT;

/// Headers of a request.
pub type Headers<'a> = &'a [(&'a str, &'a str)];

/// An HTTP client that reuses its connection, and reconnects after a failure.
pub struct HttpClient {
    address: SocketAddr,
    tls: Option<Arc<ClientConfig>>,
    connection: Option<BufReader<Box<dyn ReadWrite>>>,
}

trait ReadWrite: Read + Write + Send {}
impl<T: Read + Write + Send> ReadWrite for T {}

impl HttpClient {
    pub fn new(address: SocketAddr) -> Self {
        Self {
            address,
            tls: None,
            connection: None,
        }
    }

    /// Returns a client that uses TLS. The server's certificate must be valid for `localhost`.
    pub fn over_tls(address: SocketAddr, tls: Arc<ClientConfig>) -> Self {
        Self {
            tls: Some(tls),
            ..Self::new(address)
        }
    }

    /// Sends a request without a body and reads the response.
    pub fn request(
        &mut self,
        method: &str,
        target: &str,
        headers: Headers,
    ) -> io::Result<HttpResponse> {
        self.request_with(method, target, headers, "")
    }

    /// Sends a request and reads the response. An empty `json` means that there is no body.
    pub fn request_with(
        &mut self,
        method: &str,
        target: &str,
        headers: Headers,
        json: &str,
    ) -> io::Result<HttpResponse> {
        self.send(method, target, headers, json)?;
        self.receive()
    }

    /// Reads the response to a request that was sent.
    pub fn receive(&mut self) -> io::Result<HttpResponse> {
        let mut connection = self.connection.take().expect("a request was sent");
        let response = read_response(&mut connection)?;
        self.connection = (response.header("connection") != Some("close")).then_some(connection);
        Ok(response)
    }

    /// Closes the connection, even if a response is in flight.
    pub fn hang_up(&mut self) {
        self.connection = None;
    }

    pub fn get(&mut self, target: &str) -> HttpResponse {
        self.request("GET", target, &[]).unwrap()
    }

    pub fn post(&mut self, target: &str) -> HttpResponse {
        self.request("POST", target, &[]).unwrap()
    }

    /// Sends a request and does not read the response. An empty `json` means that there is no body.
    pub fn send(
        &mut self,
        method: &str,
        target: &str,
        headers: Headers,
        json: &str,
    ) -> io::Result<()> {
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => self.connect()?,
        };
        let request = request_text(method, target, headers, json);
        connection.get_mut().write_all(request.as_bytes())?;
        self.connection = Some(connection);
        Ok(())
    }

    /// Sends more bytes after a request.
    pub fn send_more(&mut self, bytes: &[u8]) -> io::Result<()> {
        let connection = self.connection.as_mut().expect("a request was sent");
        connection.get_mut().write_all(bytes)
    }

    fn connect(&self) -> io::Result<BufReader<Box<dyn ReadWrite>>> {
        let stream = TcpStream::connect(self.address)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        let Some(tls) = &self.tls else {
            return Ok(BufReader::new(Box::new(stream)));
        };
        let name = "localhost".try_into().expect("it is a valid name");
        let tls = ClientConnection::new(Arc::clone(tls), name).map_err(io::Error::other)?;
        Ok(BufReader::new(Box::new(StreamOwned::new(tls, stream))))
    }
}

/// Serializes a request. An empty `json` means that there is no body.
pub fn request_text(method: &str, target: &str, headers: Headers, json: &str) -> String {
    let mut text = format!("{method} {target} HTTP/1.1\r\nHost: localhost\r\n");
    for (name, value) in headers {
        text += &format!("{name}: {value}\r\n");
    }
    if !json.is_empty() {
        let length = json.len();
        text += &format!("Content-Type: application/json\r\nContent-Length: {length}\r\n");
    }
    text + "\r\n" + json
}

fn read_response(connection: &mut impl BufRead) -> io::Result<HttpResponse> {
    let mut line = || -> io::Result<String> {
        let mut line = String::new();
        match connection.read_line(&mut line)? {
            0 => Err(io::ErrorKind::UnexpectedEof.into()),
            _ => Ok(line.trim_end().to_owned()),
        }
    };
    let status_line = line()?;
    let status = status_line.split(' ').nth(1);
    let status = status.and_then(|status| status.parse().ok());
    let mut headers = HeaderMap::new();
    while let Some((name, value)) = line()?.split_once(": ") {
        let name = HeaderName::try_from(name).map_err(io::Error::other)?;
        headers.append(
            name,
            HeaderValue::from_str(value).map_err(io::Error::other)?,
        );
    }
    let length = headers.get("Content-Length");
    let length = length.and_then(|length| length.to_str().ok()?.parse().ok());
    let mut body = vec![0; length.ok_or(io::ErrorKind::InvalidData)?];
    connection.read_exact(&mut body)?;
    let status = status.ok_or(io::ErrorKind::InvalidData)?;
    Ok(HttpResponse::new(status, headers, &body))
}
