//! Checks over a new connection whether the address of a node still leads to its server.

use std::time::Duration;

use parking_lot::Mutex;
use redis::InfoDict;
use redis::aio::MultiplexedConnection;
use tokio::time::Instant;

use super::connection::{Connector, within};
use super::fault::connect_fault;
use super::info;
use super::script::MARKER;
use crate::nodes::{AddressChange, Fault, OtherServer};

/// The minimum interval between checks of a TLS address, because a TLS handshake costs the server
/// milliseconds. It is just under a second, because a one-second timer may fire slightly early.
const TLS_CHECK_INTERVAL: Duration = Duration::from_millis(950);

/// The state of the periodic check of one address.
#[derive(Default)]
pub(crate) struct Following {
    began: Mutex<Option<Instant>>,
    /// The result of the last check that got a response, while the gateway keeps the old server.
    change: Mutex<Option<AddressChange>>,
}

impl Following {
    /// Returns whether the old server must not vote, because another server is voting under its
    /// name.
    pub(crate) fn is_suspended(&self) -> bool {
        *self.change.lock() == Some(AddressChange::Suspended)
    }

    /// Checks the address, and switches to the new server once that is decided. If the check fails,
    /// returns the previous result.
    pub(crate) async fn check(&self, connector: &Connector) -> Option<AddressChange> {
        if !self.is_due(connector) {
            return *self.change.lock();
        }
        match within(connector.connect_timeout(), inspect(connector)).await {
            Ok(Some((AddressChange::Followed, redis))) => {
                connector.follow(redis).await;
                *self.change.lock() = None;
                return Some(AddressChange::Followed);
            }
            Ok(found) => *self.change.lock() = found.map(|(change, _)| change),
            Err(_) => {}
        }
        *self.change.lock()
    }

    fn is_due(&self, connector: &Connector) -> bool {
        let has_tls = connector.settings.address.is_tls();
        let mut began = self.began.lock();
        let is_due = !has_tls || began.is_none_or(|began| began.elapsed() >= TLS_CHECK_INTERVAL);
        if is_due {
            *began = Some(Instant::now());
        }
        is_due
    }
}

/// Opens a new connection. If it reaches another server while the old one still responds, returns
/// the decision and the connection. A server that no longer responds is replaced by the probes
/// instead.
async fn inspect(
    connector: &Connector,
) -> Result<Option<(AddressChange, MultiplexedConnection)>, Fault> {
    let Connector {
        settings, server, ..
    } = connector;
    let (node, addresses) = (settings.address.name().as_str(), &settings.addresses);
    let (Ok(_), Some(agreement)) = (server.connection(), settings.names.agreement()) else {
        addresses.stays(node);
        return Ok(None);
    };
    let mut redis = connector.open().await.map_err(connect_fault)?;
    let about = redis::cmd("INFO")
        .arg("server")
        .query_async(&mut redis)
        .await;
    let about: InfoDict = about.map_err(connect_fault)?;
    let run_id: String = about.get("run_id").unwrap_or_default();
    if server.is(&run_id)
        || !server
            .responds_within(connector.connect_timeout() / 2)
            .await
    {
        addresses.stays(node);
        return Ok(None);
    }
    if info::facts(&mut redis, false)
        .await?
        .check_fitness()
        .is_err()
    {
        addresses.stays(node);
        return Ok(Some((AddressChange::Ignored, redis)));
    }
    let marker = redis::cmd("GET").arg(MARKER).query_async(&mut redis).await;
    let marker: Option<String> = marker.map_err(connect_fault)?;
    let other = OtherServer {
        marker: marker.as_deref(),
        run_id: &run_id,
        now_us: settings.clock.estimate_us(),
    };
    Ok(Some((addresses.leads_to(node, agreement, &other), redis)))
}
