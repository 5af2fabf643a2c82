//! Sends a call to a Redis server and reads its reply, if possible on the task of the caller.
//!
//! A connection of the library has a task of its own, which each call has to wake, often on another
//! thread. With one caller, that costs 6 % of the lock cycles and 24 % more CPU time, not counting
//! the parser below. With 64 callers there is no difference.

use std::io;

use redis::aio::{ConnectionLike, MultiplexedConnection};
use redis::{Cmd, ErrorKind, Pipeline, RedisConnectionInfo, RedisFuture, RedisResult, Value};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::dial::{Stream, multiplex};

/// The deepest nesting of arrays in a reply of the voting script.
const MAX_DEPTH: u8 = 3;

/// A connection for one call at a time.
pub(crate) enum Transport {
    /// A call takes the socket, and puts it back after the reply. So a call that is dropped closes
    /// it, and no later call can read that reply as its own.
    Direct(Option<TcpStream>),
    /// A connection with TLS, or the one that calls share with the probes.
    Multiplexed(MultiplexedConnection),
}

impl Transport {
    /// Logs in on a new connection.
    pub(super) async fn log_in(stream: Stream, login: &RedisConnectionInfo) -> RedisResult<Self> {
        let Stream::Left(socket) = stream else {
            return multiplex(stream, login).await.map(Self::Multiplexed);
        };
        let mut transport = Self::Direct(Some(socket));
        if let Some(password) = login.password() {
            transport
                .call(redis::cmd("AUTH").arg(login.username()).arg(password))
                .await?;
        }
        if login.db() != 0 {
            transport.call(redis::cmd("SELECT").arg(login.db())).await?;
        }
        Ok(transport)
    }

    pub(crate) fn is_closed(&self) -> bool {
        matches!(self, Self::Direct(None))
    }

    /// Sends a call and returns its reply. A refusal of the server is an error.
    pub(crate) async fn call(&mut self, call: &Cmd) -> RedisResult<Value> {
        let reply = match self {
            Self::Direct(idle) => {
                let mut socket = idle
                    .take()
                    .ok_or(io::Error::from(io::ErrorKind::NotConnected))?;
                socket.write_all(&call.get_packed_command()).await?;
                let reply = read_reply(&mut socket).await?;
                *idle = Some(socket);
                reply
            }
            Self::Multiplexed(redis) => redis.send_packed_command(call).await?,
        };
        match reply {
            Value::ServerError(refusal) => Err(refusal.into()),
            reply => Ok(reply),
        }
    }
}

/// Reads until a reply is complete. The library's own reader would take 64 bytes at a time.
async fn read_reply(socket: &mut TcpStream) -> RedisResult<Value> {
    let mut bytes = Vec::with_capacity(32 * 1024);
    while socket.read_buf(&mut bytes).await? > 0 {
        if bytes.ends_with(b"\r\n") {
            let parsed = parse_resp(&mut &bytes[..], MAX_DEPTH);
            match parsed.map_or_else(|| redis::parse_redis_value(&bytes), Ok) {
                // The rest is still on its way.
                Err(error) if error.is_io_error() => {}
                reply => return reply,
            }
        }
    }
    Err(io::Error::from(io::ErrorKind::UnexpectedEof).into())
}

/// Parses a RESP integer, bulk string or array from the start of `bytes`. Returns `None` for other
/// types and for incomplete replies.
///
/// With the library's parser alone, one caller does 8 % fewer lock cycles, and lists take 12 % longer.
fn parse_resp(bytes: &mut &[u8], depth: u8) -> Option<Value> {
    let kind = *bytes.split_off_first()?;
    let digits = bytes.split_off(..bytes.iter().position(|byte| *byte == b'\r')?)?;
    *bytes = bytes.strip_prefix(b"\r\n")?;
    let number: i64 = std::str::from_utf8(digits).ok()?.parse().ok()?;
    match (kind, usize::try_from(number)) {
        (b':', _) => Some(Value::Int(number)),
        (b'$', Err(_)) => Some(Value::Nil),
        (b'$', Ok(length)) => {
            let string = bytes.split_off(..length)?;
            *bytes = bytes.strip_prefix(b"\r\n")?;
            Some(Value::BulkString(string.to_vec()))
        }
        (b'*', Ok(length)) => {
            let depth = depth.checked_sub(1)?;
            let items = (0..length).map(|_| parse_resp(bytes, depth));
            items.collect::<Option<_>>().map(Value::Array)
        }
        _ => None,
    }
}

impl ConnectionLike for Transport {
    fn req_packed_command<'a>(&'a mut self, call: &'a Cmd) -> RedisFuture<'a, Value> {
        Box::pin(self.call(call))
    }

