//! The HTTP server: accepts connections, limits their number, and closes those that are too slow.

mod capacity;
mod listener;
mod tls;

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use axum::http::Request;
use axum::http::header::{CONNECTION, HeaderValue};
use axum::response::Response;
use axum_server::Server;
use axum_server::accept::Accept;
use bytes::{Buf, Bytes};
use futures_util::future::{BoxFuture, Either};
use hyper_util::rt::TokioTimer;
use prometheus::IntGauge;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;
use tokio_io_timeout::TimeoutStream;
use tokio_rustls::server::TlsStream;
use tokio_util::either::Either as EitherStream;
use tokio_util::sync::WaitForCancellationFutureOwned;
use tower::Service;
use tracing::{debug, warn};

pub(crate) use capacity::{Capacity, MAX_REFUSED};
pub(crate) use listener::bind;
pub use tls::{Tls, TlsFiles};
pub(crate) use tls::{check_validity, expiry};

use crate::auth::{ClientCertificate, ConnectionLimit, ConnectionPermit, Peer, TcpTimeout};
use crate::http::{LogThrottle, head_too_large, is_for_monitoring, too_many_connections};
use crate::ops::metrics::Metrics;
use crate::system;

/// Timeout for the head (request line and headers) of the first request. It is short, because
/// clients connect when they have a request to send.
pub const FIRST_HEAD_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for the head of a later request, which is also the idle timeout of a connection. Load
/// balancers close idle connections after up to 600 s. They have to close first, or they could send
/// a request on a connection that the gateway is closing.
const HEAD_TIMEOUT: Duration = Duration::from_secs(620);
/// Maximum size of a request head. hyper checks the size after reading, so a head of up to twice
/// this size may be accepted.
const MAX_HEAD_BYTES: usize = 16 * 1024;
/// Maximum number of headers. It is hyper's default, and not set, because hyper would then allocate
/// memory for each request.
const MAX_HEADERS: usize = 100;
/// The start of hyper's own response to a head over these limits. No body contains this line with
/// its CRLF, because JSON escapes both characters.
const HEAD_REFUSAL: &[u8] = b"HTTP/1.1 431 Request Header Fields Too Large\r\n";
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for a write to a client that is not reading its response. The kernel would wait forever
/// while the client stays connected.
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);

/// Accepts connections up to a limit, and performs the TLS handshake. Clones share the limit.
#[derive(Clone)]
pub struct Acceptor {
    max_connections: usize,
    limit: Arc<ConnectionLimit>,
    refused: Arc<Semaphore>,
    tls: Option<Tls>,
    refusal_log: Arc<LogThrottle>,
    first_head_timeout: Duration,
    metrics: Arc<Metrics>,
}

/// A guard that counts a connection as open until it is dropped.
struct Permit {
    open_connections: IntGauge,
    /// `None` if the connection is over the limit and gets an error response.
    served: Option<Arc<ConnectionPermit>>,
    _refused: Option<OwnedSemaphorePermit>,
}

/// Returns a server for the connections that `acceptor` accepts on `listener`.
pub fn server(
    listener: TcpListener,
    acceptor: Acceptor,
) -> io::Result<Server<SocketAddr, Acceptor>> {
    let first_head_timeout = acceptor.first_head_timeout;
    let mut server = axum_server::from_tcp(listener)?
        .acceptor(acceptor)
        .http1_only()
        .first_request_timeout(first_head_timeout)
        .accept_error_handler(log_accept_error);
    server
        .http_builder()
        .http1()
        .timer(TokioTimer::new())
        .header_read_timeout(HEAD_TIMEOUT)
        .max_buf_size(MAX_HEAD_BYTES);
    Ok(server)
}

fn log_accept_error(peer: Option<&SocketAddr>, error: &io::Error) {
    static THROTTLE: LazyLock<LogThrottle> = LazyLock::new(LogThrottle::default);
    // An error with a peer concerns a single connection. Metrics count those.
    if peer.is_none() && THROTTLE.is_due() {
        warn!("cannot accept connections: {error} (further errors are not logged for one second)");
    }
}

impl Acceptor {
    /// Creates an acceptor. It serves plain HTTP if `tls` is `None`.
    pub fn new(
        max_connections: usize,
        tls: Option<Tls>,
        first_head_timeout: Duration,
        metrics: Arc<Metrics>,
    ) -> Self {
        let capacity = Capacity::of(max_connections);
        Self::with_capacity(capacity, tls, first_head_timeout, metrics)
    }

    pub(crate) fn with_capacity(
        capacity: Capacity,
        tls: Option<Tls>,
        first_head_timeout: Duration,
        metrics: Arc<Metrics>,
    ) -> Self {
        Self {
            max_connections: capacity.served,
            limit: ConnectionLimit::new(capacity.served),
            refused: Arc::new(Semaphore::new(capacity.refused)),
            tls,
            refusal_log: Arc::default(),
            first_head_timeout,
            metrics,
        }
    }

