//! Describes what the ownership policies do to each partition, for operators.

use std::collections::BTreeMap;

use quorate_core::{
    Name, Partition, PartitionId, PartitionState, State,
    definition::OwnershipOptions,
    internal::policy::{MEMORY_MS, PolicyRecord, is_warming_up, of_partitions, ownership_options},
};

use super::holds::{Cause, Held, Holds, SUSPECT_CRASHES};

/// One policy's effect on one partition.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct DescribedHold {
    /// The partition.
    pub partition: PartitionId,
    /// The policy's stable name.
    pub policy: &'static str,
    /// The worker that is waited for.
    pub worker: Option<Name>,
    /// When it ends at the latest, on the state's clock.
    pub until_ms: Option<u64>,
    /// What happens, for people.
    pub text: String,
}

/// Describes the holds of the partitions that `wanted` selects, in the order of their ids.
#[must_use]
pub fn describe_holds(
    state: &State,
    now_ms: u64,
    wanted: impl Fn(&PartitionId) -> bool,
) -> Vec<DescribedHold> {
    let (holds, mut options, mut all) = (Holds::of(state, now_ms), BTreeMap::new(), Vec::new());
    for (id, record) in of_partitions(state).filter(|(id, _)| wanted(id)) {
        let Some(partition) = state.partition(&id) else { continue };
        let options = options.entry(id.network.clone());
        let options = options.or_insert_with(|| ownership_options(state, &id.network));
        let found =
            [held(&holds, &id, record), moving(state, partition, record, options), claim(record)];
        all.extend(found.into_iter().flatten().map(|(policy, worker, until_ms, text)| {
            DescribedHold { partition: id.clone(), policy, worker: worker.cloned(), until_ms, text }
        }));
    }
    all.sort_by(|a, b| a.partition.cmp(&b.partition));
    all
}

type Effect<'a> = Option<(&'static str, Option<&'a Name>, Option<u64>, String)>;

fn held<'a>(holds: &Holds, id: &PartitionId, record: &'a PolicyRecord) -> Effect<'a> {
    let died = format!("{} owners in a row died with it", record.crashes);
    let Some(&Held { cause, until_ms }) = holds.held.get(id) else {
        let is_named = holds.crash_loops.contains_key(id);
        return is_named.then(|| ("crash_loop", None, None, format!("{died}; it is on probation")));
    };
    let last = &record.former.last()?.worker;
    let (policy, worker, text) = match cause {
        Cause::RestartGrace => {
            ("restart_grace", Some(last), format!("it waits for worker {last} to restart"))
        }
        Cause::CrashLoop => {
            ("crash_loop", None, format!("{died}; it is granted again after a backoff"))
        }
        Cause::MassLoss => (
            "mass_loss",
            Some(last),
            "most of its fleet was lost, and the survivors take no more".to_owned(),
        ),
    };
    Some((policy, worker, Some(until_ms), text))
}

fn moving<'a>(
    state: &State,
    partition: &'a Partition,
    record: &PolicyRecord,
    options: &OwnershipOptions,
) -> Effect<'a> {
    let (since_ms, owner) = (record.moving_ms?, &partition.owner.as_ref()?.worker);
    if is_warming_up(state, partition) {
        let target = partition.target.as_ref();
        let who = target.map_or("a successor".to_owned(), |name| format!("worker {name}"));
        let until_ms = since_ms.saturating_add(options.warm_up_ms?);
        return Some(("warm_up", target, Some(until_ms), format!("it moves once {who} is ready")));
    }
    let deadline_ms =
        options.release_deadline_ms.filter(|_| partition.state == PartitionState::Releasing)?;
    let text = format!("worker {owner} is evicted unless it releases it");
    Some(("release_deadline", Some(owner), Some(since_ms.saturating_add(deadline_ms)), text))
}

fn claim(record: &PolicyRecord) -> Effect<'_> {
    if let Some(pinned) = &record.pinned {
        return Some(("pin", Some(pinned), None, format!("it is pinned to worker {pinned}")));
    }
    let first = record.former.first().filter(|_| record.crashes < SUSPECT_CRASHES)?;
    let text = format!("it returns to worker {} when that has room", first.worker);
    Some(("affinity", Some(&first.worker), Some(first.left_ms.saturating_add(MEMORY_MS)), text))
}
