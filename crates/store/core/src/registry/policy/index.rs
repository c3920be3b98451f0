//! Indexes of the policy records, so that a reconcile pass reads only those that can affect it.
//!
//! After a deploy or a failover, most partitions have a record for an hour. Few of those matter to the next decision.
//!
//! Invariant: the indexes are derived from the records and updated with every change.

use std::{collections::BTreeMap, sync::Arc};

use imbl::{OrdMap, OrdSet};

use super::{PartitionFacts, PolicyId, PolicyRecord, record::SessionFacts};
use crate::{
    base::{id::SessionId, key::PartitionId, name::Name},
    store::state::State,
};

/// Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(crate) struct PolicyIndex {
    /// The records of the partitions that are in an operation or in trouble.
    active: OrdMap<PartitionId, Arc<PolicyRecord>>,
    /// The workers that are reserved by a pin, each with its partition.
    reserved: OrdMap<Name, PartitionId>,
    /// The handoffs that have succeeded, by set or network and then by when they ended.
    completed: OrdSet<(Name, u64, PartitionId)>,
    /// By set or network, and then by when: the workers that have left some of its partitions, and how many remember that.
    departures: OrdMap<(Name, u64, Name), u32>,
    /// By former owner, and then by set or network: how many partitions remember that worker.
    claims: OrdMap<(Name, Name), u32>,
    /// The sessions whose loads or tasks fail.
    pub(super) failing: OrdSet<SessionId>,
}

impl PolicyIndex {
    /// Updates the indexes when a record is created, changed or deleted.
    pub(super) fn note(
        &mut self,
        id: &PolicyId,
        before: Option<&PolicyRecord>,
        after: Option<&Arc<PolicyRecord>>,
    ) {
        match id {
            PolicyId::Partition(id) => self.note_partition(id, before, after),
            PolicyId::Session(id) => {
                if after.is_some_and(|record| is_failing(&record.session)) {
                    self.failing.insert(*id);
                } else if before.is_some_and(|record| is_failing(&record.session)) {
                    self.failing.remove(id);
                }
            }
            _ => {}
        }
    }

    fn note_partition(
        &mut self,
        id: &PartitionId,
        before: Option<&PolicyRecord>,
        after: Option<&Arc<PolicyRecord>>,
    ) {
        let none = PartitionFacts::default();
        let old = before.map_or(&none, |record| &record.partition);
        let new = after.map_or(&none, |record| &record.partition);

        if let Some(record) = after.filter(|_| new.is_active()) {
            self.active.insert(id.clone(), Arc::clone(record));
        } else if old.is_active() {
            self.active.remove(id);
        }

        if let Some(worker) = old.reserved_worker() {
            self.reserved.remove(worker);
        }
        if let Some(worker) = new.reserved_worker() {
            self.reserved.insert(worker.clone(), id.clone());
        }

        if old.completed_ms() != new.completed_ms() {
            if let Some(at_ms) = old.completed_ms() {
                self.completed.remove(&(id.network.clone(), at_ms, id.clone()));
            }
            if let Some(at_ms) = new.completed_ms() {
                self.completed.insert((id.network.clone(), at_ms, id.clone()));
            }
        }

        for former in old.former.iter().filter(|former| !new.former.contains(former)) {
            let key = (id.network.clone(), former.left_ms, former.worker.clone());
            uncount(&mut self.departures, &key);
            uncount(&mut self.claims, &(former.worker.clone(), id.network.clone()));
        }
        for former in new.former.iter().filter(|former| !old.former.contains(former)) {
            let key = (id.network.clone(), former.left_ms, former.worker.clone());
            *self.departures.entry(key).or_default() += 1;
            *self.claims.entry((former.worker.clone(), id.network.clone())).or_default() += 1;
        }
    }
}

/// Returns the records of the partitions that are moving, are suspects, or have failed in a handoff, on an owner or on a
/// standby. It reads no others.
pub fn active(state: &State) -> impl Iterator<Item = (&PartitionId, &PartitionFacts)> {
    state.policy_index.active.iter().map(|(id, record)| (id, &record.partition))
}

/// Like [`active`], for one set or network.
pub fn active_in<'a>(
    state: &'a State,
    network: &Name,
) -> impl Iterator<Item = (&'a PartitionId, &'a PartitionFacts)> + use<'a> {
    let network = network.clone();
    let from_first = state.policy_index.active.range(PartitionId::new(network.clone(), 0)..);
    let own = from_first.take_while(move |(id, _)| id.network == network);
    own.map(|(id, record)| (id, &record.partition))
}

/// Returns the partitions of a set or network whose handoffs have succeeded at `since_ms` or later, oldest first.
pub fn completed_in<'a>(
    state: &'a State,
    network: &'a Name,
    since_ms: u64,
) -> impl Iterator<Item = &'a PartitionId> {
    let first = (network.clone(), since_ms, PartitionId::new(network.clone(), 0));
    let later = state.policy_index.completed.range(first..);
    later.take_while(move |(name, ..)| name == network).map(|(.., id)| id)
}

