//! Decides from the facts about a server whether it can be a node.

use super::{Fault, NodeFacts};
use crate::nodes::{ServerMode, ServerRole};

/// `WAIT` would not make a failover safe, because a replica can restart from an old file, and its
/// clock can run ahead unseen.
const NO_FAILOVER: &str = "and a failover to a replica can lose locks; use independent masters: three small ones are enough, see docs/how-to/nodes.md#sentinel-cluster-and-failover";

/// Why a server must not be used, and what the operator can do.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Unfit {
    #[error("it is a Sentinel, {NO_FAILOVER}")]
    Sentinel,
    #[error("it runs in cluster mode, {NO_FAILOVER}")]
    Cluster,
    #[error(
        "its INFO has no {}, so the gateway cannot tell when it has lost locks; use Redis or Valkey itself, without a proxy that intercepts INFO",
        .0.join(" and no ")
    )]
    MissingFields(Vec<&'static str>),
    #[error("its role is {0}, not master; name an independent master")]
    NotMaster(String),
    #[error("its maxmemory-policy is {0}, so it may evict locks; set it to noeviction")]
    Evicts(String),
}

impl From<Unfit> for Fault {
    fn from(unfit: Unfit) -> Self {
        Self::Refused(unfit.to_string())
    }
}

impl NodeFacts {
    pub(crate) fn check_fitness(&self) -> Result<(), Unfit> {
        match self.mode {
            ServerMode::Sentinel => return Err(Unfit::Sentinel),
            ServerMode::Cluster => return Err(Unfit::Cluster),
            ServerMode::Standalone => {}
        }
        let missing = [
            self.run_id.is_empty().then_some("run_id"),
            self.role.is_none().then_some("role"),
            self.eviction.is_empty().then_some("maxmemory_policy"),
        ];
        let missing: Vec<_> = missing.into_iter().flatten().collect();
        if !missing.is_empty() {
            return Err(Unfit::MissingFields(missing));
        }
        if let Some(ServerRole::Other(role)) = &self.role {
            return Err(Unfit::NotMaster(role.clone()));
        }
        if self.eviction != "noeviction" {
            return Err(Unfit::Evicts(self.eviction.clone()));
        }
        Ok(())
    }
}
