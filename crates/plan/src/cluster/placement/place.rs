//! Placement of unowned partitions.

use std::collections::BTreeMap;

use quorate_core::{Grant, Name, Owner, PartitionId, SessionId, State, WorkerState};

use crate::cluster::{
    balancing::rebalance::Draft,
    holds::Holds,
    policy::{BalancePolicy, MoveScope},
    view::{Bytes, ClusterError, ClusterView, Wish, paged::Paged},
};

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
    grant_within(view, state, (waiting, candidates), &Holds::of(state, state.time_ms()))
}

/// Like [`grant`], with holds that the caller has computed.
#[must_use]
pub fn grant_within(
    view: &mut ClusterView,
    state: &State,
    (waiting, candidates): (&BTreeMap<PartitionId, Wish>, &BTreeMap<Name, Candidate>),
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
    let mut numbers = Vec::with_capacity(waiting.len());
    for (id, wish) in waiting {
        let Some(number) = view.partition(id) else { continue };
        view.partitions[number as usize].wish = wish.clone();
        numbers.push((number, id));
    }
    view.bytes = bytes(state, view, &numbers, candidates);
    let policy = BalancePolicy { moves: MoveScope::Grants, ..BalancePolicy::of(state.settings()) };
    let mut draft = Draft::new(view, policy);
    draft.place_unowned();

    let grants = numbers.into_iter().filter(|it| draft.moved[it.0 as usize]);
    let grants = grants.filter_map(|(number, id)| {
        let worker = view.workers[draft.usage.of(number)? as usize].name.clone();
        let session = candidates.get(&worker)?.session;
        Some(Grant { partition: id.clone(), owner: Owner { worker, session } })
    });
    let grants: Vec<Grant> = grants.collect();

    view.bytes = None;
    for (worker, declared) in view.workers.iter_mut().zip(declared) {
        (worker.state, worker.partitions_max) = declared;
    }
    grants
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
