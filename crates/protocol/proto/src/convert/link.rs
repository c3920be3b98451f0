//! Conversions of links, of the reports on them, and of edges.

use quorate_core::{
    ConnectionObservation, Edge, EdgeId, Key, Link, LinkEnd, LinkId, LinkReport, LinkState, Name,
};

use super::{
    ConvertError, Within, decode_enum, name, required,
    write::{required_epoch, required_session},
};
use crate::v1::{self, link_report::Seen};

pub(super) fn message(id: &LinkId, link: &Link) -> v1::Link {
    let end = |worker: &Name, end: &LinkEnd| v1::LinkEnd {
        worker: worker.to_string(),
        session: Some(end.session.into()),
        address: end.address.clone(),
        state: end.state.number(),
        error: end.error.clone(),
        since_ms: end.since_ms,
        by_connection: end.is_by_connection,
        broken_connections: end.broken_connections,
    };
    v1::Link {
        from: Some(end(&id.from, &link.from)),
        to: Some(end(&id.to, &link.to)),
        epoch: Some(link.epoch.into()),
        state: link.state().number(),
        since_ms: link.since_ms,
        connections: link.connections,
        breaks: link.breaks,
        down_ms: link.down_ms,
        dead_ms: link.dead_ms,
        carries_sets: link.carries_sets,
        abandonments: link.abandonments,
    }
}

pub(super) fn edge_message(id: &EdgeId, edge: &Edge) -> v1::Edge {
    v1::Edge { from: id.from.to_string(), to: id.to.to_string(), since_ms: edge.since_ms }
}

pub(super) fn read_edge(message: &v1::Edge) -> Edge {
    let mut edge = Edge::default();
    edge.since_ms = message.since_ms;
    edge
}

pub(super) fn read(key: &Key, message: v1::Link) -> Result<Link, ConvertError> {
    let id = key
        .id::<Link>()
        .ok_or_else(|| ConvertError::new("", "the key is not a link's, such as w1/w2"))?;
    let mut link = Link::default();
    link.from = read_end(&id.from, required(message.from, "from")?).within("from")?;
    link.to = read_end(&id.to, required(message.to, "to")?).within("to")?;
    link.epoch = required_epoch(message.epoch, "epoch")?;
    (link.since_ms, link.connections) = (message.since_ms, message.connections);
    (link.breaks, link.down_ms, link.dead_ms) = (message.breaks, message.down_ms, message.dead_ms);
    link.carries_sets = message.carries_sets;
    link.abandonments = message.abandonments;
    Ok(link)
}

fn read_end(worker: &Name, message: v1::LinkEnd) -> Result<LinkEnd, ConvertError> {
    if message.worker != worker.as_str() {
        return Err(ConvertError::new("worker", "does not match the key"));
    }
    let mut end = LinkEnd::default();
    end.session = required_session(message.session, "session")?;
    end.state = decode_enum(message.state, LinkState::from_number).within("state")?;
    (end.address, end.error, end.since_ms) = (message.address, message.error, message.since_ms);
    (end.is_by_connection, end.broken_connections) =
        (message.by_connection, message.broken_connections);
    Ok(end)
}

impl From<&LinkReport> for v1::LinkReport {
    fn from(report: &LinkReport) -> Self {
        let seen = match &report.seen {
            ConnectionObservation::Up => Seen::Up(true),
            ConnectionObservation::Broken(error) => Seen::Broken(error.clone()),
        };
        let (from, to) = (report.id.from.to_string(), report.id.to.to_string());
        Self { from, to, epoch: Some(report.epoch.into()), seen: Some(seen) }
    }
}

impl TryFrom<v1::LinkReport> for LinkReport {
    type Error = ConvertError;

    fn try_from(report: v1::LinkReport) -> Result<Self, ConvertError> {
        let seen = match report.seen {
            Some(Seen::Up(true)) => ConnectionObservation::Up,
            Some(Seen::Broken(error)) => ConnectionObservation::Broken(error),
            _ => return Err(ConvertError::new("", "up must be true, or broken must be set")),
        };
        let id = LinkId::new(name(&report.from, "from")?, name(&report.to, "to")?);
        Ok(Self::new(id, required_epoch(report.epoch, "epoch")?, seen))
    }
}
