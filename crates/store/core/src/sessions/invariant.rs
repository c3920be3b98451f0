//! Invariants of sessions:
//!
//! - records are bound only to live sessions; the index of bound records has every session, and
//!   matches the records and the accounted bytes of ending them, including partitions' connections;
//! - a worker is down exactly when it has no session, and the index of workers matches the records;
//! - windows and cached replies belong to live sessions; replies are above the acknowledged
//!   sequence number, and their sizes add up to the window's byte count.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::{
    base::{
        id::{Serial, SessionId},
        key::{Key, Kind, PartitionId, ReplyId, WindowId},
    },
    registry::workers::Workers,
    sessions::session_records::SessionRecords,
    store::{
        hash,
        invariant::Report,
        kind::TypedRecord,
        record::{Record, Window, WorkerState},
        size,
        state::State,
    },
};

pub(crate) fn check(state: &State, report: &mut Report) {
    let mut bound: BTreeMap<SessionId, SessionRecords> = BTreeMap::new();
    let connections = connections_of(state);
    for (key, versioned) in state.records() {
        if let Some(id) = key.as_session() {
            bound.entry(id).or_default();
        }
        if let Some(id) = versioned.value.session() {
            let alive = state.session(id).is_some();
            report.require(alive, key, format_args!("its session {id} is alive"));
            let held = bound.entry(id).or_default();
            held.keys.insert(key.clone());
            held.bytes += size::release_size(key, &versioned.value);
            if let Some(id) = key.as_partition() {
                let count = connections.get(&id).copied().unwrap_or(0);
                held.bytes += count * size::release_size_of_connection(&id.network);
            }
        }
        if let Record::Worker(worker) = &versioned.value {
            let down = worker.state == WorkerState::Down;
            let fits = down == worker.session.is_none();
            report.require(fits, key, format_args!("is down exactly when it has no session"));
        }
    }
    let same = bound.iter().eq(state.sessions.iter());
    report.require(same, &"sessions", format_args!("the index is recomputed"));
    let same = Workers::of(state) == state.workers;
    report.require(same, &"workers", format_args!("the index is recomputed"));
    check_requests(state, report);
}

/// Returns the number of connections of each partition.
fn connections_of(state: &State) -> BTreeMap<PartitionId, u64> {
    let mut counts = BTreeMap::new();
    let keys = state.records_of(Kind::Connection).map(|(key, _)| key);
    for end in keys.filter_map(Key::as_connection).flat_map(|id| id.ends()) {
        *counts.entry(end).or_default() += 1;
    }
    counts
}

fn check_requests(state: &State, report: &mut Report) {
    let mut windows: BTreeMap<SessionId, Window> = BTreeMap::new();
    let mut kept: BTreeMap<SessionId, (Serial, u64)> = BTreeMap::new();
    let (mut count, mut sum) = (0, 0_u64);
    let lowest = Key { kind: Kind::Window, bytes: Bytes::new() };
    for (key, versioned) in state.requests.records_from(&lowest) {
        count += 1;
        sum = sum.wrapping_add(hash::record(&key, &versioned));
        match TypedRecord::new(&key, &versioned.value) {
            TypedRecord::Window(Some(WindowId(id)), window) => _ = windows.insert(id, *window),
            TypedRecord::Reply(Some(ReplyId { session, serial }), reply) => {
                let (first, bytes) = kept.entry(session).or_insert((serial, 0));
                *first = serial.min(*first);
                *bytes += size::kept(reply);
            }
            _ => {}
        }
        let at = versioned.modified;
        report.require(at <= state.revision, &key, format_args!("was written at {at}, so far"));
    }
    let counted = (count, sum) == (state.requests.count(), state.requests.sum());
    report.require(counted, &"sessions", format_args!("{count} kept records are counted"));
    for id in windows.keys().chain(kept.keys()) {
        let alive = state.session(*id).is_some();
        report.require(alive, id, format_args!("replies are kept of sessions that are alive"));
    }
    for (id, (first, bytes)) in kept {
        let window = windows.get(&id).copied().unwrap_or_default();
        let after = first > window.acknowledged;
        report.require(after, &id, format_args!("reply {first} is not acknowledged"));
        let counted = bytes == window.bytes;
        report.require(counted, &id, format_args!("its replies count for {bytes} bytes"));
    }
}
