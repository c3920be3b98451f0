//! The commands about edges, and what other commands mean for edges and for the links that carry them.
//!
//! Invariant: only a command that deletes an end, or takes the last partition of an end from a worker, reads all edges of a set.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::link::Links;
use crate::{
    base::{
        key::{Key, Kind},
        name::Name,
    },
    connections::{
        edge::{
            EDGES_MAX, Edge, EdgeEnd, EdgeId, edges_from, edges_of_set, edges_to, host_of, hosts,
            live_shard,
        },
        link::{LinkId, incoming, outgoing},
    },
    registry::set::{Set, ShardSet},
    store::{
        apply::draft::Draft,
        mutation::InternalMutation,
        record::Record,
        rejection::{Reason, Rejection},
        reply::Reply,
        state::State,
    },
    streams::event::Change,
};

/// Creates an edge. Idempotent.
pub(super) fn connect(draft: &mut Draft<'_>, id: &EdgeId) -> Result<Reply, Rejection> {
    let state = draft.state();
    require_ends(state, id)?;
    if id.from == id.to && matches!(id.to, EdgeEnd::Partition(_)) {
        return Err(Rejection::invalid("to", "must not be the shard that sends"));
    }
    let key = Key::of::<Edge>(id);
    if state.get(&key).is_some() {
        return Ok(Reply::Changed { changed: 0 });
    }

    let set = id.from.set();
    let count = edges_of_set(state, set).filter(|edge| edge.from.set() == set).count() + 1;
    if count > EDGES_MAX {
        return Err(Rejection::limit("from", "edges of a set", count as u64, EDGES_MAX as u64));
    }
    draft.put(&key, Record::Edge(Arc::new(Edge { since_ms: state.time_ms() })));
    Ok(Reply::Changed { changed: 1 })
}

/// Deletes an edge. Idempotent.
pub(super) fn disconnect(draft: &mut Draft<'_>, id: &EdgeId) -> Result<Reply, Rejection> {
    let state = draft.state();
    require_ends(state, id)?;
    let key = Key::of::<Edge>(id);
    if state.get(&key).is_some() {
        draft.delete(&key);
        return Ok(Reply::Changed { changed: 1 });
    }

    // To answer "unchanged" would suggest that the two are not connected.
    let includes = |wider: &EdgeEnd, end: &EdgeEnd| {
        wider == end || matches!(wider, EdgeEnd::Set(set) if set == end.set())
    };
    let mut edges = edges_of_set(state, id.from.set());
    match edges.find(|edge| includes(&edge.from, &id.from) && includes(&edge.to, &id.to)) {
        None => Ok(Reply::Changed { changed: 0 }),
        Some(EdgeId { from, to }) => {
            let message = format!(
                "{} sends to {} because {from} is connected to {to}, which can only be disconnected as a whole",
                id.from, id.to
            );
            Err(Rejection::new(Reason::PreconditionFailed, message))
        }
    }
}

fn require_ends(state: &State, id: &EdgeId) -> Result<(), Rejection> {
    for (field, end) in [("from", &id.from), ("to", &id.to)] {
        require_end(state, end).map_err(|error| Rejection { field: field.into(), ..error })?;
    }
    Ok(())
}

fn require_end(state: &State, end: &EdgeEnd) -> Result<(), Rejection> {
    let set = ShardSet::find(state, end.set())?.name;
    if state.get(&Key::set(&set)).is_none() {
        let message = format!(
            "shard set {set} can have connections once all its workers have upgraded their Quorate library"
        );
        return Err(Rejection::new(Reason::PreconditionFailed, message));
    }
    if let EdgeEnd::Partition(id) = end
        && state.get(&Key::partition(id)).and_then(|record| live_shard(&record.value)).is_none()
    {
        return Err(Rejection::new(Reason::NotFound, format!("there is no partition {id}")));
    }
    Ok(())
}

/// Deletes the edges whose ends the command has deleted, and withdraws the reports on links that no edge uses any more.
pub(crate) fn settle(draft: &mut Draft<'_>, links: &mut Links) {
    let state = draft.state();
    if state.edges().connected_sets().next().is_none() {
        return;
    }
    for id in without_an_end(draft) {
        draft.delete(&Key::of::<Edge>(&id));
    }
    if InternalMutation::KeepsUnusedLink.is_planted() {
        return;
    }

    let moves = Moves::of(draft);
    let mut unused = BTreeMap::<Name, BTreeSet<Name>>::new();
    for worker in &moves.vacated {
        for (id, link) in outgoing(state, worker).chain(incoming(state, worker)) {
            if link.carries_sets {
                unused.entry(id.from).or_default().insert(id.to);
            }
        }
    }
    moves.remove_used(draft, &mut unused);

    for (from, receivers) in unused {
        for to in receivers {
            links.get(draft, &LinkId::new(from.clone(), to)).drop_sets(state.time_ms());
        }
    }
}

