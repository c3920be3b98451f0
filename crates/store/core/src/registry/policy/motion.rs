//! The budget of an anti-affinity group: no planned change takes a member from its owner while another is in motion.
//!
//! A member is in motion from the request to release it, or the loss of its owner, until its next owner serves it. Each
//! stage counts only for a limited time, since a group may have more members than there are workers.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    active, of_partition,
    timing::{PATIENCE_MS, REPORT_MS, WAIT_MS_MAX},
};
use crate::{
    base::{key::PartitionId, name::Name},
    registry::status::{self, OwnerState},
    store::{
        record::{Partition, PartitionState},
        state::State,
    },
};

/// The members in motion, by network and group.
#[derive(Debug, Clone, Default)]
pub struct Motion(BTreeMap<(Name, Name), BTreeSet<u32>>);

impl Motion {
    /// Reads them from the policy records.
    #[must_use]
    pub fn of(state: &State) -> Self {
        let mut motion = Self::default();
        for (id, _) in active(state).filter(|(_, it)| it.moved_ms.is_some()) {
            state.partition(id).into_iter().for_each(|it| motion.add(id, it));
        }
        motion
    }

    /// Returns the partition that this one must wait for before its owner is asked to release it.
    #[must_use]
    pub fn awaited(&self, state: &State, id: &PartitionId, now_ms: u64) -> Option<PartitionId> {
        let partition = state.partition(id).filter(|it| it.state == PartitionState::Assigned)?;
        let groups = partition.apart.iter().map(|group| (id.network.clone(), group.clone()));
        let index =
            *groups.filter_map(|it| self.0.get(&it)).flatten().find(|it| **it != id.index())?;
        let since_ms = of_partition(state, id).and_then(|it| it.moving_ms).unwrap_or(now_ms);
        (now_ms.saturating_sub(since_ms) < WAIT_MS_MAX).then(|| id.sibling(index))
    }

    /// Counts a partition as in motion, unless it must wait. Returns whether it may go.
    pub fn admit(&mut self, state: &State, id: &PartitionId, now_ms: u64) -> bool {
        let is_free = self.awaited(state, id, now_ms).is_none();
        state.partition(id).into_iter().filter(|_| is_free).for_each(|it| self.add(id, it));
        is_free
    }

    fn add(&mut self, id: &PartitionId, partition: &Partition) {
        for group in &partition.apart {
            self.0.entry((id.network.clone(), group.clone())).or_default().insert(id.index());
        }
    }
}

/// Returns for how long a partition's present stage counts as motion.
pub(super) fn stage_ms(state: &State, id: &PartitionId, partition: &Partition) -> u64 {
    match status::of_partition(state, id).map(|it| it.state) {
        _ if partition.state != PartitionState::Assigned => PATIENCE_MS,
        Some(OwnerState::Loading) => WAIT_MS_MAX,
        _ => REPORT_MS,
    }
}
