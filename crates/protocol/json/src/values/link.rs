//! Links between workers, and the edges of sets.

use quorate_core::{Edge, EdgeId, Link, LinkEnd, LinkId, LinkState, Name};
use serde_json::{Value, json};

use super::unless_empty;

pub(super) fn value(id: &LinkId, link: &Link) -> Value {
    json!({
        "id": id.to_string(),
        "epoch": link.epoch.to_string(),
        "state": link.state().as_str(),
        "since_ms": link.since_ms,
        "error": link.error(),
        "connections": link.connections,
        "carries_sets": link.carries_sets,
        "breaks": link.breaks,
        "down_ms": link.down_ms,
        "dead_ms": link.dead_ms,
        "abandonments": link.abandonments,
        "from": end(&id.from, &link.from),
        "to": end(&id.to, &link.to),
    })
}

pub(super) fn edge(id: &EdgeId, edge: &Edge) -> Value {
    json!({ "from": id.from.to_string(), "to": id.to.to_string(), "since_ms": edge.since_ms })
}

fn end(worker: &Name, end: &LinkEnd) -> Value {
    json!({
        "worker": worker,
        "session": end.session.to_string(),
        "address": end.address,
        "state": end.state.as_str(),
        "since_ms": (end.state != LinkState::Unknown).then_some(end.since_ms),
        "error": unless_empty(&end.error),
    })
}
