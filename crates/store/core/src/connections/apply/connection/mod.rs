//! Connection statuses, derived from the owners of both ends, from their link, and from reports on single connections.
//!
//! Invariants: a connection has a status exactly while both its partitions have owners (including
//! owners that are releasing), and the status names their grants; it changes at the same revision
//! as an owner or its link. A report or a due action applies only to the status it refers to, so a retry or a
//! deposed leader's command changes nothing.

mod reports;
mod retries;

use std::{collections::BTreeMap, sync::Arc};

pub(crate) use self::{
    reports::{report, validate},
    retries::{manage, retry},
};
use super::{
    edge,
    link::{Links, carrier},
};
use crate::{
    base::{
        key::{ConnectionId, Key, Kind},
        level::WITH_LINKS,
        name::Name,
    },
    connections::{
        connection::{Connection, ConnectionEnd, ConnectionState, ConnectionStatus},
        link::{ConnectionFaults, Link, LinkId, LinkState, Side, incoming, outgoing},
    },
    store::{
        apply::draft::{Draft, Versions},
        kind::RecordValue as _,
        record::{Partition, Record, Versioned, Worker},
    },
    streams::event::Change,
};

/// Updates connection statuses, edges and links after the command's changes to owners, networks and workers. This is the only
/// place that creates or deletes a status.
pub(crate) fn update_statuses(draft: &mut Draft<'_>) {
    let state = draft.state();
    let mut touched = Vec::new();
    let mut links = Links::default();
    for Change { key, previous, current, .. } in draft.changes() {
        let (before, after) = (previous.as_deref(), current.as_deref());
        match key.kind {
            Kind::Partition if grant(before).map(|it| it.0) != grant(after).map(|it| it.0) => {
                let id = key.as_partition();
                touched.extend(id.iter().flat_map(|id| state.adjacency.of(id)));
            }
            Kind::Connection if before.is_some() != after.is_some() => {
                touched.extend(key.as_connection());
            }
            Kind::Worker if endpoint(before) != endpoint(after) => {
                let names = key.id::<Worker>().into_iter();
                for (id, _) in names.flat_map(|it| outgoing(state, &it).chain(incoming(state, &it)))
                {
                    links.get(draft, &id);
                }
            }
            _ => {}
        }
    }
    touched.sort();
    touched.dedup();

    for of_network in touched.chunk_by(|a, b| a.network == b.network) {
        let mut versions = BTreeMap::new();
        for id in of_network {
            for end in id.ends() {
                versions
                    .entry(end.index())
                    .or_insert_with(|| draft.versions(&Key::partition(&end)));
            }
            reconcile_status(draft, &mut links, id, [&versions[&id.from], &versions[&id.to]]);
        }
    }
    edge::settle(draft, &mut links);
    links.write(draft);
}

/// Returns the grant and the name of a partition's current owner, if any.
fn grant(record: Option<&Versioned<Record>>) -> Option<(ConnectionEnd, &Name)> {
    let partition = Partition::of(&record?.value)?;
    let owner = partition.owner.as_ref()?;
    Some((ConnectionEnd { epoch: partition.epoch?, session: owner.session }, &owner.worker))
}

/// Returns what a worker's links depend on.
fn endpoint(record: Option<&Versioned<Record>>) -> Option<impl PartialEq> {
    Worker::of(&record?.value).map(|it| (it.session, &it.address))
}

/// Creates, keeps or deletes a connection's status to match the owners of its ends.
fn reconcile_status(
    draft: &mut Draft<'_>,
    links: &mut Links,
    id: &ConnectionId,
    [from, to]: [&Versions; 2],
) {
    let ends = grant(from.current.as_deref()).zip(grant(to.current.as_deref()));
    let former = grant(from.previous.as_deref()).zip(grant(to.previous.as_deref()));
    if ends.is_none() && former.is_none() {
        debug_assert!(status(draft, id).is_none(), "a status needs two owners");
        return;
    }

    // The status and the load have the connection's id, and share its bytes.
    let key = Key::connection(id);
    let stored = ends.and_then(|_| draft.stored_key(&key)).cloned();
    let ends = ends.filter(|_| stored.is_some());
    let key = Key { kind: Kind::ConnectionStatus, ..stored.unwrap_or(key) };

    let ends = ends.map(|(from, to)| ((from.0, to.0), LinkId::new(from.1.clone(), to.1.clone())));
    let known = draft.get(&key).and_then(|it| ConnectionStatus::of(&it.value));
    let known = known.map(|status| (status.from, status.to));
    if known == ends.as_ref().map(|it| it.0) {
        return;
    }
    // The load was measured between the previous owners.
    draft.delete_if_present(&Key { kind: Kind::Load, ..key.clone() });
    let has_links = draft.state().level() >= WITH_LINKS;
    if has_links
        && known.is_some()
        && let Some(((_, from), (_, to))) = former
    {
        let link = links.get(draft, &LinkId::new(from.clone(), to.clone()));
        link.connections = link.connections.saturating_sub(1);
        forget_faults(draft, id, link);
    }
    let Some(((from, to), link)) = ends else { return draft.delete(&key) };
    let new = connecting(draft, from, to);
    let derived =
        has_links.then(|| links.connect(draft, &link)).and_then(|it| derive(draft, id, &new, it));
    draft.put(&key, Record::ConnectionStatus(Arc::new(derived.unwrap_or(new))));
}