    /// Acquires a permit for a new connection. Returns `None` if the connection has to be closed
    /// without a response.
    async fn permit(&self, address: IpAddr) -> Option<Permit> {
        let served = self.limit.acquire(address).await;
        let refused = match &served {
            Some(_) => None,
            None => Some(Arc::clone(&self.refused).try_acquire_owned().ok()?),
        };
        self.metrics.connections.inc();
        Some(Permit {
            open_connections: self.metrics.connections.clone(),
            served,
            _refused: refused,
        })
    }

    fn client_certificate(&self, transport: &Transport) -> Option<Arc<ClientCertificate>> {
        let EitherStream::Right(stream) = transport else {
            return None;
        };
        let chain = stream.get_ref().1.peer_certificates()?;
        let verifier = self.tls.as_ref()?.clients.as_ref()?.subscribe();
        ClientCertificate::of(chain, verifier).map(Arc::new)
    }

    async fn handshake(&self, mut tcp: Tcp) -> io::Result<Transport> {
        let Some(tls) = &self.tls else {
            return Ok(EitherStream::Left(tcp));
        };
        let handshake = async {
            // Detect plain HTTP: a request starts with an uppercase letter, and a TLS handshake
            // never does.
            let mut first = [0];
            if tcp.get_ref().peek(&mut first).await? == 1 && first[0].is_ascii_uppercase() {
                tls::refuse_plain_http(&mut tcp).await?;
                let error = rustls::Error::General("a client speaks HTTP without TLS".into());
                return Err(io::Error::other(error));
            }
            tls.handshake(tcp).await
        };
        let outcome = timeout(HANDSHAKE_TIMEOUT, handshake).await;
        match outcome.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())) {
            Ok(stream) => Ok(EitherStream::Right(Box::new(stream))),
            Err(error) => {
                let failure = tls::HandshakeFailure::of(&error);
                let reason = failure.as_str();
                self.metrics.tls_failures.with_label_values(&[reason]).inc();
                if failure.is_about_client_certificate() && self.refusal_log.is_due() {
                    let problem = tls::explain_refusal(&error);
                    warn!(
                        reason,
                        "a client certificate is refused: {problem} (further refusals are not logged for one second)"
                    );
                }
                debug!(reason, %error, "TLS handshake failed");
                Err(error)
            }
        }
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.open_connections.dec();
    }
}

impl<S: Send + 'static> Accept<TcpStream, S> for Acceptor {
    type Stream = Stream;
    type Service = ConnectionService<S>;
    type Future = BoxFuture<'static, io::Result<(Stream, ConnectionService<S>)>>;

    fn accept(&self, tcp: TcpStream, service: S) -> Self::Future {
        let acceptor = self.clone();
        Box::pin(async move {
            // A connection that the client has already reset has no peer address. It is still
            // served, because the client may have sent a release.
            let peer = tcp.peer_addr().map(|peer| peer.ip());
            // A listener on `[::]` reports an IPv4 client as `::ffff:10.0.0.7`.
            let address = peer.map_or(Ipv4Addr::UNSPECIFIED.into(), |ip| ip.to_canonical());
            let Some(permit) = acceptor.permit(address).await else {
                acceptor.metrics.limit_hit("connections");
                return Err(io::Error::other("too many connections"));
            };
            tcp.set_nodelay(true)?;
            let mut tcp = TimeoutStream::new(tcp);
            tcp.set_write_timeout(Some(WRITE_TIMEOUT));
            let evicted = permit.served.as_ref().map(|served| served.evicted.clone());
            let evicted = evicted.unwrap_or_default();
            let handshake = acceptor.handshake(Box::pin(tcp));
            let Some(transport) = evicted.run_until_cancelled(handshake).await else {
                acceptor.metrics.limit_hit("connections");
                return Err(io::ErrorKind::ConnectionAborted.into());
            };
            let transport = transport?;
            let certificate = acceptor.client_certificate(&transport);
            let served = permit.served.clone();
            let stream = Stream::new(transport, served, Arc::clone(&acceptor.metrics));
            let connection = Connection {
                peer: Peer {
                    address,
                    certificate,
                    permit: permit.served.clone(),
                    tcp_timeout: stream.tcp_timeout.clone(),
                },
                permit,
                first_head_deadline: Instant::now() + acceptor.first_head_timeout,
                has_request: AtomicBool::new(false),
                max_connections: acceptor.max_connections,
                metrics: acceptor.metrics,
            };
            let service = ConnectionService {
                service,
                connection: Arc::new(connection),
            };
            Ok((stream, service))
        })
    }
}

/// The service for one connection. Adds the [`Peer`] to each request and forwards it.
#[derive(Clone)]
pub struct ConnectionService<S> {
    service: S,
    connection: Arc<Connection>,
}

