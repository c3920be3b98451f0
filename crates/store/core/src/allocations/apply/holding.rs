//! How resources pass to the owner of a partition, and how they are taken back.
//!
//! ```text
//!            grant              assign                 revoke
//! waiting ---------> kept <--------------> in use -------------> revoking, and the partition is releasing
//!    ^                |    release, crash                           |
//!    +-revoke, return-+                                             | release, crash, eviction
//!    +--------------------------------------------------------------+
//! ```
//!
//! Invariants: a grant that a partition holds is bound to its owner's session, or to none while it has no owner. It gets a new
//! epoch whenever that changes. A required grant never ends during an ownership.

use std::{collections::BTreeSet, sync::Arc};

use super::{
    allocation::{self, allocation},
    grant,
};
use crate::{
    allocations::{
        grant::{AllocationStatus, RevocationCause, Units, status_of},
        holding::{Holding, counting_units, is_provided, provides, units_of_worker},
        needs,
        pool::{Allocation, AllocationGrant, AllocationState, Holder, Preemption},
    },
    base::{
        id::{Epoch, SessionId},
        key::{AllocationId, Key, LoadId, PartitionId},
        level::WITH_NEEDS,
        name::Name,
        resources::Resources,
    },
    registry::{
        apply::{handoff, ownership},
        policy::{is_served, needs_gate},
        unsettled::owned_by,
    },
    store::{
        apply::draft::Draft,
        kind::RecordValue as _,
        mutation::InternalMutation,
        record::{Owner, Partition, PartitionState, Record, Worker},
        reply::Reply,
        state::State,
    },
};

/// The units of workers that one command has given out so far, each with its worker and its resource.
#[derive(Default)]
pub(crate) struct WorkerPicks(BTreeSet<(Name, Name, String)>);

impl WorkerPicks {
    /// Takes the first free units of a worker for a partition. Returns `None`, and takes none, if too few are free.
    pub(crate) fn take(
        &mut self,
        state: &State,
        id: &PartitionId,
        partition: &Partition,
        worker: &Name,
    ) -> Option<Units> {
        let Some(listed) = units_of_worker(state, worker) else { return Some(Units::new()) };

        let mut picked = Vec::new();
        for (resource, amount) in named_on_worker(state, id, partition, worker).iter() {
            let count = usize::try_from(amount).ok()?;
            let names = listed.get(resource)?.iter();
            let units = names.map(|name| (worker.clone(), resource.clone(), name.clone()));
            let free: Vec<_> = units.filter(|unit| self.is_free(state, unit)).take(count).collect();
            if free.len() < count {
                return None;
            }
            picked.extend(free);
        }

        let mut units = Units::new();
        for (_, resource, name) in &picked {
            units.entry(resource.clone()).or_default().push(name.clone());
        }
        self.0.extend(picked);
        Some(units)
    }

    fn is_free(&self, state: &State, unit: &(Name, Name, String)) -> bool {
        let is_held = state.in_use.worker_units.contains_key(unit) || self.0.contains(unit);
        !is_held || InternalMutation::SharesWorkerUnit.is_planted()
    }
}

/// Returns the part of a partition's demand that a worker provides as named units.
fn named_on_worker(
    state: &State,
    id: &PartitionId,
    partition: &Partition,
    worker: &Name,
) -> Resources {
    let Some(listed) = units_of_worker(state, worker) else { return Resources::default() };

    // A network's demand includes what it takes from its pool.
    let is_pooled = |resource: &Name| {
        let mut required = state.required_by(id).filter_map(|it| state.allocation(it));
        required.any(|allocation| allocation.amount.get(resource) > 0)
    };
    let demand = partition.demand.iter();
    let named =
        demand.filter(|(resource, _)| listed.contains_key(*resource) && !is_pooled(resource));
    named.map(|(resource, amount)| (resource.clone(), amount)).collect()
}

/// Returns whether the owner of a partition holds as many of its worker's units as `partition` needs.
pub(crate) fn has_worker_units(draft: &Draft<'_>, id: &PartitionId, partition: &Partition) -> bool {
    let Some(owner) = &partition.owner else { return true };
    let held = counting_units(Resources::default(), &get(draft, id).worker_units);
    held == named_on_worker(draft.state(), id, partition, &owner.worker)
}

/// Hands a partition's grants to the owner that it is being assigned to, and tells that owner its units.
pub(crate) fn begin(draft: &mut Draft<'_>, id: &PartitionId, owner: &Owner, worker_units: Units) {
    let state = draft.state();
    for (allocation, _) in state.grants_of(id) {
        bind(draft, allocation, owner.session);
    }
    update(draft, id, |holding| {
        holding.pool_units = pool_units(state, id);
        holding.worker_units = worker_units;
    });
}

