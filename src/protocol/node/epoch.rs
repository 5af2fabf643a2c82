//! The marker that a node stores at each handshake. Its string form is the node's epoch.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

/// The settings that all gateways of a cluster must share. Each node stores them in its marker.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Agreement {
    /// The operator raises it to change the list of nodes or another of these settings.
    pub generation: u64,
    pub max_ttl: Duration,
    /// W: how far a ballot may be from a node's clock, in either direction.
    pub window: Duration,
    pub cluster: ClusterHash,
}

impl Agreement {
    /// B: how far a node's clock may step back unnoticed. NTP slews anything smaller than 128 ms.
    pub const STEP_BACK: Duration = Duration::from_millis(250);
    /// g: how far the high-water mark may lag behind the clock, so that it is not written with
    /// every batch.
    pub const HIGH_WATER_LAG: Duration = Duration::from_millis(100);

    /// Returns P, the time for which a node that may have lost data does not vote:
    /// `max(1.01 max_ttl, 6W + B)`. By then, every lease and every ballot that the node may have
    /// known has expired. The term is 6W rather than 2W because the clock may step forward within
    /// the window during the quarantine.
    pub fn quarantine(&self) -> Duration {
        (self.max_ttl + self.max_ttl / 100).max(self.vote_lifetime())
    }

    /// Returns the retention of a fence: 2W + B + g after it was written, which is at least W + B +
    /// g after its ballot. From then on, the window refuses the same ballots.
    pub(crate) fn fence_keep(&self) -> Duration {
        2 * self.window + Self::STEP_BACK + Self::HIGH_WATER_LAG
    }

    /// `6W + B`: the time after which the window refuses every ballot and every repair that was in
    /// flight. It is also the retention of a release mark, and the time before a node may rejoin.
    pub fn vote_lifetime(&self) -> Duration {
        6 * self.window + Self::STEP_BACK
    }

    /// `2W`: the maximum duration of a call to a node, if there are several nodes. The bound keeps
    /// all responses to an operation close together in time, so that no node can rejoin or forget a
    /// release between them.
    pub(crate) fn longest_call(&self) -> Duration {
        2 * self.window
    }

    /// Returns the same agreement for a cluster that folds names.
    pub(crate) fn folded(self) -> Self {
        let cluster = self.cluster.with_folding();
        Self { cluster, ..self }
    }

    /// Returns whether a node with `theirs` has these settings, with or without name folding.
    pub(crate) fn matches(self, theirs: Self) -> bool {
        theirs == self || theirs == self.folded()
    }

    /// Returns whether `theirs` [matches](Self::matches) these settings, whatever its generation.
    pub(crate) fn matches_but_for_generation(self, theirs: Self) -> bool {
        let generation = theirs.generation;
        Self { generation, ..self }.matches(theirs)
    }

    /// Returns the stricter settings of two agreements, for the quarantine after a change.
    pub fn stricter(&self, other: &Self) -> Self {
        Self {
            max_ttl: self.max_ttl.max(other.max_ttl),
            window: self.window.max(other.window),
            ..*self
        }
    }
}

/// A node's record of its last handshake.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Marker {
    pub agreement: Agreement,
    pub node: String,
    /// Identifies the run of the server process. If the server's current run id differs from the
    /// stored one, the server came back with old data.
    pub run_id: String,
    /// The node does not vote before this time, in milliseconds since 1970 by its own clock.
    pub ready_at_ms: u64,
    /// Whether the node writes every change to disk before it replies.
    pub durable: bool,
    /// Whether the node had never voted before this quarantine, as far as it knows.
    pub is_new: bool,
}

impl Marker {
    /// Returns whether the node has never voted.
    pub fn is_unused(&self, now_ms: u64) -> bool {
        self.is_new && now_ms < self.ready_at_ms
    }

    /// Returns the remaining time of the quarantine. `latest_us` is the latest time that the node's
    /// clock has shown. Counting from it keeps a clock that was once far ahead from making the
    /// quarantine last for days.
    pub fn quarantine_left(&self, latest_us: u64) -> Duration {
        Duration::from_millis(self.ready_at_ms.saturating_sub(latest_us / 1000))
    }
}

/// A marker that this version cannot read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the node's marker is not one of ours")]
pub struct MarkerError;

impl fmt::Display for Marker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let agreement = &self.agreement;
        write!(
            f,
            "{}|{}|{}|{}|{}|{}|{}|{}|{}|{}",
            agreement.generation,
            self.node,
            self.run_id,
            self.ready_at_ms,
            agreement.max_ttl.as_millis(),
            agreement.window.as_millis(),
            Agreement::STEP_BACK.as_millis(),
            u8::from(self.durable),
            agreement.cluster,
            u8::from(self.is_new)
        )
    }
}

impl FromStr for Marker {
    type Err = MarkerError;

    fn from_str(text: &str) -> Result<Self, MarkerError> {
        let fields: Vec<&str> = text.split('|').collect();
        let [
            generation,
            node,
            run_id,
            ready_at_ms,
            max_ttl,
            window,
            _step,
            durable,
            cluster,
            is_new,
        ] = fields[..]
        else {
            return Err(MarkerError);
        };
        let number = |text: &str| text.parse::<u64>().map_err(|_| MarkerError);
        let agreement = Agreement {
            generation: number(generation)?,
            max_ttl: Duration::from_millis(number(max_ttl)?),
            window: Duration::from_millis(number(window)?),
            cluster: cluster.parse().map_err(|_| MarkerError)?,
        };
        let ready_at_ms = number(ready_at_ms)?;
        Ok(Self {
            agreement,
            node: node.into(),
            run_id: run_id.into(),
            ready_at_ms,
            durable: durable == "1",
            is_new: is_new == "1",
        })
    }
}

