//! Checks over a new connection whether the address of a node still leads to its server.

use std::time::Duration;

use parking_lot::Mutex;
use redis::InfoDict;
use redis::aio::MultiplexedConnection;
use tokio::time::Instant;

use super::connection::Connector;
use super::fault::connect_fault;
use super::info;
use super::script::MARKER;
use super::timeout::within;
use crate::nodes::{AddressChange, Fault, OtherServer};
use crate::protocol::server_choice::Ping;

/// The minimum interval between checks of a TLS address, because a TLS handshake costs the server
/// milliseconds. It is just under a second, because a one-second timer may fire slightly early.
const TLS_CHECK_INTERVAL: Duration = Duration::from_millis(950);

/// The periodic check of one address.
#[derive(Default)]
pub(crate) struct Following {
    last_began: Mutex<Option<Instant>>,
}

impl Following {
    /// Checks the address, and switches to the new server once that is decided. If the check is not
    /// due or fails, returns the previous result.
    pub(crate) async fn check(&self, connector: &Connector) -> Option<AddressChange> {
        if self.try_begin(connector)
            && let Ok(found) = within(connector.connect_timeout(), inspect(connector)).await
        {
            let change = found.as_ref().map(|(change, _)| *change);
            if let Some((AddressChange::Followed, redis)) = found {
                connector.follow(redis).await;
            }
            connector.server.choice().record_address(change);
            return change;
        }
        connector.server.choice().address_change()
    }

    /// Records the start of a check. Returns false if none is due.
    fn try_begin(&self, connector: &Connector) -> bool {
        let has_tls = connector.settings.address.is_tls();
        let mut began = self.last_began.lock();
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
    let (node, addresses) = (
        settings.address.name().as_str(),
        &settings.membership.addresses,
    );
    let (Ok(_), Some(agreement)) = (server.connection(), settings.membership.names.agreement())
    else {
        addresses.reset_confirmation(node);
        return Ok(None);
    };
    let mut redis = connector.open().await.map_err(connect_fault)?;
    let about = redis::cmd("INFO")
        .arg("server")
        .query_async(&mut redis)
        .await;
    let about: InfoDict = about.map_err(connect_fault)?;
    let run_id: String = about.get("run_id").unwrap_or_default();
    let is_adopted = server.choice().is_adopted(&run_id);
    if is_adopted || server.ping(connector.ping_timeout()).await == Ping::Unanswered {
        addresses.reset_confirmation(node);
        return Ok(None);
    }
    if info::facts(&mut redis, info::Scope::Info)
        .await?
        .check_fitness()
        .is_err()
    {
        addresses.reset_confirmation(node);
        return Ok(Some((AddressChange::Ignored, redis)));
    }
    let marker = redis::cmd("GET").arg(MARKER).query_async(&mut redis).await;
    let marker: Option<String> = marker.map_err(connect_fault)?;
    let other = OtherServer {
        marker: marker.as_deref(),
        run_id: &run_id,
        now_us: settings.membership.clock.estimate_us(),
    };
    Ok(Some((
        addresses.record_other_server(node, agreement, &other),
        redis,
    )))
}
