//! Opens connections to a Redis server, with or without TLS. Callers set the timeouts.

use std::io;
use std::time::Duration;

use futures_util::future::select_ok;
use redis::aio::{MultiplexedConnection, PubSub};
use redis::{AsyncConnectionConfig, ConnectionAddr, RedisConnectionInfo, RedisResult};
use rustls::pki_types::ServerName;
use tokio::net::{TcpStream, lookup_host};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_util::either::Either;

use super::timeout::Step;
use super::{NodeAddress, tls};

/// A timeout that in effect disables those of the library, which are a second or less. Callers set
/// their own timeouts.
pub(super) const NEVER: Duration = Duration::from_secs(3600);

/// A connection, without TLS or with it.
pub(super) type Stream = Either<TcpStream, TlsStream<TcpStream>>;

/// Connects to the first address of the host that responds.
async fn socket(host: &str, port: u16) -> io::Result<TcpStream> {
    // Never queued behind another look-up, although each blocks a thread. The system retries a lost
    // query only after 5 s, and a moved address must be seen sooner, or a lock can be granted twice.
    let addresses = Step::Lookup.run(lookup_host((host, port))).await?;
    let tries: Vec<_> = addresses.map(TcpStream::connect).map(Box::pin).collect();
    if tries.is_empty() {
        return Err(io::ErrorKind::HostUnreachable.into());
    }
    let (socket, _) = Step::Connection.run(select_ok(tries)).await?;
    // Nagle's algorithm would delay a batch until the previous one is acknowledged.
    socket.set_nodelay(true)?;
    Ok(socket)
}

impl NodeAddress {
    /// Connects to whichever server the address leads to, and logs in.
    pub(super) async fn open(&self) -> RedisResult<MultiplexedConnection> {
        multiplex(self.dial().await?, self.connection_info().redis_settings()).await
    }

    pub(super) async fn open_pubsub(&self) -> RedisResult<PubSub> {
        PubSub::new(self.connection_info().redis_settings(), self.dial().await?).await
    }

    /// Connects to whichever server the address leads to. Every connection to a node begins here.
    pub(super) async fn dial(&self) -> io::Result<Stream> {
        match self.connection_info().addr() {
            ConnectionAddr::Tcp(host, port) => Ok(Either::Left(socket(host, *port).await?)),
            ConnectionAddr::TcpTls { host, port, .. } => {
                let config = self.tls().map_or_else(|| tls::DEFAULT.clone(), Ok);
                let connector = TlsConnector::from(config.map_err(io::Error::other)?);
                let name = ServerName::try_from(host.clone()).map_err(io::Error::other)?;
                let handshake = connector.connect(name, socket(host, *port).await?);
                let stream = Step::Connection.run(handshake).await;
                Ok(Either::Right(stream.map_err(tls::with_fixed_date)?))
            }
            _ => Err(io::ErrorKind::Unsupported.into()),
        }
    }
}

/// Logs in, and returns a connection that several tasks can share.
pub(super) async fn multiplex(
    stream: Stream,
    login: &RedisConnectionInfo,
) -> RedisResult<MultiplexedConnection> {
    let config = AsyncConnectionConfig::new().set_response_timeout(Some(NEVER));
    let (connection, driver) =
        MultiplexedConnection::new_with_config(login, stream, config).await?;
    // The task ends when the server closes the connection, or its last clone is dropped.
    tokio::spawn(driver);
    Ok(connection)
}
