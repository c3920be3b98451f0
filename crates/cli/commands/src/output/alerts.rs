//! Rows that show alerts.

use quorate_json::values::AlertRow;

use super::{Row, Table};

impl Row for AlertRow {
    fn columns(table: &mut Table<'_, Self>) {
        table.left("CHECK", |row| &row.check);
        table.left("SUBJECT", |row| &row.subject);
        table.left("SEVERITY", |row| row.severity);
        table.left("SINCE", |row| &row.since);
        table.prose("MESSAGE", |row| &row.message);
    }
}
