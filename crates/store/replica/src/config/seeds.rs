//! `cluster.seeds`: one configuration for all coordinators, without member ids.

use std::collections::BTreeSet;

use super::{Config, validate::Check};

/// The seeds become the voters, and `cluster.initial_members` has the same limit.
const SEEDS_MAX: usize = 9;

/// Automatic membership: the coordinator founds, joins or rejoins the cluster at these addresses.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Seeds {
    /// Peer addresses, host:port, each of exactly one coordinator. They found the cluster together
    /// and are its first voters. Empty: this coordinator founds a cluster alone.
    pub addresses: Vec<String>,
    /// How long a voter may be unreachable before a caught-up learner replaces it, milliseconds.
    /// None: only a learner at the voter's address replaces it.
    pub replace_voters_after_ms: Option<u64>,
}

impl Seeds {
    /// Returns the addresses, sorted and deduplicated.
    pub(crate) fn distinct(&self) -> Vec<String> {
        self.addresses.iter().cloned().collect::<BTreeSet<_>>().into_iter().collect()
    }

    pub(super) fn check(&self, config: &Config, check: &mut Check) {
        let rule = "absent if cluster.seeds is set";
        let (id, cluster) = (config.node.id, &config.cluster);
        check.require(id.get() == 0, "node.id", rule, id);
        check.require(cluster.initial_members.is_empty(), "cluster.initial_members", rule, "[...]");
        check.require(cluster.join.is_empty(), "cluster.join", rule, "[...]");
        for (at, address) in self.addresses.iter().enumerate() {
            check.peer_address(format!("cluster.seeds[{at}]"), address);
        }
        let (count, rule) = (self.distinct().len(), format!("at most {SEEDS_MAX} addresses"));
        check.require(count <= SEEDS_MAX, "cluster.seeds", rule, count);
        if let Some(delay_ms) = self.replace_voters_after_ms {
            let least = config.raft.election_ms_max.saturating_mul(2);
            let rule = format!("at least 2 x raft.election_ms_max = {least}");
            check.require(delay_ms >= least, "cluster.replace_voters_after_ms", rule, delay_ms);
        }
    }
}
