//! The summary of an import, and the warnings to consider before restoring it.

use std::path::Path;

use quorate_core::internal::shell_word;
use quorate_core::{
    Kind,
    internal::NETWORKS,
    internal::{etcd::key_value, store_quota},
};
use quorate_etcd_api::request::WRITE_BYTES_DEFAULT;
use quorate_storage::Backup;
use serde::Serialize;

use super::source::Head;
use crate::{failure::Failure, output::text::count};

/// The result of an import.
#[derive(Debug, Default, Serialize)]
pub(super) struct Report {
    file: String,
    bytes: u64,
    /// The revision that was copied.
    revision: u64,
    /// etcd's revision after the copy.
    latest_revision: u64,
    keys: u64,
    /// Keys that were skipped because they have a lease.
    leased_keys: u64,
    /// Keys that exceed the default of `key_bytes_max` or `value_bytes_max`.
    keys_above_native_limits: u64,
    /// Keys that exceed the default of `limits.etcd_write_bytes_max`.
    keys_above_request_limit: u64,
    /// Keys with the prefix `networks/`.
    network_keys: u64,
    /// The bytes that count against the store's quota.
    quota_bytes: u64,
}

impl Report {
    /// Summarizes a verified backup of etcd at `copied`. `latest` is etcd's head after the copy.
    pub(super) fn new(file: &Path, backup: &Backup, copied: Head, latest: Head) -> Self {
        let (state, settings) = (&backup.state, backup.state.settings());
        let mut report = Self {
            file: file.display().to_string(),
            bytes: backup.bytes,
            revision: copied.revision,
            latest_revision: latest.revision,
            quota_bytes: store_quota(state).used_bytes,
            ..Self::default()
        };
        for entry in state.records_of(Kind::Entry).map(|(key, it)| key_value(state, key, it)) {
            let (key, value) = (entry.key.len(), entry.value.len());
            let is_large =
                key as u64 > settings.key_bytes_max || value as u64 > settings.value_bytes_max;
            report.keys += 1;
            report.keys_above_native_limits += u64::from(is_large);
            report.keys_above_request_limit += u64::from(key + value > WRITE_BYTES_DEFAULT);
            report.network_keys += u64::from(entry.key.starts_with(NETWORKS.as_bytes()));
        }
        report.leased_keys = copied.keys - report.keys;
        report
    }

    /// Formats the human-readable summary.
    pub(super) fn text(&self) -> String {
        let Self { file, bytes, revision, .. } = self;
        let (keys, quota_mib) = (count(self.keys, "key"), self.quota_bytes.div_ceil(1 << 20));
        let summary = format!(
            "copied and verified {keys} at revision {revision} to {file}: {bytes} bytes\n\
             left out: {} with a lease\n\
             the keys take {quota_mib} MiB of the store's quota",
            count(self.leased_keys, "key"),
        );
        if self.check_complete().is_err() {
            return summary;
        }
        format!(
            "{summary}\n\
             create the cluster from it, with listen.etcd = true in each coordinator's configuration:\n  \
             quorate snapshot restore {} --config node1.toml --config node2.toml --config node3.toml",
            shell_word(file),
        )
    }

    /// Fails if etcd has changes that the copy lacks.
    pub(super) fn check_complete(&self) -> Result<(), Failure> {
        let Self { revision, latest_revision, .. } = self;
        if latest_revision == revision {
            return Ok(());
        }
        let message = format!(
            "etcd changed during the copy, from revision {revision} to {latest_revision}, and the \
             file lacks these changes"
        );
        Err(Failure::rejected(message)
            .hint("stop all writers, let their leases expire, and import again with --force"))
    }

    /// Returns the warnings that may need action.
    pub(super) fn warnings(&self) -> Vec<String> {
        let about_keys = [
            (
                self.keys_above_native_limits,
                "above the setting key_bytes_max or value_bytes_max. These limit only writes of \
                 Quorate's own clients, not of etcd's; `quorate settings set NAME BYTES` raises them",
            ),
            (
                self.keys_above_request_limit,
                "of more than 1.5 MiB. To let etcd's clients write such values, raise limits.etcd_write_bytes_max \
                 in each coordinator's configuration",
            ),
            (
                self.network_keys,
                "below networks/, where Quorate keeps the state of dataflow networks. A network \
                 named NAME owns the keys below networks/NAME/, and may overwrite or delete them",
            ),
        ];
        let found = about_keys.into_iter().filter(|(keys, _)| *keys > 0);
        found.map(|(keys, what)| format!("copied {} {what}", count(keys, "key"))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_revision_that_moved_fails_the_import() {
        let report = |latest_revision| Report { revision: 7, latest_revision, ..Report::default() };
        assert!(report(7).check_complete().is_ok());
        let failure = report(9).check_complete().unwrap_err();
        assert!(failure.to_string().contains("from revision 7 to 9"));
        assert!(!report(9).text().contains("snapshot restore"));
    }

    #[test]
    fn the_restore_command_can_be_pasted() {
        let report = Report { file: "ann's etcd".into(), ..Report::default() };
        assert!(report.text().contains(r"restore 'ann'\''s etcd' --config"), "{}", report.text());
    }
}
