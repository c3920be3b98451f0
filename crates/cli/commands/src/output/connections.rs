//! Rows that show connections.

use std::fmt::Write as _;

use quorate_client::FoundConnection;
use quorate_core::{
    Connection, ProcessEdge,
    streams::view::{Endpoint, Path},
};
use quorate_json::values::{ConnectionRow, StatusRow};
use serde::Serialize;

use super::{Row, Table, text};

/// A row of `connection list`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct PathRow {
    #[serde(flatten)]
    row: ConnectionRow,
    sender: Option<Endpoint>,
    receiver: Option<Endpoint>,
}

impl PathRow {
    /// `stored` is the record of the connection, which only networks have.
    pub(crate) fn new(stored: Option<&Connection>, path: &Path) -> Self {
        let mut row = match path.connection.connection().zip(stored) {
            Some((id, connection)) => ConnectionRow::new(&id, connection),
            None => ConnectionRow::between(&path.connection),
        };
        row.state = Some(path.state.map_or("pending", |it| it.as_str()));
        row.status = Some(StatusRow {
            id: None,
            state: None,
            from_epoch: path.sender_epoch.map(|it| it.to_string()),
            to_epoch: path.receiver_epoch.map(|it| it.to_string()),
            attempts: path.attempts,
            since_ms: Some(path.since_ms).filter(|at_ms| *at_ms > 0),
            retry_at_ms: Some(path.retry_at_ms).filter(|it| *it > 0),
            error: Some(path.error.clone()).filter(|it| !it.is_empty()),
        });
        Self { row, sender: path.sender.clone(), receiver: path.receiver.clone() }
    }

    /// Returns whether it is between shards, and so has no processes at its ends.
    pub(crate) fn is_of_sets(&self) -> bool {
        self.row.process_edges.is_empty()
    }

    /// Returns its edges between processes, which only a network has.
    fn edges(&self) -> Option<&[ProcessEdge]> {
        (!self.is_of_sets()).then_some(&self.row.process_edges[..])
    }

    /// Formats all details as human-readable text.
    pub(crate) fn text(&self) -> String {
        let mut text = text_of(&self.row);
        for (role, end) in [("sender", &self.sender), ("receiver", &self.receiver)] {
            if let Some(Endpoint { worker, address, .. }) = end {
                let _ = write!(text, "\n{role}: worker {worker} at {address}");
            }
        }
        text
    }
}

/// A row of `connection list` for a connection between shards.
#[derive(Debug, Serialize)]
#[serde(transparent)]
pub(crate) struct SetPathRow(pub(crate) PathRow);

impl Row for SetPathRow {
    fn columns(table: &mut Table<'_, Self>) {
        let worker = |end: &Option<Endpoint>| text::or_dash(end.as_ref().map(|end| &end.worker));

        table.left("ID", |Self(path)| &path.row.id);
        table.left("STATE", |Self(path)| text::or_dash(path.row.state));
        table.left("SENDER", |Self(path)| worker(&path.sender));
        table.left("RECEIVER", |Self(path)| worker(&path.receiver));
        table.prose("ERROR", |Self(path)| {
            path.row.status.as_ref().and_then(|status| status.error.as_deref()).unwrap_or_default()
        });
    }
}

impl Row for PathRow {
    fn columns(table: &mut Table<'_, Self>) {
        table.left("ID", |path| text::id(&path.row.id));
        table.left("STATE", |path| text::or_dash(path.row.state));
        table.right("EDGES", |path| text::or_dash(path.edges().map(<[_]>::len)));
        table.right("BYTES/S", |path| text::or_dash(path.edges().map(total_rate)));
        table.left("FIRST", |path| text::or_dash(path.edges().map(first_edges)));
        table.optional(&["FIRST"]);
    }
}

/// Builds the row of a connection with its status.
pub(crate) fn row_of(found: &FoundConnection) -> ConnectionRow {
    ConnectionRow::with(&found.id, &found.connection.value, found.status.as_ref())
}

/// Formats all details of a connection as human-readable text.
pub(crate) fn text_of(row: &ConnectionRow) -> String {
    let mut text = format!("connection {}: {}", row.id, row.state.unwrap_or("-"));
    if let Some(status) = &row.status {
        let times = [("since", status.since_ms), ("retried at", status.retry_at_ms)];
        for (what, at) in times.into_iter().filter_map(|(what, at)| Some((what, at?))) {
            let _ = write!(text, ", {what} {at} ms");
        }
        let [from, to] =
            [&status.from_epoch, &status.to_epoch].map(|it| text::token(it.as_deref()));
        let _ = write!(text, "\ntokens: {from} -> {to}");
        let _ = write!(text, "\nattempts: {}", status.attempts);
        if let Some(error) = &status.error {
            let _ = write!(text, "\nlast error: {}", text::cell(error.as_bytes()));
        }
    }
    for ProcessEdge { from, to, rate } in &row.process_edges {
        let _ = write!(text, "\nedge: {from}->{to}, {rate} bytes/s");
    }
    for (name, value) in &row.policy {
        let _ = write!(text, "\n{name}: {value}");
    }
    text
}

fn total_rate(edges: &[ProcessEdge]) -> u64 {
    edges.iter().fold(0, |sum, edge| sum.saturating_add(edge.rate))
}

fn first_edges(edges: &[ProcessEdge]) -> String {
    let edges: Vec<_> = edges.iter().map(|edge| format!("{}->{}", edge.from, edge.to)).collect();
    text::shorten(&edges.join(" "))
}

#[cfg(test)]
mod tests {
    use quorate_core::fixtures::name;

    use super::*;
    use crate::output::table::cells;

    fn connection() -> ConnectionRow {
        let status = StatusRow {
            id: None,
            state: None,
            from_epoch: Some("0.6".into()),
            to_epoch: Some("0.7".into()),
            attempts: 2,
            since_ms: Some(1_000),
            retry_at_ms: Some(3_000),
            error: Some("reset".into()),
        };
        ConnectionRow {
            id: "net/0->net/1".into(),
            network: "net".into(),
            from: "net/0".into(),
            to: "net/1".into(),
            edges: 1,
            state: Some("broken"),
            process_edges: vec![ProcessEdge { from: name("p1"), to: name("p2"), rate: 10 }],
            status: Some(status),
            policy: [("attempts_max", 5)].into(),
        }
    }

    #[test]
    fn a_connection_is_a_row_and_a_text() {
        let row = connection();
        let path = PathRow { row: row.clone(), sender: None, receiver: None };
        assert_eq!(cells(&path), ["net/0->net/1", "broken", "1", "10", "p1->p2"]);
        assert_eq!(
            text_of(&row),
            "connection net/0->net/1: broken, since 1000 ms, retried at 3000 ms\n\
             tokens: 6 -> 7\nattempts: 2\nlast error: reset\n\
             edge: p1->p2, 10 bytes/s\nattempts_max: 5"
        );
    }
}
