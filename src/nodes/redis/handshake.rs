//! The handshake with a Redis server: whether it may vote, and from when.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use redis::aio::ConnectionLike;
use tokio::time::Instant;

use super::fault::connect_fault;
use super::script::{COMPLETE, HIGH_WATER, MARKER};
use super::{RedisSettings, info};
use crate::nodes::{Fault, NodeFacts, Probe};
use crate::protocol::node::{Agreement, Epoch, HandshakeRefusal, Marker};

const SCRIPT: &str = include_str!("scripts/handshake.lua");

/// What all connections to a server know of its last successful handshake.
#[derive(Default)]
pub struct LastHandshake(Mutex<Seen>);

#[derive(Default)]
struct Seen {
    /// The node does not vote for a connection with another epoch.
    epoch: Option<Arc<str>>,
    /// The run id of the server, if it did not write every change to disk.
    volatile_run_id: Option<String>,
}

impl LastHandshake {
    pub fn epoch(&self) -> Option<Arc<str>> {
        self.seen().epoch.clone()
    }

    fn seen(&self) -> MutexGuard<'_, Seen> {
        self.0.lock().expect("no code panics while it holds this")
    }
}

/// Checks the server and runs the handshake script. The error says what the operator can do.
pub async fn certify(
    redis: &mut impl ConnectionLike,
    settings: &RedisSettings,
    last: &LastHandshake,
    fresh: bool,
) -> Result<(Epoch, Probe), Fault> {
    let clock = &settings.clock;
    if !clock.is_settled() {
        return Err(Fault::NotSent(
            "too few nodes have answered to tell whether its clock is right".into(),
        ));
    }
    let facts = info::facts(redis, settings.trusts_persistence).await?;
    if let Some(reason) = facts.unfit() {
        return Err(Fault::Refused(reason));
    }
    let agreement = &common_agreement(redis, settings).await?;
    let durable = durability(settings, last, &facts);
    let sent = Instant::now();
    let (verdict, marker, now_us) = run_script(redis, settings, agreement, durable, fresh)
        .await
        .map_err(connect_fault)?;
    let round_trip = sent.elapsed();
    clock.sample(settings.index, now_us, sent);
    settings.names.observe(settings.index, Some(&marker));
    if verdict == "CLOCK_OFF" && agreement.window / 2 < round_trip {
        return Err(Fault::Lost(
            "it answered too slowly to tell whether its clock is right".into(),
        ));
    }
    let ahead_us = now_us as i64 - clock.reference_us() as i64;
    let marker = parse_verdict(&verdict, &marker, ahead_us)
        .map_err(|refusal| Fault::Refused(refusal.advice(agreement)))?;
    let epoch = Epoch::from(&marker);
    let mut last = last.seen();
    last.epoch = Some(Arc::clone(&epoch.text));
    // If the durability is unknown, the last known one still applies.
    if let Some(durable) = durable {
        last.volatile_run_id = (!durable).then(|| facts.run_id.clone());
    }
    let left_ms = marker.ready_at_ms.saturating_sub(now_us / 1000);
    let probe = Probe {
        quarantine_left: Duration::from_millis(left_ms),
        is_complete: verdict == "COMPLETE",
        epoch: epoch.clone(),
        is_unused: marker.is_unused(now_us / 1000),
        round_trip,
        facts,
    };
    Ok((epoch, probe))
}

/// Returns what this gateway has to have in common with others, as soon as the nodes tell.
async fn common_agreement(
    redis: &mut impl ConnectionLike,
    settings: &RedisSettings,
) -> Result<Agreement, Fault> {
    let names = &settings.names;
    if names.agreement().is_none() {
        let marker: Option<String> = redis::cmd("GET")
            .arg(MARKER)
            .query_async(redis)
            .await
            .map_err(connect_fault)?;
        names.observe(settings.index, marker.as_deref());
    }
    names.agreement().ok_or_else(|| {
        Fault::NotSent("too few nodes have answered to tell how names are compared".into())
    })
}

/// Returns whether the disk of the server contains everything that it ever acknowledged. `None` if
/// this is unknown, or if the disk is not trusted.
fn durability(settings: &RedisSettings, last: &LastHandshake, facts: &NodeFacts) -> Option<bool> {
    // The server may write every change now, but it did not before its restart.
    let volatile_run_id = last.seen().volatile_run_id.clone();
    let lost_at_restart = volatile_run_id.is_some_and(|run_id| run_id != facts.run_id);
    let is_doubtful = facts.followed.is_some() || 0 < facts.evicted || lost_at_restart;
    if is_doubtful || !settings.trusts_persistence {
        return None;
    }
    facts.persistence.is_durable()
}

async fn run_script(
    redis: &mut impl ConnectionLike,
    settings: &RedisSettings,
    agreement: &Agreement,
    durable: Option<bool>,
    fresh: bool,
) -> redis::RedisResult<(String, String, u64)> {
    let millis = |duration: Duration| duration.as_millis() as u64;
    redis::cmd("EVAL")
        .arg(SCRIPT)
        .arg(3)
        .arg(MARKER)
        .arg(HIGH_WATER)
        .arg(COMPLETE)
        .arg(agreement.generation)
        .arg(settings.address.name().as_str())
        .arg(millis(agreement.max_ttl))
        .arg(millis(agreement.window))
        .arg(millis(Agreement::STEP_BACK))
        .arg(millis(agreement.quarantine()))
        .arg(settings.clock.reference_us())
        .arg(match durable {
            Some(true) => "1",
            Some(false) => "0",
            None => "?",
        })
        .arg(u8::from(fresh))
        .arg(agreement.cluster.to_string())
        .query_async(redis)
        .await
}

fn parse_verdict(verdict: &str, marker: &str, ahead_us: i64) -> Result<Marker, HandshakeRefusal> {
    if verdict == "CLOCK_OFF" {
        return Err(HandshakeRefusal::ClockOff { ahead_us });
    }
    let marker = marker.parse().map_err(|_| HandshakeRefusal::Corrupt)?;
    match verdict {
        "OK" | "COMPLETE" => Ok(marker),
        "NEWER_GENERATION" => Err(HandshakeRefusal::NewerGeneration(marker)),
        "OTHER_NODE" => Err(HandshakeRefusal::OtherNode(marker)),
        "OTHER_SETTINGS" => Err(HandshakeRefusal::OtherSettings(marker)),
        _ => Err(HandshakeRefusal::Corrupt),
    }
}