/// Returns the edges at the sets and partitions that the command has deleted.
fn without_an_end(draft: &Draft<'_>) -> Vec<EdgeId> {
    let state = draft.state();
    let mut found = Vec::new();
    for Change { key, current, .. } in draft.changes() {
        if current.is_none()
            && let Some(set) = key.id::<Set>()
        {
            found.extend(edges_of_set(state, &set).cloned());
        } else if current.as_ref().and_then(|record| live_shard(&record.value)).is_none()
            && let Some(id) = key.as_partition()
        {
            let end = EdgeEnd::Partition(id);
            found.extend(edges_from(state, &end).map(|to| EdgeId::new(end.clone(), to.clone())));
            found.extend(edges_to(state, &end).map(|from| EdgeId::new(from.clone(), end.clone())));
        }
    }
    found
}

/// How a command changes the workers at the ends of edges.
#[derive(Default)]
struct Moves {
    /// By set and worker: how many partitions the worker has gained or lost.
    gains: BTreeMap<Name, BTreeMap<Name, i64>>,
    /// The workers that have left an end of an edge. Only their links can have lost their use.
    vacated: BTreeSet<Name>,
}

impl Moves {
    fn of(draft: &Draft<'_>) -> Self {
        let state = draft.state();
        let mut moves = Self::default();
        let mut disconnected = BTreeSet::new();
        for change in draft.changes() {
            if change.key.kind == Kind::Partition {
                moves.note_partition(state, change);
            } else if change.current.is_none()
                && let Some(id) = change.key.id::<Edge>()
            {
                disconnected.insert(id.from);
            }
        }

        for end in &disconnected {
            moves.vacated.extend(hosts(state, end).into_iter().cloned());
        }
        for (set, gains) in &moves.gains {
            for worker in gains.keys() {
                if !moves.owns_any(state, set, worker) {
                    moves.vacated.insert(worker.clone());
                }
            }
        }
        moves
    }

    fn note_partition(&mut self, state: &State, Change { key, previous, current, .. }: &Change) {
        let former = previous.as_ref().and_then(|record| host_of(&record.value));
        let next = current.as_ref().and_then(|record| host_of(&record.value));
        if former == next {
            return;
        }
        let Some(id) = key.as_partition() else { return };
        if edges_of_set(state, &id.network).next().is_none() {
            return;
        }

        let gains = self.gains.entry(id.network.clone()).or_default();
        if let Some(worker) = next {
            *gains.entry(worker.clone()).or_default() += 1;
        }
        if let Some(worker) = former {
            *gains.entry(worker.clone()).or_default() -= 1;
            let end = EdgeEnd::Partition(id);
            if edges_from(state, &end).chain(edges_to(state, &end)).next().is_some() {
                self.vacated.insert(worker.clone());
            }
        }
    }

    /// Returns whether a worker owns a partition of a set after the command.
    fn owns_any(&self, state: &State, set: &Name, worker: &Name) -> bool {
        let gain = self.gains.get(set).and_then(|gains| gains.get(worker)).copied().unwrap_or(0);
        i64::from(state.edges().owned(set, worker)) + gain > 0
    }

    /// Removes from the receivers of each sender those to which an edge still leads after the command.
    fn remove_used(&self, draft: &Draft<'_>, unused: &mut BTreeMap<Name, BTreeSet<Name>>) {
        let state = draft.state();
        let owner = |id| draft.get(&Key::partition(id)).and_then(|record| host_of(&record.value));
        for set in state.edges().connected_sets() {
            let is_host = |worker: &&Name| self.owns_any(state, set, worker);
            let set_hosts: Vec<Name> = unused.keys().filter(is_host).cloned().collect();
            if set_hosts.is_empty() {
                continue;
            }

            for edge in edges_of_set(state, set).filter(|edge| edge.from.set() == set) {
                if draft.get(&Key::of::<Edge>(edge)).is_none() {
                    continue;
                }
                let senders = match &edge.from {
                    EdgeEnd::Set(_) => set_hosts.as_slice(),
                    EdgeEnd::Partition(id) => {
                        owner(id).map(std::slice::from_ref).unwrap_or_default()
                    }
                };
                for sender in senders {
                    let Some(receivers) = unused.get_mut(sender) else { continue };
                    match &edge.to {
                        EdgeEnd::Set(to) => {
                            receivers.retain(|name| !self.owns_any(state, to, name))
                        }
                        EdgeEnd::Partition(id) => _ = owner(id).map(|name| receivers.remove(name)),
                    }
                }
            }
        }
    }
}
