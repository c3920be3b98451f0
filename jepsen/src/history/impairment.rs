//! What a fault takes away from the cluster, as the liveness check needs to know it.

use std::collections::BTreeSet;

use quorate_core::MemberId;
use serde::{Deserialize, Serialize};

/// Members and links that are not expected to work while a fault is active.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Impairment {
    /// Members that may be stopped, cut off from clients, or without a working disk.
    pub(crate) members: BTreeSet<MemberId>,
    /// Pairs (from, to) whose traffic is disturbed in at least that direction.
    pub(crate) links: BTreeSet<(MemberId, MemberId)>,
}

impl Impairment {
    /// These members are impaired, and no links.
    pub(crate) fn of_members(members: &[MemberId]) -> Self {
        Self { members: members.iter().copied().collect(), links: BTreeSet::new() }
    }

    /// Adds what another fault impairs.
    pub(crate) fn merge(&mut self, other: &Self) {
        self.members.extend(&other.members);
        self.links.extend(&other.links);
    }

    /// A majority of the members `1..=nodes` that work and reach each other in both directions.
    pub(crate) fn connected_majority(&self, nodes: u64) -> Option<Vec<MemberId>> {
        let subsets = (0..1_u64 << nodes).filter(|bits| u64::from(bits.count_ones()) > nodes / 2);
        let members = |bits: u64| (1..=nodes).filter(move |id| (bits >> (id - 1)) & 1 == 1);
        subsets.map(|bits| members(bits).map(MemberId).collect::<Vec<_>>()).find(|set| {
            !set.iter().any(|member| self.members.contains(member))
                && !self.links.iter().any(|(from, to)| set.contains(from) && set.contains(to))
        })
    }

    /// Whether a member and all of its links work.
    pub(crate) fn spares(&self, member: MemberId) -> bool {
        !self.members.contains(&member)
            && !self.links.iter().any(|(from, to)| member == *from || member == *to)
    }
}
