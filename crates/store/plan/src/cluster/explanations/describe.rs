//! Describes what the ownership policies do to each partition, for operators.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::{
    Key, Name, PartitionId, State, Worker,
    dataflow::definition::OwnershipOptions,
    internal::{
        policy::{
            MoveStage, PROBATION_CRASHES, PartitionFacts, is_served, of_partition,
            of_partitions_in, ownership_options,
        },
        replicas,
        timing::{AVOID_MS, MEMORY_MS, PATIENCE_MS},
        unsettled_in,
    },
};

use super::reasons::{Reason, Reasons, moving::unsaved};
use crate::cluster::{
    holds::Holds,
    moves::operations::{Operation, may_have_operations, operations},
    view::{ClusterView, scopes::Scopes, selection::Selection},
};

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

/// Describes the holds of the partitions that `wanted` selects, in the order of their ids. A partition's
/// reason comes first, if it is a hold.
#[must_use]
pub fn describe_holds(
    state: &State,
    now_ms: u64,
    wanted: impl Fn(&PartitionId) -> bool,
) -> Vec<DescribedHold> {
    let scopes = Scopes::of(state);
    let described =
        scopes.all().flat_map(|(_, part)| describe_holds_within(state, part, now_ms, &wanted));
    let mut all: Vec<DescribedHold> = described.collect();
    all.sort_by(|a, b| a.partition.cmp(&b.partition));
    all
}

/// Like [`describe_holds`], for a part of the cluster.
#[must_use]
pub fn describe_holds_within(
    state: &State,
    selection: &Selection,
    now_ms: u64,
    wanted: impl Fn(&PartitionId) -> bool,
) -> Vec<DescribedHold> {
    let wanted = |id: &PartitionId| selection.contains(&id.network) && wanted(id);
    let mut ids = BTreeSet::new();
    for network in selection.networks(state) {
        let unsettled = unsettled_in(state, &network).filter_map(|(key, ..)| key.as_partition());
        let remembered = of_partitions_in(state, &network, |_| true).map(|(id, _)| id);
        ids.extend(unsettled.chain(remembered).filter(wanted));
    }

    let operations = wanted_operations(state, selection, now_ms, wanted);
    let mut reasons = Reasons::within(state, selection, now_ms, operations);
    ids.extend(reasons.in_operation().filter(|id| wanted(id)).cloned());

    let mut options = BTreeMap::new();
    let mut all = Vec::new();
    for id in ids {
        let mut waits = reasons.waits(&id);
        waits.extend(unsaved(state, &id).filter(|unsaved| !waits.contains(unsaved)));
        all.extend(waits.into_iter().filter_map(|reason| listed(&id, reason)));

        let Some(record) = of_partition(state, &id) else { continue };
        let known = options.entry(id.network.clone());
        let options = known.or_insert_with(|| ownership_options(state, &id.network));
        let effects = [
            crash_loop(reasons.holds(), &id, record),
            deadline(state, &id, record, options),
            avoided(state, &id, record),
            without_standbys(reasons.holds(), &id, record),
            claim(record),
            state_loss(record),
        ];
        for (policy, worker, until_ms, text) in effects.into_iter().flatten() {
            let worker = worker.cloned();
            all.push(DescribedHold { partition: id.clone(), policy, worker, until_ms, text });
        }
    }
    all.extend(super::links::describe(state, &reasons.holds().links, &wanted).into_values());
    all.sort_by(|a, b| a.partition.cmp(&b.partition));
    all
}

/// Returns at least the operations of the wanted partitions. It builds a view only if one of them may have any.
fn wanted_operations(
    state: &State,
    selection: &Selection,
    now_ms: u64,
    wanted: impl Fn(&PartitionId) -> bool,
) -> Vec<Operation> {
    if !may_have_operations(state, selection) {
        return Vec::new();
    }

    // A shard that has yet to split is in neither list, but its children are unsettled.
    let networks = selection.networks(state);
    let unsettled = networks.iter().flat_map(|name| unsettled_in(state, name));
    let unsettled = unsettled.filter_map(|(key, ..)| key.as_partition());
    let parent = |id: &PartitionId| Some(id.sibling(replicas::of_partition(state, id)?.parent?));
    let unsettled = unsettled.flat_map(|id| parent(&id).into_iter().chain([id]));
    let mut ids = unsettled.chain(selection.active(state).map(|(id, _)| id.clone()));
    if !ids.any(|id| wanted(&id)) {
        return Vec::new();
    }
    let view = ClusterView::within(state, selection.clone());
    view.map(|view| operations(&view, state, now_ms)).unwrap_or_default()
}

