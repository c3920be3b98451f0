//! Rows that show holds and cordons.

use std::fmt::Write as _;

use quorate_client::registry::policies::Hold;
use serde::Serialize;

use super::{Row, Table, text};

/// The most holds that are appended to another command's text.
const LISTED_MAX: usize = 20;

#[derive(Debug, Serialize)]
pub(crate) struct HoldRow {
    partition: String,
    policy: String,
    worker: Option<String>,
    left_ms: Option<u64>,
    text: String,
}

impl HoldRow {
    /// Returns whether it only repeats a partition's reason.
    pub(crate) fn says(&self, reason: &str) -> bool {
        self.text == reason
    }

    /// Returns the text, if a link keeps the partition off this worker.
    pub(super) fn link_to(&self, worker: &str) -> Option<&str> {
        (self.policy == "link" && self.worker.as_deref() == Some(worker)).then_some(&self.text)
    }

    fn left(&self) -> Option<String> {
        self.left_ms.map(|ms| format!("{} s", ms.div_ceil(1_000)))
    }
}

impl From<&Hold> for HoldRow {
    fn from(hold: &Hold) -> Self {
        Self {
            partition: hold.partition.to_string(),
            policy: hold.policy.clone(),
            worker: hold.worker.clone().map(String::from),
            left_ms: hold.left.map(|left| u64::try_from(left.as_millis()).unwrap_or(u64::MAX)),
            text: hold.text.clone(),
        }
    }
}

impl Row for HoldRow {
    fn columns(table: &mut Table<'_, Self>) {
        table.id("PARTITION", |row| text::id(&row.partition));
        table.left("POLICY", |row| &row.policy);
        table.right("ENDS IN", |row| text::or_dash(row.left()));
        table.prose("WHY", |row| &row.text);
    }
}

/// Formats holds as a section of another command's text. Empty if there are none.
pub(crate) fn holds_text(holds: &[HoldRow]) -> String {
    let mut section = if holds.is_empty() { String::new() } else { "\nHolds:\n".to_owned() };
    for hold in holds.iter().take(LISTED_MAX) {
        let left = hold.left().map(|left| format!(", for at most {left}")).unwrap_or_default();
        let _ = writeln!(section, "  {} ({}{left}): {}", hold.partition, hold.policy, hold.text);
    }
    if holds.len() > LISTED_MAX {
        let _ = writeln!(section, "  `quorate partition holds` lists all {}.", holds.len());
    }
    section
}

#[derive(Debug, Serialize)]
pub(crate) struct CordonRow {
    pub(crate) name: String,
}

impl Row for CordonRow {
    fn columns(table: &mut Table<'_, Self>) {
        table.left("NAME", |row| &row.name);
    }
}