/// Ends what an owner holds. The partition keeps its grants, unless they are revoked or it is deleted.
pub(crate) fn end(draft: &mut Draft<'_>, id: &PartitionId, partition: &Partition) {
    let keeps_grants =
        draft.state().level() >= WITH_NEEDS && partition.state != PartitionState::Deleted;
    for held in draft.state().allocations_of(id) {
        let found = allocation(draft, &Key::allocation(held));
        if keeps_grants && found.is_some_and(|it| matches!(it.state, AllocationState::Granted(_))) {
            bind(draft, held, AllocationGrant::NO_SESSION);
        } else {
            allocation::requeue(draft, held);
        }
    }
    draft.delete_if_present(&Key::of::<Holding>(id));
}

/// Renews a grant for another session, so that the former one is fenced.
fn bind(draft: &mut Draft<'_>, id: &AllocationId, session: SessionId) {
    let key = Key::allocation(id);
    let Some(found) = allocation(draft, &key) else { return };
    debug_assert!(
        matches!(found.state, AllocationState::Granted(_)),
        "a revoked grant is not kept"
    );

    let grant = AllocationGrant { epoch: draft.epoch(), session, at_ms: draft.state().time_ms() };
    let state = AllocationState::Granted(grant);
    allocation::put(draft, &key, Allocation { state, ..(*found).clone() });

    // What the former owner has reported about its use says nothing about the next one.
    draft.delete_if_present(&Key::load(&LoadId::Allocation(id.clone())));
    let status_key = Key::of::<AllocationStatus>(id);
    if draft.get(&status_key).is_some() {
        // It is written even if it is the same. An account sees it only while its session has the grant, so its watches need a change.
        let status = AllocationStatus { leased: Resources::default(), ..grant::status(draft, id) };
        draft.put(&status_key, Record::AllocationStatus(Arc::new(status)));
    }
}

/// Takes back grants that their partitions cannot use. Skips those that have changed.
pub(crate) fn give_back(draft: &mut Draft<'_>, grants: &[(AllocationId, Epoch)]) -> Reply {
    let mut changed = 0;
    for (id, epoch) in grants {
        let Some(found) = allocation(draft, &Key::allocation(id)) else { continue };
        let is_current = matches!(found.state, AllocationState::Granted(it) if it.epoch == *epoch);
        // The owner of a partition decides when it is done with a raw request.
        if is_current && (found.required || found.session().is_none()) {
            let why = grant::without_claimant(id, &found);
            changed += take_back_together(draft, id, &why, RevocationCause::Changed);
        }
    }
    Reply::Changed { changed }
}

/// Like [`take_back`], but a network loses the grants of all its partitions together. Counts the grants.
pub(crate) fn take_back_together(
    draft: &mut Draft<'_>,
    id: &AllocationId,
    why: &Preemption,
    cause: RevocationCause,
) -> u32 {
    let state = draft.state();
    let is_live = |partition: &Partition| partition.state != PartitionState::Deleted;
    let network = match state.allocation(id).filter(|it| it.required).map(|it| &it.holder) {
        Some(Holder::Partition(holder))
            if state.get(&Key::network(&holder.network)).is_some()
                && state.partition(holder).is_some_and(|partition| is_live(partition)) =>
        {
            &holder.network
        }
        _ => return take_back(draft, id, why, cause).into(),
    };

    let until_ms = allocation::grace_end_ms(state, &id.pool);
    let mut changed = 0;
    for (member, _) in state.all_in::<Partition>(network).filter(|(_, it)| is_live(it)) {
        for required in state.required_by(&member) {
            changed += u32::from(take_back(draft, required, why, cause));
        }
        revoke(draft, &member, until_ms);
    }
    changed
}

/// Revokes a grant, or returns it to the queue if nobody uses it. Returns false if it is waiting, or was revoked before.
pub(crate) fn take_back(
    draft: &mut Draft<'_>,
    id: &AllocationId,
    why: &Preemption,
    cause: RevocationCause,
) -> bool {
    let Some(found) = allocation(draft, &Key::allocation(id)) else { return false };
    if !matches!(found.state, AllocationState::Granted(_)) {
        return false;
    }

    let is_planted = found.required && InternalMutation::RevokesBeforeRelease.is_planted();
    if found.session().is_none() || is_planted {
        allocation::requeue(draft, id);
    } else {
        allocation::begin_revocation(draft, id, &found, why.clone());
        if grant::awaits_holder(draft, id) {
            grant::update(draft, id, |status| status.cause = Some(cause));
        }
    }

    if let Holder::Partition(holder) = &found.holder
        && found.required
        && draft.state().level() >= WITH_NEEDS
    {
        revoke(draft, holder, allocation::grace_end_ms(draft.state(), &id.pool));
    }
    true
}

