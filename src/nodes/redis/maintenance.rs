//! [`Maintenance`] of a Redis server.

use std::time::Duration;

use async_trait::async_trait;
use parking_lot::Mutex;
use redis::aio::MultiplexedConnection;
use redis::{Cmd, FromRedisValue};

use super::NodeAddress;
use super::codec::{VotingScript, copy_arguments, glob};
use super::fault::connect_fault;
use super::script::{self, BEFORE, COMPLETE, HIGH_WATER, HOLDERS_PREFIX, MARKER, TAKEOVER};
use super::timeout::within;
use super::{info, rehearsal};
use crate::nodes::{Copies, Fault, Maintenance, Obstacle, Overwritten, ServerStatus};
use crate::protocol::node::{Agreement, HandshakeRefusal, Marker, Record};
use crate::protocol::reconfigure::Stored;
use crate::protocol::{LockCopy, LockKey};

/// The timeout of each call, and of connecting.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The reply of `copies.lua`.
type Page = (String, u64, Vec<(Vec<u8>, i64, Vec<u8>)>);

/// A direct connection to a Redis server.
pub struct RedisMaintenance {
    address: NodeAddress,
    agreement: Agreement,
    connection: Mutex<Option<MultiplexedConnection>>,
}

impl RedisMaintenance {
    /// Creates it without connecting. `agreement` has the settings that the node is going to get.
    pub fn new(address: NodeAddress, agreement: Agreement) -> Self {
        Self {
            address,
            agreement,
            connection: Mutex::default(),
        }
    }

    async fn open(&self) -> Result<MultiplexedConnection, Fault> {
        within(TIMEOUT, async {
            self.address.open().await.map_err(connect_fault)
        })
        .await
    }

    fn connection(&self) -> Result<MultiplexedConnection, Fault> {
        let connection = self.connection.lock().clone();
        connection.ok_or_else(|| Fault::NotSent("there is no connection".into()))
    }

    async fn call<T: FromRedisValue>(&self, call: &Cmd) -> Result<T, Fault> {
        let mut redis = self.connection()?;
        let reply = async { call.query_async(&mut redis).await.map_err(connect_fault) };
        within(TIMEOUT, reply).await
    }

    fn parse(&self, marker: Option<String>) -> Result<Option<Marker>, Fault> {
        let marker = marker.map(|marker| marker.parse()).transpose();
        marker.map_err(|_| Fault::Refused(HandshakeRefusal::Corrupt.advice(&self.agreement)))
    }
}

#[async_trait]
impl Maintenance for RedisMaintenance {
    async fn connect(&self) -> Result<(), Fault> {
        let connection = self.open().await?;
        *self.connection.lock() = Some(connection);
        Ok(())
    }

    async fn rehearse(&self, lock_prefix: &str) -> Result<(), Fault> {
        let mut redis = self.open().await?;
        let script = VotingScript::new(&self.agreement, lock_prefix);
        let rehearsal = async {
            use Obstacle::*;
            match rehearsal::rehearse(&mut redis, &script, lock_prefix).await {
                Ok(()) | Err(Messages(_)) => Ok(()),
                Err(Connection(fault) | Vote(fault) | Command(fault)) => Err(fault),
            }
        };
        within(TIMEOUT, rehearsal).await
    }

    async fn status(&self) -> Result<ServerStatus, Fault> {
        let facts = within(
            TIMEOUT,
            info::facts(&mut self.connection()?, info::Scope::Info),
        )
        .await?;
        facts.check_fitness()?;
        if facts.is_too_old() {
            return Err(Fault::Refused(format!(
                "it runs {}; use Redis 6.2 or later, or Valkey",
                facts.version
            )));
        }
        let (seconds, micros): (u64, u64) = self.call(&redis::cmd("TIME")).await?;
        let mut read = redis::cmd("MGET");
        read.arg(&[MARKER, BEFORE, TAKEOVER, HIGH_WATER]);
        let (marker, before, takeover, high_water_us): (_, _, Option<String>, Option<u64>) =
            self.call(&read).await?;
        let stored = Stored {
            marker: self.parse(marker)?,
            before: self.parse(before)?,
            takeover: takeover.and_then(|text| text.parse().ok()),
            memory: facts.fingerprint(),
            now_us: seconds * 1_000_000 + micros,
            high_water_us: high_water_us.unwrap_or_default(),
        };
        Ok(ServerStatus {
            run_id: facts.run_id,
            database: self.address.database(),
            stored,
        })
    }

    async fn copies(&self, lock_prefix: &str, cursor: Option<&str>) -> Result<Copies, Fault> {
        let mut call = redis::cmd("EVAL");
        call.arg(include_str!("scripts/copies.lua")).arg(0);
        call.arg(cursor.unwrap_or("0")).arg(glob(lock_prefix, ""));
        call.arg(lock_prefix.len()).arg(HOLDERS_PREFIX);
        let (next, now_us, locks): Page = self.call(&call).await?;
        let mut page = Copies {
            next: Some(next).filter(|next| next != "0"),
            now_us,
            ..Copies::default()
        };
        for (name, left_ms, record) in locks {
            let key = str::from_utf8(&name).ok().map(LockKey::stored);
            let Some(Ok(key)) = key else { continue };
            let record = str::from_utf8(&record).ok().and_then(Record::parse);
            match (record, left_ms) {
                (Some(record), 1..) => {
                    let left = Duration::from_millis(left_ms as u64);
                    page.locks.push((key, record.leases(left, now_us / 1000)));
                }
                // -1 means that the key never expires.
                (None, _) | (_, -1) => page.foreign = Some(key),
                _ => {}
            }
        }
        Ok(page)
    }

    async fn overwrite(
        &self,
        expected: &Marker,
        lock_prefix: &str,
        locks: &[LockCopy],
    ) -> Result<Overwritten, Fault> {
        let main = include_str!("scripts/overwrite.lua");
        let mut call = redis::cmd("EVAL");
        call.arg(script::with_state(main, &expected.agreement, lock_prefix));
        call.arg(2 + locks.len()).arg(MARKER).arg(HIGH_WATER);
        for (key, _) in locks {
            call.arg(format!("{lock_prefix}{key}"));
        }
        call.arg(expected.to_string()).arg(expected.ready_at_ms);
        call.arg(u8::from(expected.is_sealed()));
        for (_, leases) in locks {
            call.arg(leases.len());
            for (lease, copy) in leases {
                call.arg(&copy_arguments(*lease, copy));
            }
        }
        Ok(match self.call::<i64>(&call).await? {
            0 => Overwritten::All,
            1.. => Overwritten::ExceptForeign,
            _ => Overwritten::Refused,
        })
    }

    async fn switch(
        &self,
        expected: Option<&Marker>,
        marker: Option<&Marker>,
        before: Option<&Marker>,
    ) -> Result<bool, Fault> {
        let mut call = redis::cmd("EVAL");
        call.arg(include_str!("scripts/switch.lua")).arg(4);
        call.arg(&[MARKER, BEFORE, HIGH_WATER, COMPLETE]);
        for marker in [expected, marker, before] {
            call.arg(marker.map(Marker::to_string).unwrap_or_default());
        }
        let is_commit = expected
            .zip(marker)
            .is_some_and(|(seal, marker)| marker.commits(seal));
        self.call(call.arg(u8::from(is_commit))).await
    }
}