/// Returns the former owners that have left a partition of a set or network at `since_ms` or later, each with the last time.
#[must_use]
pub fn departures_in<'a>(
    state: &'a State,
    network: &Name,
    since_ms: u64,
) -> BTreeMap<&'a Name, u64> {
    let first = (network.clone(), since_ms, Name::lowest());
    let later = state.policy_index.departures.range(first..).map(|(key, _)| key);
    let mut departures = BTreeMap::new();
    for (_, left_ms, worker) in later.take_while(|(name, ..)| name == network) {
        departures.insert(worker, *left_ms);
    }
    departures
}

/// Returns the sets and networks in which some partition remembers a worker as a former owner, sorted.
pub(crate) fn claimed_by<'a>(state: &'a State, worker: &'a Name) -> impl Iterator<Item = &'a Name> {
    let later = state.policy_index.claims.range((worker.clone(), Name::lowest())..);
    later.take_while(move |((name, _), _)| name == worker).map(|((_, network), _)| network)
}

/// Returns the workers that a pin reserves, each with the one partition that it takes.
pub fn alone(state: &State) -> impl Iterator<Item = (&Name, &PartitionId)> {
    state.policy_index.reserved.iter()
}

/// Returns the partition that has a worker to itself, if there is one.
#[must_use]
pub fn reserved_for<'a>(state: &'a State, worker: &Name) -> Option<&'a PartitionId> {
    state.policy_index.reserved.get(worker)
}

fn uncount<K: Ord + Clone>(counts: &mut OrdMap<K, u32>, key: &K) {
    match counts.get_mut(key) {
        Some(count) if *count > 1 => *count -= 1,
        _ => _ = counts.remove(key),
    }
}

fn is_failing(facts: &SessionFacts) -> bool {
    facts.loads.is_failing() || facts.tasks.is_blamed
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;
    use crate::{
        fixtures::{empty_state, name, partition},
        registry::policy::{Handoff, of_partitions},
    };

    const NETWORKS: [&str; 2] = ["a", "a-1"];

    fn record() -> impl Strategy<Value = PolicyRecord> {
        let former = prop::collection::vec((0..3_u8, 0..4_u64), 0..3);
        let handoff = prop::option::of((prop::option::of(0..4_u64), any::<bool>()));
        (former, handoff).prop_map(|(former, handoff)| {
            let mut record = PolicyRecord::default();
            for (worker, left_ms) in former {
                record.partition.add_former(&name(&format!("{worker}")), left_ms);
            }
            record.partition.handoff = handoff.map(|(ended_ms, has_failed)| Handoff {
                ended_ms,
                has_failed,
                ..Handoff::default()
            });
            record
        })
    }

    proptest! {
        #[test]
        fn the_indexes_find_what_a_scan_of_all_records_finds(
            writes in prop::collection::vec((0..2_usize, 0..3_u32, record()), 1..20),
            since_ms in 0..4_u64,
        ) {
            let mut state = empty_state();
            for (network, number, record) in writes {
                let id = partition(&format!("{}/{number}", NETWORKS[network]));
                state.set_policy(&PolicyId::Partition(id), record);
            }

            let worker = name("0");
            let claims = of_partitions(&state).filter(|(_, it)| it.former.iter().any(|it| it.worker == worker));
            let claimed: BTreeSet<Name> = claims.map(|(id, _)| id.network).collect();
            prop_assert!(claimed_by(&state, &worker).eq(&claimed));

            for network in NETWORKS.map(name) {
                let mut departures = BTreeMap::new();
                let mut completed = Vec::new();
                let mut troubled = Vec::new();
                for (id, facts) in of_partitions(&state).filter(|(id, _)| id.network == network) {
                    for former in facts.former.iter().filter(|former| former.left_ms >= since_ms) {
                        let last_ms = departures.entry(&former.worker).or_insert(0);
                        *last_ms = former.left_ms.max(*last_ms);
                    }
                    match facts.handoff.as_ref().map(|handoff| (handoff.ended_ms, handoff.has_failed)) {
                        Some((Some(at_ms), false)) if at_ms >= since_ms => completed.push((at_ms, id)),
                        Some((Some(_), false)) | None => {}
                        Some(_) => troubled.push(id),
                    }
                }
                completed.sort();

                prop_assert_eq!(departures_in(&state, &network, since_ms), departures);
                prop_assert!(completed_in(&state, &network, since_ms).eq(completed.iter().map(|(_, id)| id)));
                prop_assert!(active_in(&state, &network).map(|(id, _)| id).eq(&troubled));
            }
        }
    }
}
