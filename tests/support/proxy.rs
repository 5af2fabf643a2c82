//! A TCP proxy in front of a Redis server. It can delay, drop or truncate replies, and simulate a
//! partition.

use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::sync::{Arc, Condvar, Mutex, MutexGuard};

use super::RedisServer;
use super::listener::Listener;

/// A proxy that forwards everything by default. It runs until it is dropped.
pub struct Proxy {
    listener: Listener,
    orders: Arc<Orders>,
}

#[derive(Default)]
struct Orders {
    given: Mutex<Given>,
    changed: Condvar,
}

/// The fault that is injected into the next reply on a connection.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Fate {
    #[default]
    Passes,
    /// The reply is delayed, with everything after it.
    IsHeld,
    /// The reply is lost and the connection is closed.
    IsLost,
    /// Half of the reply arrives, then the connection is closed.
    IsBroken,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Way {
    Request,
    Reply,
}

#[derive(Default)]
struct Given {
    /// The fault for the reply to the next request that contains this string.
    next: Option<(String, Fate)>,
    /// Replies that contain this string are delayed.
    held_text: Option<String>,
    /// A request that contains this string is lost, and its connection is closed.
    fatal_text: Option<String>,
    held: usize,
    release_reply: bool,
    /// Whether all data in this direction is dropped. Affected connections are closed afterwards.
    loses_requests: bool,
    loses_replies: bool,
    lost: usize,
    /// The ports of the servers. The first one gets the next connection.
    ports: Vec<u16>,
    /// Strings that are replaced in requests and replies, and their replacements.
    replacements: Vec<(String, String)>,
}

impl Proxy {
    pub fn before(server: &RedisServer) -> Self {
        let orders = Arc::<Orders>::default();
        orders.given().ports = vec![server.port()];
        let theirs = Arc::clone(&orders);
        let listener = Listener::start(move |client| {
            let server = TcpStream::connect(("127.0.0.1", theirs.next_port()))?;
            join(client, server, &theirs)
        });
        Self { listener, orders }
    }

    /// Routes new connections to another server.
    pub fn route_to(&self, server: &RedisServer) {
        self.lead_in_turn_to(&[server]);
    }

    /// Routes new connections to these servers round-robin, like a DNS name with several addresses.
    pub fn lead_in_turn_to(&self, servers: &[&RedisServer]) {
        self.orders.given().ports = servers.iter().map(|server| server.port()).collect();
    }

    /// Hides this field in the server's `INFO` replies.
    pub fn hide_info_field(&self, name: &str) {
        self.replace(&format!("\n{name}:"), &format!("\n_{}:", &name[1..]));
    }

    /// Replaces a string in requests and replies by another of the same length.
    pub fn replace(&self, old: &str, new: &str) {
        assert_eq!(old.len(), new.len());
        let replacement = (old.to_owned(), new.to_owned());
        self.orders.given().replacements.push(replacement);
    }

    pub fn url(&self) -> String {
        format!("redis://{}", self.listener.address)
    }

    /// Delays the reply to the next request that contains `text`, until [`Proxy::release_reply`] is
    /// called.
    pub fn hold_reply_to(&self, text: &str) {
        self.orders.given().next = Some((text.to_owned(), Fate::IsHeld));
    }

    /// Delays all replies that contain `text`, until [`Proxy::release_reply`] is called.
    pub fn hold_replies_with(&self, text: &str) {
        self.orders.given().held_text = Some(text.to_owned());
    }

    /// Returns the number of replies that were delayed.
    pub fn held(&self) -> usize {
        self.orders.given().held
    }

    pub fn release_reply(&self) {
        self.orders.given().release_reply = true;
        self.orders.changed.notify_all();
    }

    /// Drops the reply to the next request that contains `text`.
    pub fn lose_reply_to(&self, text: &str) {
        self.orders.given().next = Some((text.to_owned(), Fate::IsLost));
    }

    /// Drops all requests that contain `text`, and closes their connections. `None` ends that.
    pub fn lose_requests_with(&self, text: Option<&str>) {
        self.orders.given().fatal_text = text.map(str::to_owned);
    }

    /// Truncates the reply to the next request that contains `text`.
    pub fn break_reply_to(&self, text: &str) {
        self.orders.given().next = Some((text.to_owned(), Fate::IsBroken));
    }

    /// Sets whether all data is dropped in each direction, as in a partition. Connections that have
    /// lost data are closed afterwards.
    pub fn cut(&self, requests: bool, replies: bool) {
        let mut given = self.orders.given();
        (given.loses_requests, given.loses_replies) = (requests, replies);
    }

