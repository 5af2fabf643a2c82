//! A minimal HTTP/1.1 client for redlockd.

use std::io::Write;
use std::sync::Arc;

use httparse::Status;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::{CertificateDer, pem::PemObject};
use tokio_rustls::rustls::{ClientConfig, RootCertStore};

use crate::{Options, Result};

trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}
impl<T: AsyncRead + AsyncWrite + Unpin + Send> Stream for T {}

/// One connection.
pub struct Http {
    stream: Box<dyn Stream>,
    /// The header lines of every request.
    headers: String,
    buffer: Vec<u8>,
}

impl Http {
    /// Connects to the server of the caller with this number.
    pub async fn connect(options: &Options, caller: usize) -> Result<Self> {
        let address = options.address_of(caller);
        let tcp = TcpStream::connect(address).await?;
        tcp.set_nodelay(true)?;
        let stream: Box<dyn Stream> = match &options.certificate {
            None => Box::new(tcp),
            Some(file) => {
                let mut roots = RootCertStore::empty();
                roots.add(CertificateDer::from_pem_file(file)?)?;
                #[allow(
                    deprecated,
                    reason = "it only lacks key exchanges, which are not measured"
                )]
                let provider = tokio_rustls::rustls::crypto::ring::default_provider();
                let config = ClientConfig::builder_with_provider(Arc::new(provider))
                    .with_safe_default_protocol_versions()?
                    .with_root_certificates(roots);
                let tls = TlsConnector::from(Arc::new(config.with_no_client_auth()));
                Box::new(tls.connect(tcp.peer_addr()?.ip().into(), tcp).await?)
            }
        };
        let mut headers = format!("host: {address}\r\n");
        if let Some(file) = &options.token_file {
            let token = std::fs::read_to_string(file)?;
            headers += &format!("authorization: Bearer {}\r\n", token.trim());
        }
        Ok(Self {
            stream,
            headers,
            buffer: Vec::with_capacity(4096),
        })
    }

    /// Sends a request, such as `GET /`, with further header lines. Fails unless the status of the
    /// response is 200. Returns the header lines that name the lease.
    pub async fn send(&mut self, request: &str, headers: &str) -> Result<String> {
        let common = &self.headers;
        self.buffer.clear();
        write!(
            self.buffer,
            "{request} HTTP/1.1\r\n{common}{headers}content-length: 0\r\n\r\n"
        )?;
        self.stream.write_all(&self.buffer).await?;
        self.stream.flush().await?;
        self.buffer.clear();
        while self.stream.read_buf(&mut self.buffer).await? > 0 {
            if let Some(response) = parse(&self.buffer)? {
                return Ok(response);
            }
        }
        Err("the server has closed the connection".into())
    }
}

/// Returns the header lines that name a lease, or `None` if the response is not complete yet.
fn parse(bytes: &[u8]) -> Result<Option<String>> {
    let mut headers = [httparse::EMPTY_HEADER; 16];
    let mut head = httparse::Response::new(&mut headers);
    let Status::Complete(start) = head.parse(bytes)? else {
        return Ok(None);
    };
    if head.code != Some(200) {
        return Err(String::from_utf8_lossy(bytes).into());
    }
    let (mut length, mut lease) = (None, String::new());
    for header in head.headers {
        if header.name.eq_ignore_ascii_case("content-length") {
            length = Some(str::from_utf8(header.value)?.parse::<usize>()?);
        } else if matches!(header.name, "lease-id" | "fencing-token") {
            lease.extend([header.name, ": ", str::from_utf8(header.value)?, "\r\n"]);
        }
    }
    let end = start + length.ok_or("the response has no Content-Length")?;
    Ok((end <= bytes.len()).then_some(lease))
}
