//! Reads the facts about a server from `INFO` and `CONFIG GET`.

use redis::InfoDict;
use redis::aio::ConnectionLike;

use super::RedisSettings;
use super::fault::{connect_fault, refusal};
use super::sync_settings::read_configured;
use crate::nodes::{Fault, NodeFacts, Persistence, ServerMode, ServerRole};

/// How much is read of a server.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scope {
    Info,
    /// Also its settings, which not every Redis user may read.
    WithConfig,
}

/// Reads the facts about a server.
pub(crate) async fn facts(
    redis: &mut impl ConnectionLike,
    scope: Scope,
) -> Result<NodeFacts, Fault> {
    let info = read(redis).await?;
    Ok(complete(redis, &info, scope).await)
}

/// Runs `INFO`, which takes one round trip. Fails while the server loads its data.
pub(crate) async fn read(redis: &mut impl ConnectionLike) -> Result<InfoDict, Fault> {
    let info = redis::cmd("INFO").query_async(redis).await;
    let info = info.map_err(connect_fault)?;
    // Such a server reports that it has no append-only file, and may be ready by the next command.
    if text(&info, "loading") == "1" {
        return Err(refusal("LOADING"));
    }
    Ok(info)
}

/// Returns the facts in `info`, and reads the others of this scope.
pub(crate) async fn complete(
    redis: &mut impl ConnectionLike,
    info: &InfoDict,
    scope: Scope,
) -> NodeFacts {
    NodeFacts {
        persistence: persistence(redis, info, scope).await,
        ..facts_of(info)
    }
}

/// Estimates from a sample how many keys of the node's database belong to other programs. Returns
/// `None` if the database is empty, or the server does not tell.
pub(crate) async fn foreign_keys(
    redis: &mut impl ConnectionLike,
    settings: &RedisSettings,
) -> Option<u64> {
    let mut calls = redis::pipe();
    calls.cmd("INFO").arg("keyspace");
    calls.cmd("SCAN").arg(0).arg("COUNT").arg(1000);
    let (info, (_, sample)): (InfoDict, (u64, Vec<Vec<u8>>)) =
        calls.query_async(redis).await.ok()?;
    // Such as `keys=5,expires=0,avg_ttl=0`.
    let database = text(&info, &format!("db{}", settings.address.database()));
    let keys: u64 = database
        .strip_prefix("keys=")?
        .split(',')
        .next()?
        .parse()
        .ok()?;
    let is_foreign = |key: &&Vec<u8>| {
        !key.starts_with(b"redlockd:") && !key.starts_with(settings.lock_prefix.as_bytes())
    };
    let foreign = sample.iter().filter(is_foreign).count();
    (keys * foreign as u64).checked_div(sample.len() as u64)
}

/// Determines whether the server syncs every change to disk before it replies.
async fn persistence(
    redis: &mut impl ConnectionLike,
    info: &InfoDict,
    scope: Scope,
) -> Persistence {
    if text(info, "aof_enabled") != "1" {
        return Persistence::Some;
    }
    let configured = match scope {
        Scope::Info => None,
        Scope::WithConfig => read_configured(redis, info).await,
    };
    // A server replays transactions as its default user, and starts even if that user may not run
    // them. This counts the errors of the replay.
    let has_failed_replay = number(info, "unexpected_error_replies") > 0;
    let is_rewriting =
        text(info, "aof_rewrite_in_progress") != "0" || text(info, "aof_rewrite_scheduled") != "0";
    match configured {
        Some(weaker) if weaker != Persistence::EveryChange => weaker,
        _ if has_failed_replay => Persistence::FailedReplay,
        None => Persistence::Unknown,
        Some(_) if is_rewriting => Persistence::Rewriting,
        Some(_) => Persistence::EveryChange,
    }
}

fn facts_of(info: &InfoDict) -> NodeFacts {
    // Valkey has fields of its own for the version, and since version 9 for the mode.
    let mode: Option<String> = info.get("redis_mode").or_else(|| info.get("server_mode"));
    let version = if text(info, "server_name") == "valkey" {
        format!("Valkey {}", text(info, "valkey_version"))
    } else {
        format!("Redis {}", text(info, "redis_version"))
    };
    let former_master = text(info, "master_replid2");
    let limit = number(info, "maxmemory");
    NodeFacts {
        version,
        run_id: text(info, "run_id"),
        mode: match mode.as_deref() {
            Some("sentinel") => ServerMode::Sentinel,
            Some("cluster") => ServerMode::Cluster,
            _ => ServerMode::Standalone,
        },
        role: match text(info, "role").as_str() {
            "" => None,
            "master" => Some(ServerRole::Master),
            other => Some(ServerRole::Other(other.to_owned())),
        },
        eviction: text(info, "maxmemory_policy"),
        persistence: Persistence::Unknown,
        replicas: number(info, "connected_slaves") as u32,
        evicted: number(info, "evicted_keys"),
        followed: Some(former_master).filter(|id| id.bytes().any(|byte| byte != b'0')),
        memory_percent: (limit > 0).then(|| number(info, "used_memory") * 100 / limit),
        has_new_data: false,
        foreign_keys: 0,
    }
}

fn text(info: &InfoDict, field: &str) -> String {
    info.get(field).unwrap_or_default()
}

fn number(info: &InfoDict, field: &str) -> u64 {
    info.get(field).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_mode_is_read_from_redis_and_from_valkey() {
        for name in ["redis_mode", "server_mode"] {
            for (mode, is_fit) in [
                ("standalone", true),
                ("cluster", false),
                ("sentinel", false),
            ] {
                let text = format!(
                    "# Server\r\n{name}:{mode}\r\nrun_id:ab\r\nrole:master\r\nmaxmemory_policy:noeviction\r\n"
                );
                assert_eq!(
                    facts_of(&InfoDict::new(&text)).check_fitness().is_ok(),
                    is_fit,
                    "{name}:{mode}"
                );
            }
        }
    }

    #[test]
    fn facts_are_read_by_name() {
        let text = "redis_version:7.2.4\r\nserver_name:valkey\r\nvalkey_version:9.1.2\r\nrun_id:ab\r\nmaxmemory:1000\r\nused_memory:420\r\nevicted_keys:3\r\nconnected_slaves:2\r\n";
        let facts = facts_of(&InfoDict::new(text));
        assert_eq!(
            (facts.version.as_str(), facts.run_id.as_str()),
            ("Valkey 9.1.2", "ab")
        );
        assert_eq!(
            (facts.memory_percent, facts.evicted, facts.replicas),
            (Some(42), 3, 2)
        );
        let no_limit = facts_of(&InfoDict::new("maxmemory:0\r\nused_memory:420"));
        assert_eq!(no_limit.memory_percent, None);
    }
}
