//! Links between workers.

use quorate_core::{Link, LinkEnd, LinkId, LinkState, Name};
use serde_json::{Value, json};

pub(super) fn value(id: &LinkId, link: &Link) -> Value {
    json!({
        "id": id.to_string(),
        "epoch": link.epoch.to_string(),
        "state": link.state().as_str(),
        "since_ms": link.since_ms,
        "error": link.error(),
        "connections": link.connections,
        "breaks": link.breaks,
        "down_ms": link.down_ms,
        "dead_ms": link.dead_ms,
        "from": end(&id.from, &link.from),
        "to": end(&id.to, &link.to),
    })
}

fn end(worker: &Name, end: &LinkEnd) -> Value {
    json!({
        "worker": worker,
        "session": end.session.to_string(),
        "address": end.address,
        "state": end.state.as_str(),
        "since_ms": (end.state != LinkState::Unknown).then_some(end.since_ms),
        "error": Some(&end.error).filter(|it| !it.is_empty()),
    })
}