/// Starts a connection anew, because an address has changed.
pub(crate) fn restart(draft: &mut Draft<'_>, id: &ConnectionId, known: &ConnectionStatus) {
    set_faults(draft, id, ConnectionFaults::default());
    put(draft, id, connecting(draft, known.from, known.to));
}

/// Updates a status after a report on its link, which replaces that end's reports on the connection.
pub(crate) fn follow_link(
    draft: &mut Draft<'_>,
    id: &ConnectionId,
    known: &ConnectionStatus,
    link: &Link,
) {
    let mut faults = match known.error.is_empty() {
        true => ConnectionFaults::default(),
        false => faults(draft, id),
    };
    if faults.any() {
        faults.of_sender &= link.from.is_by_connection;
        faults.of_receiver &= link.to.is_by_connection;
        faults.is_disputed &= faults.any();
        set_faults(draft, id, faults.clone());
    }
    let derived = derive(draft, id, known, link);
    if let Some(status) = derived.filter(|it| it.state != ConnectionState::Up || !faults.any()) {
        put(draft, id, status);
    }
}

/// Returns the status that the reports on a link imply, or `None` if it is unchanged.
fn derive(
    draft: &Draft<'_>,
    id: &ConnectionId,
    known: &ConnectionStatus,
    link: &Link,
) -> Option<ConnectionStatus> {
    let end = link.direct()?;
    match (end.state, known.state) {
        (LinkState::Up, ConnectionState::Up) => None,
        (LinkState::Up, _) => Some(ConnectionStatus { attempts: 0, ..up(draft, known) }),
        (_, ConnectionState::Failed) => None,
        _ if link.from.is_direct() => {
            (!known.awaits_link()).then(|| awaiting_link(draft, known, &end.error))
        }
        (_, ConnectionState::Broken) => None,
        // The sender may wait for a retry before it dials again.
        _ => Some(broken(draft, connection(draft, id)?, known, &end.error)),
    }
}

fn connecting(draft: &Draft<'_>, from: ConnectionEnd, to: ConnectionEnd) -> ConnectionStatus {
    let (state, since_ms) = (ConnectionState::Connecting, draft.state().time_ms());
    ConnectionStatus {
        from,
        to,
        state,
        attempts: 0,
        since_ms,
        retry_at_ms: 0,
        error: Arc::default(),
    }
}

fn up(draft: &Draft<'_>, known: &ConnectionStatus) -> ConnectionStatus {
    let (state, attempts) = (ConnectionState::Up, known.attempts);
    ConnectionStatus { state, attempts, ..connecting(draft, known.from, known.to) }
}

/// Returns a broken status without a retry, since the sender dials on its own schedule.
fn awaiting_link(draft: &Draft<'_>, known: &ConnectionStatus, error: &str) -> ConnectionStatus {
    let (state, error) = (ConnectionState::Broken, error.into());
    ConnectionStatus { state, error, ..connecting(draft, known.from, known.to) }
}

/// Returns a broken status that is retried after the backoff. The attempt count resets if the
/// connection was up for longer than the maximum backoff.
fn broken(
    draft: &Draft<'_>,
    connection: &Connection,
    known: &ConnectionStatus,
    error: &str,
) -> ConnectionStatus {
    let (now_ms, policy) = (draft.state().time_ms(), &connection.policy);
    let lasted = known.state == ConnectionState::Up
        && now_ms.saturating_sub(known.since_ms) > policy.backoff_ms_max;
    let attempts = if lasted { 0 } else { known.attempts };
    ConnectionStatus {
        state: ConnectionState::Broken,
        attempts,
        since_ms: now_ms,
        retry_at_ms: now_ms.saturating_add(policy.backoff_after(attempts)),
        error: error.into(),
        ..known.clone()
    }
}

fn faults(draft: &Draft<'_>, id: &ConnectionId) -> ConnectionFaults {
    draft.policy(id)
}

fn set_faults(draft: &mut Draft<'_>, id: &ConnectionId, faults: ConnectionFaults) {
    draft.remember_since(WITH_LINKS, id, |it| *it = faults);
}

/// Forgets which ends have reported a connection as broken.
fn forget_faults(draft: &mut Draft<'_>, id: &ConnectionId, link: &mut Link) {
    if link.from.broken_connections == 0 && link.to.broken_connections == 0 {
        return;
    }
    let mut faults = faults(draft, id);
    for side in Side::BOTH {
        let count = &mut link.end(side).broken_connections;
        *count = count.saturating_sub((*faults.of(side)).into());
    }
    set_faults(draft, id, ConnectionFaults::default());
}

fn put(draft: &mut Draft<'_>, id: &ConnectionId, status: ConnectionStatus) {
    draft.put(&Key::connection_status(id), Record::ConnectionStatus(Arc::new(status)));
}

fn connection<'a>(draft: &'a Draft<'_>, id: &ConnectionId) -> Option<&'a Connection> {
    Connection::of(&draft.get(&Key::connection(id))?.value)
}

pub(crate) fn status(draft: &Draft<'_>, id: &ConnectionId) -> Option<Arc<ConnectionStatus>> {
    match &draft.get(&Key::connection_status(id))?.value {
        Record::ConnectionStatus(status) => Some(Arc::clone(status)),
        _ => None,
    }
}

/// Returns the link of a connection that has a status, if the feature level has links.
fn link_of<'a>(draft: &Draft<'_>, links: &'a mut Links, id: &ConnectionId) -> Option<&'a mut Link> {
    let id = (draft.state().level() >= WITH_LINKS).then(|| carrier(draft.state(), id))??;
    Some(links.get(draft, &id))
}
