//! Rows that show connections.

use std::fmt::Write as _;

use quorate_client::FoundConnection;
use quorate_core::{
    Connection,
    streams::view::{Endpoint, Path},
};
use quorate_json::values::{ConnectionRow, EdgeRow, StatusRow};
use serde::Serialize;

use super::{
    Column::{self, Left, Right},
    Row, text,
};

/// A row of `connection list`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct PathRow {
    #[serde(flatten)]
    row: ConnectionRow,
    sender: Option<Endpoint>,
    receiver: Option<Endpoint>,
}

impl PathRow {
    pub(crate) fn new(connection: &Connection, path: &Path) -> Self {
        let mut row = ConnectionRow::new(&path.connection, connection);
        row.state = Some(path.state.map_or("pending", |it| it.as_str()));
        row.status = Some(StatusRow {
            id: None,
            state: None,
            from_epoch: path.sender_epoch.map(|it| it.to_string()),
            to_epoch: path.receiver_epoch.map(|it| it.to_string()),
            attempts: path.attempts,
            since_ms: path.state.map(|_| path.since_ms),
            retry_at_ms: Some(path.retry_at_ms).filter(|it| *it > 0),
            error: Some(path.error.clone()).filter(|it| !it.is_empty()),
        });
        Self { row, sender: path.sender.clone(), receiver: path.receiver.clone() }
    }
}

impl Row for PathRow {
    const COLUMNS: &'static [Column] = ConnectionRow::COLUMNS;
    const SPARE: &'static [&'static str] = ConnectionRow::SPARE;

    fn cells(&self) -> Vec<String> {
        self.row.cells()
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
    for EdgeRow { from, to, rate } in &row.process_edges {
        let _ = write!(text, "\nedge: {from}->{to}, {rate} bytes/s");
    }
    for (name, value) in &row.policy {
        let _ = write!(text, "\n{name}: {value}");
    }
    text
}

impl Row for ConnectionRow {
    const COLUMNS: &'static [Column] =
        &[Left("ID"), Left("STATE"), Right("EDGES"), Right("BYTES/S"), Left("FIRST")];
    const SPARE: &'static [&'static str] = &["FIRST"];

    fn cells(&self) -> Vec<String> {
        let edges = self.process_edges.iter().map(|edge| format!("{}->{}", edge.from, edge.to));
        let rate: u64 =
            self.process_edges.iter().fold(0, |sum, edge| sum.saturating_add(edge.rate));
        vec![
            self.id.clone(),
            text::or_dash(self.state),
            self.edges.to_string(),
            rate.to_string(),
            text::shorten(&edges.collect::<Vec<_>>().join(" ")),
        ]
    }
}

#[cfg(test)]
mod tests {
    use quorate_json::values::StatusRow;

    use super::*;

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
            process_edges: vec![EdgeRow { from: "p1".into(), to: "p2".into(), rate: 10 }],
            status: Some(status),
            policy: [("attempts_max", 5)].into(),
        }
    }

    #[test]
    fn a_connection_is_a_row_and_a_text() {
        let row = connection();
        assert_eq!(row.cells(), ["net/0->net/1", "broken", "1", "10", "p1->p2"]);
        assert_eq!(
            text_of(&row),
            "connection net/0->net/1: broken, since 1000 ms, retried at 3000 ms\n\
             tokens: 6 -> 7\nattempts: 2\nlast error: reset\n\
             edge: p1->p2, 10 bytes/s\nattempts_max: 5"
        );
    }
}
