//! A rehearsal of the Redis commands that votes and handshakes need, on a scratch key.

use redis::aio::MultiplexedConnection;
use redis::{Pipeline, RedisResult, Value};

use super::codec::VotingScript;
use super::fault::{connect_fault, is_out_of_memory};
use super::pubsub::CHANNEL;
use crate::nodes::Obstacle;
use crate::protocol::LockKey;

/// The commands that the scripts need for every vote, where K stands for the key. Each is sent
/// separately, because an error inside a script does not always name the command.
const FOR_VOTES: [&str; 5] = [
    "SET K 0 PX 1000",
    "GET K",
    "MGET K",
    "DEL K",
    "EVAL return(redis.call('INFO','server')) 0",
];
/// The other commands that the scripts need, for example for shared locks.
const FOR_OTHERS: [&str; 14] = [
    "SET K 0 PX 1000",
    "PTTL K",
    "PEXPIRE K 1000",
    "DEL K",
    "HSET K field 0",
    "PEXPIRE K 1000",
    "HGET K field",
    "HVALS K",
    "HDEL K field",
    "ZADD K 0 member",
    "ZCARD K",
    "ZRANGE K 0 0",
    "ZREM K member",
    "SCAN 0 COUNT 1",
];

/// Tries every command, and calls the voting script without a vote. Returns the first error.
///
/// A server that is out of memory passes: it refuses only new locks, and the gateway knows how full
/// it is.
pub(crate) async fn rehearse(
    redis: &mut MultiplexedConnection,
    script: &VotingScript,
    lock_prefix: &str,
) -> Result<(), Obstacle> {
    // The reserved prefix keeps this key from colliding with a lock.
    let key = format!("{lock_prefix}{}rehearsal", LockKey::RESERVED);
    let mut calls = Pipeline::new();
    add(&mut calls, &FOR_VOTES, &key);
    calls.cmd("SCRIPT").arg("LOAD").arg(&script.text);
    calls.add_command(script.encode(&Default::default(), &[]));
    let needed_for_votes = calls.len();
    add(&mut calls, &FOR_OTHERS, &key);
    let needed_for_locks = calls.len();
    calls.publish(CHANNEL, "");
    // SUBSCRIBE comes last, because the connection accepts no ordinary commands after it.
    calls.cmd("SUBSCRIBE").arg(CHANNEL);
    let answers: Vec<RedisResult<Value>> = calls
        .ignore_errors()
        .query_async(redis)
        .await
        .map_err(|error| Obstacle::Connection(connect_fault(error)))?;
    let mut is_full = false;
    for (index, answer) in answers.into_iter().enumerate() {
        match answer {
            Err(error) if is_out_of_memory(&error) => is_full = true,
            // A full server may refuse `SCRIPT LOAD`. Connections for votes then use `EVAL`.
            Err(error) if is_full && error.code() == Some("NOSCRIPT") => {}
            Err(error) if index < needed_for_votes => {
                return Err(Obstacle::Vote(connect_fault(error)));
            }
            Err(error) if index < needed_for_locks => {
                return Err(Obstacle::Command(connect_fault(error)));
            }
            Err(error) => return Err(Obstacle::Messages(connect_fault(error))),
            Ok(_) => {}
        }
    }
    Ok(())
}

fn add(calls: &mut Pipeline, commands: &[&str], key: &str) {
    for command in commands {
        let mut words = command.split(' ');
        calls.cmd(words.next().unwrap_or_default());
        for word in words {
            calls.arg(if word == "K" { key } else { word });
        }
    }
}
