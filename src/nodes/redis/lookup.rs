//! Resolves host names, with one look-up at a time for a name whose resolver has fallen silent.
//!
//! A look-up blocks a thread and cannot be cancelled, so a silent resolver would collect hundreds.
//! But a look-up must not wait for one whose query was merely lost: the system retries that only
//! after 5 s, and a gateway must see a moved address sooner, or two servers vote under one name.

use std::collections::BTreeMap;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::task::spawn_blocking;

/// A resolver counts as silent once it has answered no look-up of a name for this long.
const SILENT_AFTER: Duration = Duration::from_secs(5);

/// The host names of the configured nodes.
static NAMES: Mutex<BTreeMap<String, Arc<Name>>> = Mutex::new(BTreeMap::new());

#[derive(Default)]
struct Name {
    /// When the first look-up since the resolver's last answer began.
    unanswered_since: Mutex<Option<Instant>>,
    /// Held by the one look-up that may run while the resolver is silent.
    turn: Arc<tokio::sync::Mutex<()>>,
}

/// Returns the addresses of a host. Nothing is cached or shared, so they are never outdated.
pub(super) async fn resolve(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    if let Ok(ip) = host.parse() {
        return Ok(vec![SocketAddr::new(ip, port)]);
    }
    let name = Arc::clone(NAMES.lock().entry(host.to_owned()).or_default());
    let address = (host.to_owned(), port);
    name.look_up(move || Ok(address.to_socket_addrs()?.collect()))
        .await
}

impl Name {
    async fn look_up<T: Send + 'static>(
        self: Arc<Self>,
        query: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let since = *self
            .unanswered_since
            .lock()
            .get_or_insert_with(Instant::now);
        let mut turn = None;
        if since.elapsed() >= SILENT_AFTER {
            turn = Some(Arc::clone(&self.turn).lock_owned().await);
        }
        spawn_blocking(move || {
            let began = Instant::now();
            let found = query();
            // A quick error is an answer too.
            if found.is_ok() || began.elapsed() < SILENT_AFTER {
                *self.unanswered_since.lock() = None;
            }
            drop(turn);
            found
        })
        .await?
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{Sender, channel};

    use futures_util::FutureExt;

    use super::*;

    /// Begins a look-up and gives it up. Its query hangs for as long as the result is kept.
    fn abandon_look_up(name: &Arc<Name>) -> Sender<()> {
        let (respond, response) = channel();
        let look_up = Arc::clone(name).look_up(move || Ok(response.iter().count()));
        assert!(look_up.now_or_never().is_none());
        respond
    }

    fn is_running(query: &Sender<()>) -> bool {
        query.send(()).is_ok()
    }

    #[tokio::test]
    async fn a_lost_query_does_not_delay_the_next_look_up() {
        let name = Arc::default();
        assert!(
            [(); 2]
                .map(|()| abandon_look_up(&name))
                .iter()
                .all(is_running)
        );
    }

    #[tokio::test]
    async fn a_silent_resolver_gets_one_look_up_at_a_time_until_it_answers() {
        let name = Arc::<Name>::default();
        *name.unanswered_since.lock() = Some(Instant::now() - SILENT_AFTER);
        let queries = [(); 3].map(|()| abandon_look_up(&name));
        assert_eq!(queries.each_ref().map(is_running), [true, false, false]);
        drop(queries);
        Arc::clone(&name).look_up(|| Ok(())).await.unwrap();
        assert!(
            [(); 2]
                .map(|()| abandon_look_up(&name))
                .iter()
                .all(is_running)
        );
    }
}
