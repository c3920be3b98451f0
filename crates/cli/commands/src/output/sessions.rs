//! Rows that show sessions.
//!
//! The names of the JSON fields are an interface: fields are added, never renamed.

use quorate_client::sessions::FoundSession;
use quorate_core::access::account_and_label;
use serde::Serialize;

use super::{Row, Table};

/// A live session (lease).
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct SessionRow {
    /// Its id: `restore.revision`.
    pub(crate) id: String,
    /// How long it lives after its last keep-alive, milliseconds.
    pub(crate) ttl_ms: u64,
    /// The label that its holder chose.
    pub(crate) label: String,
    /// The number of records that it holds, such as entries, workers and partitions.
    pub(crate) held: u32,
    /// The account that opened it, if it is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) account: Option<String>,
}

impl SessionRow {
    pub(crate) fn new(session: &FoundSession) -> Self {
        let (account, label) = account_and_label(&session.label);
        Self {
            id: session.id.to_string(),
            ttl_ms: u64::try_from(session.ttl.as_millis()).unwrap_or(u64::MAX),
            label: label.to_owned(),
            account: account.map(str::to_owned),
            held: session.held,
        }
    }
}

impl Row for SessionRow {
    fn columns(table: &mut Table<'_, Self>) {
        table.left("ID", |row| &row.id);
        table.right("TTL MS", |row| row.ttl_ms);
        table.right("HELD", |row| row.held);
        table.left("LABEL", |row| match &row.account {
            Some(account) => format!("{account}: {}", row.label),
            None => row.label.clone(),
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::table::cells;

    #[test]
    fn a_session_has_exactly_the_fields_of_the_interface() {
        let row = SessionRow {
            id: "0.7".into(),
            ttl_ms: 10_000,
            label: "w".into(),
            held: 2,
            account: None,
        };
        let json = serde_json::to_string(&row).unwrap();
        assert_eq!(json, r#"{"id":"0.7","ttl_ms":10000,"label":"w","held":2}"#);
        assert_eq!(cells(&row), ["0.7", "10000", "2", "w"]);
    }
}
