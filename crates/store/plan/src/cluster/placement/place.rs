//! Placement of unowned partitions.

use std::collections::BTreeMap;

use quorate_core::{Grant, Name, Owner, PartitionId, SessionId, State, WorkerState};

use crate::cluster::{
    balancing::rebalance::Draft,
    holds::Holds,
    policy::{BalancePolicy, MoveScope},
    view::{Bytes, ClusterError, ClusterView, Wish, paged::Paged},
};

/// Fewer new shards than this lie in a few dozen nodes of the tree, whichever worker gets them.
const RANGES_PARTITIONS_MIN: usize = 1_000;

/// A worker that accepts partitions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Candidate {
    /// The worker's session.
    pub session: SessionId,
    /// The number of partitions that the worker owns.
    pub owned: u64,
    /// The number of further partitions that the worker may be granted.
    pub room: u64,
    /// The number of bytes that new grants may add to the records bound to the worker's session, as
    /// [`State::bytes_of_grant`] counts them.
    pub bytes_left: u64,
}

/// Assigns the unowned partitions in `waiting` to workers that have capacity now, and returns the
/// grants sorted by partition id. Partitions that fit nowhere are omitted. A moving partition
/// counts at its old worker until it has left.
///
/// # Errors
/// Never fails for a state whose invariants hold.
pub fn place(
    state: &State,
    waiting: &BTreeMap<PartitionId, Wish>,
    candidates: &BTreeMap<Name, Candidate>,
) -> Result<Vec<Grant>, ClusterError> {
    Ok(grant(&mut ClusterView::of_owners(state)?, state, waiting, candidates))
}

/// Like `place`, but uses a view [of owners](ClusterView::of_owners) that was kept up to date with
/// `state`.
#[must_use]
pub fn grant(
    view: &mut ClusterView,
    state: &State,
    waiting: &BTreeMap<PartitionId, Wish>,
    candidates: &BTreeMap<Name, Candidate>,
) -> Vec<Grant> {
    let holds = Holds::within(state, &view.selection, state.time_ms());
    grant_within(view, state, waiting, candidates, &holds)
}

/// Like [`grant`], with holds that the caller has computed.
#[must_use]
pub fn grant_within<'a>(
    view: &mut ClusterView,
    state: &State,
    waiting: impl IntoIterator<Item = (&'a PartitionId, &'a Wish)>,
    candidates: &BTreeMap<Name, Candidate>,
    holds: &Holds,
) -> Vec<Grant> {
    view.tie_unowned(state, holds);
    let declared: Vec<_> = view.workers.iter().map(|it| (it.state, it.partitions_max)).collect();
    for worker in &mut view.workers {
        match candidates.get(&worker.name) {
            Some(Candidate { owned, room, .. }) => {
                worker.partitions_max = owned.saturating_add(*room)
            }
            // Not a candidate: it keeps its partitions, but accepts no more.
            None if worker.state == WorkerState::Active => worker.state = WorkerState::Joining,
            None => {}
        }
    }
    let mut numbers = Vec::new();
    for (id, wish) in waiting {
        let Some(number) = view.partition(id) else { continue };
        view.partitions[number as usize].wish = wish.clone().boxed();
        numbers.push((number, id));
    }
    view.bytes = bytes(state, view, &numbers, candidates);
    let policy = BalancePolicy { moves: MoveScope::Grants, ..BalancePolicy::of(state.settings()) };
    let mut draft = Draft::new(view, policy);
    draft.place_unowned();

    let placed = numbers.iter().filter(|(number, _)| draft.moved[*number as usize]);
    let mut placed: Vec<(u32, u32)> =
        placed.filter_map(|&(number, _)| Some((number, draft.usage.of(number)?))).collect();
    assign_in_ranges(view, &mut placed);

    let grants = placed.into_iter().filter_map(|(number, worker)| {
        let worker = view.workers[worker as usize].name.clone();
        let session = candidates.get(&worker)?.session;
        let partition = view.partitions[number as usize].id.clone();
        Some(Grant { partition, owner: Owner { worker, session } })
    });
    let grants: Vec<Grant> = grants.collect();

    view.bytes = None;
    for (worker, declared) in view.workers.iter_mut().zip(declared) {
        (worker.state, worker.partitions_max) = declared;
    }
    grants
}

/// Exchanges the workers of a large hashed set's new shards, so that each worker gets a range of them. `placed` pairs partitions with
/// workers.
///
/// Placement deals shards to the workers in turn. A command for one worker would then change a different node of the state's tree
/// for each of its shards. No worker's load or number of shards changes, because only equal shards without a past take part.
fn assign_in_ranges(view: &ClusterView, placed: &mut [(u32, u32)]) {
    let are_equal = |a: &(u32, u32), b: &(u32, u32)| view.are_interchangeable(a.0, b.0);
    for run in placed.chunk_by_mut(are_equal).filter(|run| run.len() >= RANGES_PARTITIONS_MIN) {
        let mut workers: Vec<u32> = run.iter().map(|(_, worker)| *worker).collect();
        workers.sort_unstable();
        for ((_, assigned), worker) in run.iter_mut().zip(workers) {
            *assigned = worker;
        }
    }
}

/// Computes the record size of each grant and each worker's byte budget. The record contains the
/// owner's name once, so that length is counted separately.
fn bytes(
    state: &State,
    view: &ClusterView,
    waiting: &[(u32, &PartitionId)],
    candidates: &BTreeMap<Name, Candidate>,
) -> Option<Bytes> {
    let (any, candidate) = candidates.first_key_value()?;
    let extra = |name: &Name| name.as_str().len() as u64;
    let mut need = Paged::filled(0, view.partitions.len());
    for (number, id) in waiting {
        let owner = Owner { worker: any.clone(), session: candidate.session };
        let grant = Grant { partition: (*id).clone(), owner };
        need[*number as usize] = state.bytes_of_grant(&grant).saturating_sub(extra(any));
    }
    let left = |name: &Name| candidates.get(name).map_or(0, |it| it.bytes_left);
    Some(Bytes {
        need,
        extra: view.workers.iter().map(|it| extra(&it.name)).collect(),
        left: view.workers.iter().map(|it| left(&it.name)).collect(),
    })
}