/// The state of one connection, dropped when the connection ends.
struct Connection {
    permit: Permit,
    peer: Peer,
    first_head_deadline: Instant,
    has_request: AtomicBool,
    max_connections: usize,
    metrics: Arc<Metrics>,
}

impl<S, B> Service<Request<B>> for ConnectionService<S>
where
    S: Service<Request<B>, Response = Response>,
    S::Future: Send + 'static,
{
    type Response = Response;
    type Error = S::Error;
    type Future = Either<S::Future, BoxFuture<'static, Result<Response, S::Error>>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.service.poll_ready(context)
    }

    fn call(&mut self, mut request: Request<B>) -> Self::Future {
        let connection = &self.connection;
        connection.has_request.store(true, Ordering::Relaxed);
        let is_probe = is_for_monitoring(request.uri().path());
        request.extensions_mut().insert(connection.peer.clone());
        if connection.permit.served.is_some() {
            return Either::Left(self.service.call(request));
        }
        // Probes are served even over the limit, because Kubernetes restarts a gateway that does
        // not respond to them.
        let probe = is_probe.then(|| self.service.call(request));
        let connection = Arc::clone(connection);
        Either::Right(Box::pin(async move {
            let mut response = match probe {
                Some(probe) => probe.await?,
                None => {
                    connection.metrics.limit_hit("connections");
                    too_many_connections(connection.max_connections)
                }
            };
            let close = HeaderValue::from_static("close");
            response.headers_mut().insert(CONNECTION, close);
            Ok(response)
        }))
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        let served = self.permit.served.as_ref();
        if served.is_some_and(|served| served.evicted.is_cancelled()) {
            self.metrics.limit_hit("connections");
        } else if !*self.has_request.get_mut() && self.first_head_deadline <= Instant::now() {
            self.metrics.limit_hit("first_head_time");
        }
    }
}

type Tcp = Pin<Box<TimeoutStream<TcpStream>>>;
type Transport = EitherStream<Tcp, Box<TlsStream<Tcp>>>;

/// The byte stream of a connection, with or without TLS.
pub struct Stream {
    transport: Transport,
    /// `None` if the connection is over the limit and gets an error response.
    served: Option<Arc<ConnectionPermit>>,
    /// Completes when the connection is evicted to make room for another one.
    evicted: Pin<Box<WaitForCancellationFutureOwned>>,
    tcp_timeout: TcpTimeout,
    /// Whether the client has closed its side.
    has_ended: bool,
    /// The unwritten part of the response to a head that is too large.
    head_refusal: Option<Bytes>,
    /// The current value of `TCP_USER_TIMEOUT` on the socket.
    user_timeout_ms: u32,
    metrics: Arc<Metrics>,
}

impl Stream {
    fn new(
        transport: Transport,
        served: Option<Arc<ConnectionPermit>>,
        metrics: Arc<Metrics>,
    ) -> Self {
        let evicted = served.as_ref().map(|served| served.evicted.clone());
        let evicted = evicted.unwrap_or_default();
        Self {
            transport,
            served,
            evicted: Box::pin(evicted.cancelled_owned()),
            tcp_timeout: TcpTimeout::default(),
            has_ended: false,
            head_refusal: None,
            user_timeout_ms: 0,
            metrics,
        }
    }

    /// Sets TCP_USER_TIMEOUT: how long sent data may stay unacknowledged before the kernel closes
    /// the connection.
    fn update_user_timeout(&mut self) {
        let timeout_ms = self.tcp_timeout.millis();
        if timeout_ms == self.user_timeout_ms {
            return;
        }
        self.user_timeout_ms = timeout_ms;
        let tcp = match &self.transport {
            EitherStream::Left(tcp) => tcp,
            EitherStream::Right(tls) => tls.get_ref().0,
        };
        // A failure is not fatal: a dead connection is only detected later.
        let timeout = Duration::from_millis(timeout_ms.into());
        if let Err(error) = system::set_unacknowledged_timeout(tcp.get_ref(), timeout) {
            debug!(%error, "failed to set TCP_USER_TIMEOUT");
        }
    }

    /// Fails if the connection has been evicted to make room for another one.
    fn check_evicted(&mut self, context: &mut Context<'_>) -> io::Result<()> {
        let may_be_evicted = |served: &Arc<ConnectionPermit>| !served.has_caller();
        if !self.served.as_ref().is_some_and(may_be_evicted) {
            return Ok(());
        }
        match self.evicted.as_mut().poll(context) {
            Poll::Ready(()) => Err(io::ErrorKind::ConnectionAborted.into()),
            Poll::Pending => Ok(()),
        }
    }

