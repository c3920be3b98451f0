//! Rows that show alerts.

use quorate_json::values::AlertRow;

use super::{
    Column::{self, Left, Prose},
    Row,
};

impl Row for AlertRow {
    const COLUMNS: &'static [Column] =
        &[Left("CHECK"), Left("SUBJECT"), Left("SEVERITY"), Left("SINCE"), Prose("MESSAGE")];

    fn cells(&self) -> Vec<String> {
        let Self { check, subject, severity, since, message, .. } = self;
        vec![check.clone(), subject.clone(), (*severity).to_owned(), since.clone(), message.clone()]
    }
}
