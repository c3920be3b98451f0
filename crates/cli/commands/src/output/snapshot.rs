//! The output format of backups.

use std::collections::BTreeMap;

use quorate_core::{Kind, State};
use serde::Serialize;

use super::Table;

/// A backup: as `snapshot save` and `snapshot inspect` show it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct BackupRow {
    /// The file.
    pub(crate) file: String,
    /// The data directory that it was saved from, as an absolute path.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) data_dir: Option<std::path::PathBuf>,
    /// How many bytes it has.
    pub(crate) bytes: u64,
    /// The name of the cluster that was saved.
    pub(crate) cluster_name: String,
    /// Its id.
    pub(crate) cluster_id: String,
    /// Its restore epoch.
    pub(crate) restore_epoch: u64,
    /// The revision that was saved.
    pub(crate) revision: u64,
    /// When it was saved, RFC 3339.
    pub(crate) taken_at: String,
    /// When it was saved, milliseconds since 1970.
    pub(crate) taken_ms: u64,
    /// The version of the software that saved it.
    pub(crate) version: String,
    /// How many records it has.
    pub(crate) records: u64,
    /// How many of each kind.
    pub(crate) kinds: BTreeMap<&'static str, u64>,
}

impl BackupRow {
    /// Formats the backup's metadata and record counts as tables.
    pub(crate) fn table(&self) -> String {
        let facts = [
            ("file", self.file.clone()),
            ("bytes", self.bytes.to_string()),
            ("cluster", format!("{} {}", self.cluster_name, self.cluster_id)),
            ("restore epoch", self.restore_epoch.to_string()),
            ("revision", self.revision.to_string()),
            ("taken at", self.taken_at.clone()),
            ("taken by", format!("quorate {}", self.version)),
        ];
        let mut about = Table::new(&facts);
        about.left("BACKUP", |(name, _)| name);
        about.left("", |(_, value)| value);

        let counts: Vec<_> = self.kinds.iter().chain([(&"all", &self.records)]).collect();
        let mut kinds = Table::new(&counts);
        kinds.left("KIND", |(kind, _)| kind);
        kinds.right("RECORDS", |(_, count)| count);
        format!("{about}\n{kinds}")
    }
}

/// Counts a state's records by kind. Kinds without records are omitted.
pub(crate) fn count_kinds(state: &State) -> BTreeMap<&'static str, u64> {
    let mut counts: BTreeMap<Kind, u64> = BTreeMap::new();
    for (key, _) in state.records() {
        *counts.entry(key.kind).or_default() += 1;
    }
    counts.into_iter().map(|(kind, count)| (kind.as_str(), count)).collect()
}