type Effect<'a> = Option<(&'static str, Option<&'a Name>, Option<u64>, String)>;

fn listed(id: &PartitionId, reason: Reason) -> Option<DescribedHold> {
    let Reason { cause, text, worker, until_ms } = reason;
    Some(DescribedHold { partition: id.clone(), policy: cause.policy()?, worker, until_ms, text })
}

/// Describes a crash loop that does not hold its partition back just now.
fn crash_loop<'a>(holds: &'a Holds, id: &PartitionId, record: &PartitionFacts) -> Effect<'a> {
    let worker = holds.probation.get(id);
    if holds.held.contains_key(id) || worker.is_none() && !holds.crash_loops.contains_key(id) {
        return None;
    }
    let place = worker.map(|name| format!("; it is on probation, alone on worker {name}"));
    let text =
        format!("{} owners in a row died with it{}", record.crashes, place.unwrap_or_default());
    Some(("crash_loop", worker, None, text))
}

/// Describes why a partition that is served does not move to the workers that have failed with it.
fn avoided<'a>(state: &'a State, id: &PartitionId, record: &PartitionFacts) -> Effect<'a> {
    let owner = state.partition(id)?.owner.as_ref().filter(|_| is_served(state, id))?;
    let sessions = record.failures.sessions.iter().filter(|it| **it != owner.session);
    let keys = sessions.filter_map(|it| state.bound_to(*it)).flatten();
    let names: Vec<_> = keys.filter_map(Key::id::<Worker>).map(|it| it.to_string()).collect();

    let text =
        format!("it does not move to the workers that have failed with it: {}", names.join(", "));
    let until_ms = record.failures.last_ms.saturating_add(PATIENCE_MS);
    (!names.is_empty()).then_some(("failed", None, Some(until_ms), text))
}

fn without_standbys(holds: &Holds, id: &PartitionId, record: &PartitionFacts) -> Effect<'static> {
    let until_ms = *holds.without_standbys.get(id)?;
    let count = record.standby_crashes.count;
    let text = format!("{count} standbys in a row died with it, so it gets no new one for now");
    Some(("standby", None, Some(until_ms), text))
}

fn deadline<'a>(
    state: &'a State,
    id: &PartitionId,
    record: &PartitionFacts,
    options: &OwnershipOptions,
) -> Effect<'a> {
    let deadline_ms = options.release_deadline_ms?;
    let partition = state.partition(id)?;
    let MoveStage::Releasing { since_ms: Some(since_ms), .. } =
        MoveStage::of(state, id, partition, record)
    else {
        return None;
    };
    let owner = &partition.owner.as_ref()?.worker;
    let text = format!("worker {owner} is evicted unless it releases it");
    Some(("release_deadline", Some(owner), Some(since_ms.saturating_add(deadline_ms)), text))
}

fn claim(record: &PartitionFacts) -> Effect<'_> {
    if let Some(pinned) = &record.pinned {
        let alone = if record.is_alone { ", which takes no other partition" } else { "" };
        return Some((
            "pin",
            Some(pinned),
            None,
            format!("it is pinned to worker {pinned}{alone}"),
        ));
    }
    let first = record.former.first().filter(|_| record.crashes < PROBATION_CRASHES)?;
    let text =
        format!("it returns to worker {} when that worker is active and has room", first.worker);
    Some(("affinity", Some(&first.worker), Some(first.left_ms.saturating_add(MEMORY_MS)), text))
}

fn state_loss(record: &PartitionFacts) -> Effect<'_> {
    let loss = record.state_loss.as_ref().filter(|loss| !loss.was_loading)?;
    let owner =
        loss.worker.as_ref().map_or("its owner".to_owned(), |name| format!("worker {name}"));
    let text = match loss.cause.as_str() {
        "" => format!("it may have lost unsaved changes, because {owner} died or was cut off"),
        cause => format!("it lost unsaved changes on {owner}: {cause}"),
    };
    Some(("state_lost", loss.worker.as_ref(), Some(loss.at_ms.saturating_add(AVOID_MS)), text))
}
