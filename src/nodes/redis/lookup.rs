//! Resolves host names, with one look-up at a time for each name.
//!
//! A look-up blocks a thread and cannot be cancelled. If each new connection began its own, a
//! resolver that does not respond would collect hundreds. Nothing is cached, so that a moved
//! address is seen by the next look-up.

use std::collections::BTreeMap;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::broadcast;

type Found = Result<Vec<SocketAddr>, Arc<io::Error>>;

/// The look-ups in progress, by name. There is at most one for each configured node.
static RUNNING: Mutex<BTreeMap<String, broadcast::Sender<Found>>> = Mutex::new(BTreeMap::new());

/// Returns the addresses of a host. Cancel safe: the look-up goes on for the next caller.
pub(super) async fn resolve(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    if let Ok(ip) = host.parse() {
        return Ok(vec![SocketAddr::new(ip, port)]);
    }
    let mut result = join_or_start(host, |host| Ok((host, 0).to_socket_addrs()?.collect()))?;
    let found = result.recv().await.map_err(io::Error::other)?;
    let mut addresses = found.map_err(|error| io::Error::new(error.kind(), error))?;
    addresses
        .iter_mut()
        .for_each(|address| address.set_port(port));
    Ok(addresses)
}

fn join_or_start(
    host: &str,
    look_up: impl FnOnce(&str) -> Found + Send + 'static,
) -> io::Result<broadcast::Receiver<Found>> {
    let mut running = RUNNING.lock();
    if let Some(sender) = running.get(host) {
        return Ok(sender.subscribe());
    }
    let name = host.to_owned();
    std::thread::Builder::new().spawn(move || {
        let found = look_up(&name);
        if let Some(sender) = RUNNING.lock().remove(&name) {
            // All callers may have timed out.
            let _ = sender.send(found);
        }
    })?;
    let (sender, receiver) = broadcast::channel(1);
    running.insert(host.to_owned(), sender);
    Ok(receiver)
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::channel;

    use super::*;

    #[tokio::test]
    async fn callers_share_a_running_look_up_but_not_a_finished_one() {
        let [old, new] = [1, 2].map(|last| SocketAddr::from(([127, 0, 0, last], 0)));
        let (respond, response) = channel();
        drop(join_or_start("slow", move |_| {
            Ok(vec![response.recv().unwrap()])
        }));
        let ask = |name| join_or_start(name, move |_| Ok(vec![new])).unwrap();
        let mut joined = ask("slow");
        assert_eq!(ask("other").recv().await.unwrap().unwrap(), [new]);
        respond.send(old).unwrap();
        assert_eq!(joined.recv().await.unwrap().unwrap(), [old]);
        assert_eq!(ask("slow").recv().await.unwrap().unwrap(), [new]);
    }
}
