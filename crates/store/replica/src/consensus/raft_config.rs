//! Builds openraft's configuration from the coordinator's configuration and fixed choices.

use openraft::SnapshotPolicy;

use crate::config::Config;

/// Returns openraft's configuration for `config`.
///
/// # Errors
/// Fails if openraft rejects the values.
pub(crate) fn raft_config(config: &Config) -> Result<openraft::Config, String> {
    let raft = &config.raft;
    openraft::Config {
        cluster_name: config.cluster.name.to_string(),
        // Serves as the response timeout. `heartbeat` decides how often heartbeats are sent.
        heartbeat_interval: raft.answer_ms_max(),
        enable_tick: false,
        election_timeout_min: raft.election_ms_min,
        election_timeout_max: raft.election_ms_max,
        max_payload_entries: raft.payload_entries_max,
        // See `compaction`.
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: u64::MAX,
        install_snapshot_timeout: raft.install_idle_ms_max,
        // A restarted leader must be elected again: it may not know what was committed.
        enable_leader_restore: Some(false),
        // Elections are enabled only after `readmission`.
        enable_elect: false,
        enable_pre_vote: Some(true),
        allow_log_reversion: Some(false),
        broadcast_submitted_on_append: Some(true),
        backoff: Some("50ms 100ms 200ms ..500ms".to_owned()),
        // See `step_down`.
        quorum_loss_probe_interval: None,
        ..openraft::Config::default()
    }
    .validate()
    .map_err(|error| error.to_string())
}