    /// Returns the number of lost requests and replies.
    pub fn lost(&self) -> usize {
        self.orders.given().lost
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.release_reply();
    }
}

impl Orders {
    fn given(&self) -> MutexGuard<'_, Given> {
        self.given.lock().unwrap()
    }

    fn next_port(&self) -> u16 {
        let mut given = self.given();
        let port = given.ports[0];
        given.ports.rotate_left(1);
        port
    }

    fn replace_in(&self, data: &mut [u8]) {
        for (old, new) in &self.given().replacements {
            let mut parts = data.windows(old.len());
            if let Some(start) = parts.position(|part| part == old.as_bytes()) {
                data[start..][..new.len()].copy_from_slice(new.as_bytes());
            }
        }
    }

    fn loses(&self, request: &[u8]) -> bool {
        let mut given = self.given();
        let is_lost = given.fatal_text.iter().any(|text| contains(request, text));
        given.lost += usize::from(is_lost);
        is_lost
    }

    /// Takes the pending fault for the reply to this request, if the request matches.
    fn fate_of_reply_to(&self, request: &[u8]) -> Option<Fate> {
        self.given()
            .next
            .take_if(|(text, _)| contains(request, text))
            .map(|(_, fate)| fate)
    }

    /// Blocks while the reply is delayed. Returns whether it is forwarded to the client.
    fn passes(&self, reply: &[u8], fate: Fate) -> bool {
        let has_held_text = self
            .given()
            .held_text
            .as_ref()
            .is_some_and(|text| contains(reply, text));
        if fate == Fate::IsHeld || has_held_text {
            self.given().held += 1;
            drop(
                self.changed
                    .wait_while(self.given(), |given| !given.release_reply)
                    .unwrap(),
            );
        }
        self.given().lost += usize::from(fate == Fate::IsLost);
        fate != Fate::IsLost
    }

    fn way_is_cut(&self, way: Way) -> bool {
        let given = self.given();
        if way == Way::Request {
            given.loses_requests
        } else {
            given.loses_replies
        }
    }
}

fn contains(bytes: &[u8], text: &str) -> bool {
    bytes
        .windows(text.len())
        .any(|part| part == text.as_bytes())
}

/// Starts one thread for each direction.
fn join(client: TcpStream, server: TcpStream, orders: &Arc<Orders>) -> io::Result<()> {
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let fate = Arc::<Mutex<Fate>>::default();
    let (from_client, to_server) = (client.try_clone()?, server.try_clone()?);
    let (of_requests, of_replies) = (
        (Arc::clone(orders), Arc::clone(&fate)),
        (Arc::clone(orders), fate),
    );
    std::thread::spawn(move || {
        let (orders, next) = of_requests;
        let cut = || orders.way_is_cut(Way::Request);
        forward(from_client, to_server, cut, |request| {
            orders.replace_in(request);
            if orders.loses(request) {
                return Passage::None;
            }
            orders
                .fate_of_reply_to(request)
                .into_iter()
                .for_each(|fate| *next.lock().unwrap() = fate);
            Passage::Whole
        })
    });
    std::thread::spawn(move || {
        let (orders, next) = of_replies;
        let cut = || orders.way_is_cut(Way::Reply);
        forward(server, client, cut, |reply| {
            orders.replace_in(reply);
            let fate = std::mem::take(&mut *next.lock().unwrap());
            match (orders.passes(reply, fate), fate) {
                (false, _) => Passage::None,
                (true, Fate::IsBroken) => Passage::Half,
                (true, _) => Passage::Whole,
            }
        })
    });
    Ok(())
}

/// How much of the data may pass.
#[derive(PartialEq, Eq)]
enum Passage {
    Whole,
    Half,
    None,
}

/// Forwards data until one side closes, data was not passed completely, or a cut that lost data is
/// over.
fn forward(
    mut from: TcpStream,
    mut to: TcpStream,
    is_cut: impl Fn() -> bool,
    mut passage: impl FnMut(&mut [u8]) -> Passage,
) {
    let mut buffer = vec![0; 64 * 1024];
    let mut swallowed = false;
    while let Ok(length @ 1..) = from.read(&mut buffer) {
        if is_cut() {
            swallowed = true;
            continue;
        }
        let passage = passage(&mut buffer[..length]);
        let passes = if passage == Passage::Half {
            length / 2
        } else {
            length
        };
        if swallowed
            || passage == Passage::None
            || to.write_all(&buffer[..passes]).is_err()
            || passage == Passage::Half
        {
            break;
        }
    }
    // The other side may have closed first.
    let _ = (from.shutdown(Shutdown::Both), to.shutdown(Shutdown::Both));
}