    /// Writes the problem document for a head that is too large.
    fn poll_refuse_head(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let rest = self.head_refusal.get_or_insert_with(|| {
            self.metrics.limit_hit("head");
            head_too_large(MAX_HEAD_BYTES, MAX_HEADERS).into()
        });
        while !rest.is_empty() {
            match ready!(Pin::new(&mut self.transport).poll_write(context, &rest[..]))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => rest.advance(written),
            }
        }
        Poll::Ready(Ok(()))
    }

    fn count_timeout<T>(&self, written: &Poll<io::Result<T>>) {
        if let Poll::Ready(Err(error)) = written
            && error.kind() == io::ErrorKind::TimedOut
        {
            self.metrics.limit_hit("write_time");
        }
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.check_evicted(context)?;
        let before = buffer.filled().len();
        let read = Pin::new(&mut self.transport).poll_read(context, buffer);
        let is_end = match read {
            Poll::Ready(Ok(())) => buffer.filled().len() == before,
            // A client that closes its socket with unread responses resets the connection.
            Poll::Ready(Err(_)) => true,
            Poll::Pending => false,
        };
        if is_end && !self.has_ended && buffer.remaining() > 0 {
            // hyper drops a request that it has already read if it sees EOF before the handler
            // starts. Delaying EOF by one poll lets the handler start, so the request is still
            // executed.
            self.has_ended = true;
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        read
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.check_evicted(context)?;
        self.update_user_timeout();
        // hyper itself rejects a head that is too large, without a body and without a hook to add
        // one. It closes the connection afterwards, so its response can be replaced here.
        let written = if bytes.starts_with(HEAD_REFUSAL) {
            self.poll_refuse_head(context).map_ok(|()| bytes.len())
        } else {
            Pin::new(&mut self.transport).poll_write(context, bytes)
        };
        self.count_timeout(&written);
        written
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.check_evicted(context)?;
        let flushed = Pin::new(&mut self.transport).poll_flush(context);
        self.count_timeout(&flushed);
        flushed
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.check_evicted(context)?;
        Pin::new(&mut self.transport).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt;

    use super::*;
    use crate::auth::CallerId;

    #[tokio::test]
    async fn a_permit_is_free_again_when_its_connection_ends() {
        let metrics = Arc::new(Metrics::new().unwrap());
        let acceptor = Acceptor::new(1, None, FIRST_HEAD_TIMEOUT, Arc::clone(&metrics));
        let first = acceptor.permit(ADDRESS).await.unwrap();
        let caller = CallerId::Address([127, 0, 0, 1].into());
        first.served.as_ref().unwrap().assign_to(&caller).unwrap();
        let mut refused = Vec::new();
        for _ in 0..MAX_REFUSED {
            refused.push(acceptor.permit(ADDRESS).await.unwrap());
        }
        assert!(refused.iter().all(|permit| permit.served.is_none()));
        assert!(acceptor.permit(ADDRESS).await.is_none());
        assert_eq!(metrics.connections.get(), 1 + MAX_REFUSED as i64);
        drop(first);
        assert!(acceptor.permit(ADDRESS).await.unwrap().served.is_some());
        drop(refused);
        assert_eq!(metrics.connections.get(), 0);
    }

    const ADDRESS: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

    /// Returns a stream and the client at its other end.
    async fn connect(metrics: &Arc<Metrics>) -> (Stream, TcpStream) {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let client = TcpStream::connect(address).await.unwrap();
        let mut tcp = TimeoutStream::new(listener.accept().await.unwrap().0);
        tcp.set_write_timeout(Some(WRITE_TIMEOUT));
        let transport = EitherStream::Left(Box::pin(tcp));
        (Stream::new(transport, None, Arc::clone(metrics)), client)
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn a_new_tcp_user_timeout_is_set_with_the_next_write() {
        use nix::sys::socket::{getsockopt, sockopt};

        let (mut stream, _client) = connect(&Arc::new(Metrics::new().unwrap())).await;
        for (timeout, expected_ms) in [(Duration::from_millis(1500), 1500), (Duration::ZERO, 0)] {
            stream.tcp_timeout.set(timeout);
            stream.write_all(b":").await.unwrap();
            let EitherStream::Left(tcp) = &stream.transport else {
                unreachable!("the stream has no TLS")
            };
            let timeout_ms = getsockopt(tcp.get_ref(), sockopt::TcpUserTimeout);
            assert_eq!(timeout_ms, Ok(expected_ms));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_that_reads_nothing_is_disconnected() {
        let metrics = Arc::new(Metrics::new().unwrap());
        let (mut stream, _client) = connect(&metrics).await;
        let error = loop {
            if let Err(error) = stream.write_all(&[0; 64 * 1024]).await {
                break error;
            }
        };
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
        let text = String::from_utf8(metrics.render().unwrap()).unwrap();
        assert!(text.contains("redlockd_limits_hit_total{limit=\"write_time\"} 1\n"));
    }
}