/// The marker that a gateway received in its handshake. A node with any other marker does not vote
/// for this gateway.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Epoch {
    pub text: Arc<str>,
    pub ready_at_ms: u64,
}

impl From<&Marker> for Epoch {
    fn from(marker: &Marker) -> Self {
        Self {
            text: marker.to_string().into(),
            ready_at_ms: marker.ready_at_ms,
        }
    }
}

/// A hash of the node names, `lock_prefix`, `clock_jump_margin`, `trust_persistence`, and whether
/// keys are normalized. Two gateways that differ in any of these could grant the same lock twice.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ClusterHash(u64);

impl ClusterHash {
    /// Hashes the names, in any order, and the lock prefix.
    pub fn of<'a>(names: impl IntoIterator<Item = &'a str>, lock_prefix: &str) -> Self {
        let mut names: Vec<_> = names.into_iter().collect();
        names.sort_unstable();
        let bytes = names
            .iter()
            .flat_map(|name| name.bytes().chain([0]))
            .chain(lock_prefix.bytes());
        Self(hashed(0xcbf2_9ce4_8422_2325, bytes))
    }

    pub(crate) fn number(self) -> u64 {
        self.0
    }

    /// Adds `clock_jump_margin`. A margin of zero changes nothing.
    pub(crate) fn with_margin(self, clock_jump_margin: Duration) -> Self {
        let margin = clock_jump_margin.as_millis() as u64;
        if margin == 0 {
            self
        } else {
            Self(hashed(self.0, margin.to_be_bytes()))
        }
    }

    /// Adds that keys are normalized, so that names which look the same are one lock.
    pub(crate) fn with_folding(self) -> Self {
        Self(hashed(self.0, *b"fold"))
    }

    /// Adds `trust_persistence`. `false` changes nothing.
    pub(crate) fn with_trust(self, trusts_persistence: bool) -> Self {
        if trusts_persistence {
            Self(hashed(self.0, *b"disk"))
        } else {
            self
        }
    }
}

/// Adds bytes to a 64-bit FNV-1a hash. It detects mistakes, not attacks.
fn hashed(hash: u64, bytes: impl IntoIterator<Item = u8>) -> u64 {
    bytes.into_iter().fold(hash, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3)
    })
}

impl fmt::Display for ClusterHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl FromStr for ClusterHash {
    type Err = std::num::ParseIntError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        u64::from_str_radix(text, 16).map(Self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_marker_reads_back_what_it_wrote() {
        let agreement = Agreement {
            generation: 3,
            max_ttl: Duration::from_secs(300),
            window: Duration::from_millis(500),
            cluster: ClusterHash::of(["a"], ""),
        };
        let marker = Marker {
            agreement,
            node: "n1:6379/0".into(),
            run_id: "ab12".into(),
            ready_at_ms: 1_795_000_000_123,
            durable: true,
            is_new: false,
        };
        assert_eq!(
            marker.to_string(),
            "3|n1:6379/0|ab12|1795000000123|300000|500|250|1|089be207b544f1e4|0"
        );
        assert_eq!(marker.to_string().parse(), Ok(marker));
        assert_eq!("1|x|y".parse::<Marker>(), Err(MarkerError));
    }

    #[test]
    fn quarantine_outlasts_the_longest_lease_and_six_windows() {
        let agreement = |ttl_s, window_ms| {
            let (max_ttl, window) = (Duration::from_secs(ttl_s), Duration::from_millis(window_ms));
            Agreement {
                generation: 1,
                max_ttl,
                window,
                cluster: ClusterHash::of([], ""),
            }
        };
        assert_eq!(agreement(300, 500).quarantine(), Duration::from_secs(303));
        assert_eq!(agreement(1, 500).quarantine(), Duration::from_millis(3_250));
    }

    #[test]
    fn the_hash_ignores_the_order_of_nodes_and_nothing_else() {
        let hash = ClusterHash::of(["a", "b", "c"], "p:");
        assert_eq!(hash, ClusterHash::of(["c", "a", "b"], "p:"));
        for other in [
            &["a", "b"][..],
            &["a", "b", "d"],
            &["a", "bc"],
            &["ab", "c"],
            &[],
        ] {
            assert_ne!(
                hash,
                ClusterHash::of(other.iter().copied(), "p:"),
                "{other:?}"
            );
        }
        assert_ne!(hash, ClusterHash::of(["a", "b", "c"], ""));
        assert_ne!(hash, hash.with_margin(Duration::from_secs(2)));
        assert_ne!(hash, hash.with_trust(true));
        assert_eq!(hash, hash.with_margin(Duration::ZERO).with_trust(false));
        // Nodes store these hashes, so they must not change in a new version.
        assert_eq!(ClusterHash::of(["a"], "").to_string(), "089be207b544f1e4");
        assert_eq!(hash.to_string().parse(), Ok(hash));
    }
}