/// Asks the owner of a partition to release it by `until_ms`. Nothing postpones or cancels that, and an earlier deadline stays.
pub(crate) fn revoke(draft: &mut Draft<'_>, id: &PartitionId, until_ms: u64) {
    handoff::abandon(draft, id);

    let key = Key::partition(id);
    let Some(partition) = ownership::partition(draft, &key) else { return };
    let Some(owner) = &partition.owner else { return };
    if partition.state == PartitionState::Assigned {
        ownership::request_release(draft, &key, &owner.worker, None);
    }
    update(draft, id, |holding| {
        holding.revoked_until_ms.get_or_insert(until_ms);
    });
}

/// Queues the release of a shard whose needs have changed, or withdraws it because they have changed back.
pub(crate) fn set_outdated(draft: &mut Draft<'_>, id: &PartitionId, is_outdated: bool) {
    update(draft, id, |holding| holding.is_outdated = is_outdated);
    if is_outdated {
        let state = draft.state();
        let is_paced = needs_gate(state, id, None) && is_served(state, id);
        draft.remember(id, |facts| {
            facts.moving_ms.get_or_insert(state.time_ms());
            facts.is_gated |= is_paced;
        });
    }
}

/// Makes a shard whose needs have changed pass the gate, even if its worker reports nothing.
pub(crate) fn pace(draft: &mut Draft<'_>, id: &PartitionId) {
    if is_served(draft.state(), id) && is_provided(draft.state(), id) {
        draft.remember(id, |facts| facts.is_gated = true);
    }
}

/// Queues the release of the shards whose worker has registered again without a label, resource or unit that they need.
pub(crate) fn check_owner(draft: &mut Draft<'_>, name: &Name, worker: &Worker, units: &Units) {
    let state = draft.state();
    for (key, _, partition) in owned_by(state, name) {
        if partition.processes.is_empty()
            && partition.state == PartitionState::Assigned
            && let Some(id) = key.as_partition()
            && !provides(state, &id, partition, worker, units)
        {
            set_outdated(draft, &id, true);
        }
    }
}

/// Brings the allocations that networks have required below feature level 13 under its rules.
pub(crate) fn adopt(draft: &mut Draft<'_>) {
    let state = draft.state();
    for (required, found) in state.all::<Allocation>().filter(|(_, it)| it.required) {
        let Holder::Partition(id) = &found.holder else { continue };
        update(draft, id, |holding| holding.pool_units = pool_units(state, id));

        // A pool was asked for a whole demand. What it never had would look as if its capacity had been lowered to 0.
        let pool = &required.pool;
        let is_foreign = |(resource, _): (&Name, u64)| {
            !needs::has(state, pool, resource) && needs::stays_pooled(state, id, pool, resource)
        };
        match found.state {
            AllocationState::Revoking { until_ms, .. } => revoke(draft, id, until_ms),
            AllocationState::Waiting if found.amount.iter().any(is_foreign) => {
                allocation::remove(draft, &required);
            }
            _ => {}
        }
    }
}

/// Returns whether the owner of a partition must release it because of a revocation, including uncommitted changes.
pub(crate) fn is_revoked(draft: &Draft<'_>, id: &PartitionId) -> bool {
    get(draft, id).revoked_until_ms.is_some()
}

/// Returns a holding, including uncommitted changes.
fn get(draft: &Draft<'_>, id: &PartitionId) -> Holding {
    let record = draft.get(&Key::of::<Holding>(id));
    record.and_then(|record| Holding::of(&record.value)).cloned().unwrap_or_default()
}

fn pool_units(state: &State, id: &PartitionId) -> Units {
    let status = state.required_by(id).find_map(|required| status_of(state, required));
    status.map(|status| status.units.clone()).unwrap_or_default()
}

/// Changes the holding of an owned partition. One that says nothing is not stored.
fn update(draft: &mut Draft<'_>, id: &PartitionId, change: impl FnOnce(&mut Holding)) {
    let before = Holding { worker: None, ..get(draft, id) };
    let mut after = before.clone();
    change(&mut after);
    if after == before {
        return;
    }

    let key = Key::of::<Holding>(id);
    let partition = ownership::partition(draft, &Key::partition(id));
    let worker = partition.and_then(|partition| Some(partition.owner.as_ref()?.worker.clone()));
    if after == Holding::default() || worker.is_none() {
        draft.delete(&key);
    } else {
        draft.put(&key, Record::Holding(Arc::new(Holding { worker, ..after })));
    }
}