    fn req_packed_commands<'a>(
        &'a mut self,
        _: &'a Pipeline,
        _: usize,
        _: usize,
    ) -> RedisFuture<'a, Vec<Value>> {
        Box::pin(async {
            Err((ErrorKind::Client, "a transport carries one call at a time").into())
        })
    }

    /// The library never asks for this.
    fn get_db(&self) -> i64 {
        0
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use proptest::collection::vec;
    use proptest::prelude::*;
    use proptest::sample::select;
    use proptest::test_runner::RngSeed;
    use tokio::net::TcpListener;
    use tokio::time::timeout;

    use super::*;

    const REPLY: &[u8] = b"*2\r\n:7\r\n$2\r\nAA\r\n";

    /// Returns a transport, and the socket at its other end.
    async fn connect() -> (Transport, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let socket = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
        let transport =
            Transport::log_in(Stream::Left(socket), &RedisConnectionInfo::default()).await;
        (transport.unwrap(), listener.accept().await.unwrap().0)
    }

    /// Drops a call after the server has sent this part of a reply.
    async fn assert_closed_after(call: &Cmd, received: &[u8]) {
        let (mut transport, mut server) = connect().await;
        server.write_all(received).await.unwrap();
        let dropped = timeout(Duration::from_millis(10), transport.call(call)).await;
        assert!(dropped.is_err() && transport.is_closed());
        assert!(transport.call(call).await.unwrap_err().is_io_error());
        // This ends only if the socket is closed or reset.
        let _ = server.read_to_end(&mut Vec::new()).await;
    }

    #[tokio::test]
    async fn a_call_that_is_dropped_at_any_point_closes_its_connection() {
        let larger_than_buffers = vec![b'a'; 32 << 20];
        assert_closed_after(redis::cmd("ECHO").arg(larger_than_buffers), b"").await;
        for length in 0..REPLY.len() {
            assert_closed_after(&redis::cmd("PING"), &REPLY[..length]).await;
        }
    }

    /// Generates what the voting script can reply, with many of RESP's own bytes in its strings.
    fn script_reply() -> impl Strategy<Value = Vec<u8>> {
        let head = |kind: char, length: usize| format!("{kind}{length}\r\n").into_bytes();
        let string = vec(select(&b"\r\n*$:-1a\0\xff"[..]), 0..12);
        let scalar = prop_oneof![
            Just(b"$-1\r\n".to_vec()),
            any::<i64>().prop_map(|number| format!(":{number}\r\n").into_bytes()),
            string.prop_map(move |bytes| [head('$', bytes.len()), bytes, b"\r\n".into()].concat()),
        ];
        scalar.prop_recursive(MAX_DEPTH.into(), 64, 3, move |item| {
            vec(item, 0..4).prop_map(move |items| [head('*', items.len()), items.concat()].concat())
        })
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            rng_seed: RngSeed::Fixed(1),
            failure_persistence: None,
            ..ProptestConfig::default()
        })]

        #[test]
        fn script_replies_are_read_as_the_library_reads_them_and_only_when_complete(
            reply in script_reply(),
        ) {
            let expected = redis::parse_redis_value(&reply).unwrap();
            prop_assert_eq!(parse_resp(&mut &reply[..], MAX_DEPTH), Some(expected));
            for length in 0..reply.len() {
                prop_assert_eq!(parse_resp(&mut &reply[..length], MAX_DEPTH), None);
            }
        }
    }

    #[test]
    fn other_replies_are_left_to_the_library() {
        let too_deep = "*1\r\n".repeat(4) + ":1\r\n";
        let too_long = format!("*{}\r\n", i64::MAX);
        for reply in [
            "+OK\r\n",
            "-1\r\n",
            "*1\r\n-ERR no\r\n",
            "*-1\r\n",
            &too_deep,
            &too_long,
        ] {
            assert_eq!(parse_resp(&mut reply.as_bytes(), MAX_DEPTH), None);
        }
    }

    #[tokio::test]
    async fn a_connection_is_used_again_after_a_refusal() {
        let (mut transport, mut server) = connect().await;
        let call = redis::cmd("PING");
        server.write_all(b"-BUSY now\r\n").await.unwrap();
        assert_eq!(
            transport.call(&call).await.unwrap_err().code(),
            Some("BUSY")
        );
        server.write_all(REPLY).await.unwrap();
        let reply: (u8, String) = call.query_async(&mut transport).await.unwrap();
        assert_eq!(reply, (7, "AA".to_owned()));
    }
}
