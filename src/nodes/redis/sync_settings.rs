//! Reads whether the settings of a server make it sync every change to disk before it replies.
//!
//! `tests/external/servers` compares this verdict with what real servers do.

use std::collections::HashMap;

use redis::InfoDict;
use redis::aio::ConnectionLike;

use crate::nodes::Persistence;
use crate::nodes::facts::major_and_minor;

/// From 8.0 on, I/O threads run beside the main thread, which in 8.6 and 8.8 hands them replies
/// before its sync. Previews of 8.0 have this version.
const FIRST_EARLY_REDIS: (u64, u64) = (7, 9);
/// This version can run a client's next command before it has finished the last reply, and then
/// sends the new reply at once.
const FIRST_EARLY_VALKEY: (u64, u64) = (9, 1);

/// Returns the persistence that the settings alone give, or `None` if they cannot be read.
pub(super) async fn read_configured(
    redis: &mut impl ConnectionLike,
    info: &InfoDict,
) -> Option<Persistence> {
    // Redis 6.2 accepts only one pattern in a call.
    let mut read = async |pattern: &str| -> Option<HashMap<String, String>> {
        let mut call = redis::cmd("CONFIG");
        call.arg("GET").arg(pattern).query_async(redis).await.ok()
    };
    let syncs = read("*appendfsync*").await?;
    if syncs.get("appendfsync")? != "always" || syncs.get("no-appendfsync-on-rewrite")? != "no" {
        return Some(Persistence::Some);
    }
    // `INFO` does not show the threads of an idle Valkey.
    if may_threads_reply_early(info) && read("io-threads").await?.get("io-threads")? != "1" {
        return Some(Persistence::EarlyReplies);
    }
    Some(Persistence::EveryChange)
}

/// Returns true unless the I/O threads of this version are known to wait for the sync.
fn may_threads_reply_early(info: &InfoDict) -> bool {
    let text = |field| info.get::<String>(field).unwrap_or_default();
    // Every Valkey reports 7.2 as its `redis_version`.
    let is_valkey = text("server_name") == "valkey" || info.contains_key(&"valkey_version");
    let (version, first_early) = if is_valkey {
        (text("valkey_version"), FIRST_EARLY_VALKEY)
    } else {
        (text("redis_version"), FIRST_EARLY_REDIS)
    };
    major_and_minor(&version).is_none_or(|version| version >= first_early)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn threads_are_trusted_only_in_versions_that_are_known_to_wait_for_the_sync() {
        let redis = "redis_version:";
        let valkey = "redis_version:7.2.4\nserver_name:valkey\nvalkey_version:";
        for (fields, versions, is_early) in [
            (redis, "6.2.6 7.0.15 7.4.7", false),
            (redis, "7.9.240 8.0.0 8.10.1 10.0.0 70.0.0 7 new ", true),
            (valkey, "7.2.5 8.0.1 8.1.1 9.0.3", false),
            (valkey, "9.1.0 9.10.0 10.0.0 255.255.255 new ", true),
            ("redis_version:7.2.4\nvalkey_version:", "9.1.0", true),
            ("server_name:valkey\nredis_version:", "7.2.4", true),
        ] {
            for version in versions.split(' ') {
                let info = InfoDict::new(&format!("{fields}{version}"));
                assert_eq!(may_threads_reply_early(&info), is_early, "{info:?}");
            }
        }
    }
}
