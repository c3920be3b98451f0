//! Settings: limits and intervals that are changed at run time, through the log.
//!
//! Defines the list of settings with their defaults, bounds and units, and parses their values. A
//! setting that is not stored, or was deleted, has its default.
//!
//! [`SETTINGS`] lists every setting, and [`Settings`] has their values. A new setting names the feature level that
//! introduces it (`since`).
//!
//! Invariants: no setting can be set so low that settings can no longer be changed; the bounds of a
//! setting, and its default at each feature level, stay as they were released ([`crate::base::level`]).

mod define;

use std::sync::Arc;

use self::define::settings;
use crate::{
    base::{
        key::Kind,
        level::{Level, WITH_COMMON_DEFAULTS},
        name::Name,
        units::Unit,
    },
    store::{record::Record, state::State},
};

/// The name, unit, default and bounds of a setting.
#[derive(Debug, Clone, Copy)]
pub struct SettingDefinition {
    /// The name.
    pub name: &'static str,
    /// The unit of its value.
    pub unit: Unit,
    /// A human-readable description.
    pub description: &'static str,
    /// The value in effect when the setting is unset, at the newest feature level.
    pub default: u64,
    /// The smallest value allowed.
    pub min: u64,
    /// The largest value allowed.
    pub max: u64,
    /// The feature level that introduced the setting.
    pub since: Level,
}

/// The error for an invalid setting name or value.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum InvalidSetting {
    /// There is no such setting.
    #[error("no setting has this name")]
    Unknown,
    /// The text is not a number in plain decimal digits.
    #[error("must be a whole number in decimal digits")]
    NotANumber,
    /// The number is out of the setting's bounds.
    #[error("must be from {min} to {max}")]
    OutOfBounds {
        /// The smallest value allowed.
        min: u64,
        /// The largest value allowed.
        max: u64,
    },
}

const KIB: u64 = 1 << 10;
const MIB: u64 = 1 << 20;

settings! {
    /// Maximum number of alerts that are raised at the same time.
    alerts_max: Number = 10_000, 1..=100_000;
    /// Maximum number of allocations of one pool, including waiting ones.
    allocations_max: Number = 100_000, 1..=10_000_000;
    /// Partitions are moved when a worker's load is this far above its fair share, in parts per million.
    balance_above_ppm: Number = 50_000, 1_000..=10_000_000;
    /// Partitions are moved when a worker's load is this far below its fair share, in parts per million.
    balance_below_ppm: Number = 100_000, 1_000..=1_000_000;
    /// Time a partition stays with its owner after it was granted or its processes changed, in milliseconds, unless it must move.
    balance_cooldown_ms: Millis = 300_000, 0..=30 * 24 * 3_600_000;
    /// Whether the leader moves partitions to balance load and reduce traffic: 1 yes, 0 no.
    balance_enabled: Switch = 1, 0..=1;
    /// Minimum share of all traffic that a move for traffic must save, in parts per million.
    balance_gain_ppm_min: Number = 100, 0..=1_000_000;
    /// How often the leader looks for partitions to move, in milliseconds. At 1000 or less, a worker that joins gets its whole share after this time.
    balance_interval_ms: Millis = 1_000, 100..=24 * 3_600_000;
    /// Maximum share of a service's load that may be moving at the same time for balance and traffic, in parts per million.
    balance_moved_load_ppm_max: Number = 90_000, 1..=1_000_000;
    /// Maximum share of a service's partitions that may be moving at the same time for balance and traffic, in parts per million.
    balance_moved_ppm_max: Number = 50_000, 1..=1_000_000;
    /// Maximum size of the changes of one request, old and new values together, in bytes.
    command_bytes_max: Bytes = 64 * MIB, KIB..=128 * MIB;
    /// Maximum number of records that one request may change.
    command_changes_max: Number = 250_000, 1..=1_000_000;
    /// Maximum number of retries in a row before a connection has failed. Default for networks that do not set attempts_max.
    connection_attempts_max: Number = 10, 1..=1_000;
    /// Each back-off of a connection is this percentage of the previous one; 200 doubles it. Default for networks that do not set backoff_factor_percent.
    connection_backoff_factor_percent: Number = 200, 100..=1_000;
    /// First back-off before a connection is retried, in milliseconds. Default for networks that do not set backoff_ms.
    connection_backoff_ms: Millis = 500, 1..=3_600_000;
    /// Maximum back-off before a connection is retried, in milliseconds. Default for networks that do not set backoff_ms_max.
    connection_backoff_ms_max: Millis = 60_000, 1..=24 * 3_600_000;
    /// Maximum number of unacknowledged bytes on a connection. Default for networks that do not set bytes_in_flight_max.
    connection_bytes_in_flight_max: Bytes = 8 * MIB, 1..=1_024 * MIB;
    /// Timeout for establishing a connection, in milliseconds. Default for networks that do not set connect_timeout_ms.
    connection_connect_timeout_ms: Millis = 60_000, 10..=3_600_000;
    /// How often the leader looks for connections to retry or to give up, in milliseconds.
    connection_interval_ms: Millis = 500, 10..=3_600_000;
    /// Maximum number of unacknowledged messages on a connection. Default for networks that do not set messages_in_flight_max.
    connection_messages_in_flight_max: Number = 1_000, 1..=1_000_000;
    /// Timeout for the response to a request on a connection, in milliseconds. Default for networks that do not set request_timeout_ms.
    connection_request_timeout_ms: Millis = 30_000, 1..=24 * 3_600_000;
    /// Whether the leader retries broken connections and gives up failed ones: 1 yes, 0 no.
    connections_enabled: Switch = 1, 0..=1;
    /// Whether the leader grants and revokes allocations of pools: 1 yes, 0 no.
    distribute_enabled: Switch = 1, 0..=1;
    /// The longest pause between two reconcile passes over pools, in milliseconds. After a pass that took less than 50 ms, it is shorter in proportion.
    distribute_interval_ms: Millis = 50, 10..=3_600_000;
    /// Timeout for one run of a health check, in milliseconds.
    health_check_ms_max: Millis = 5_000, 10..=600_000;
    /// An alert is raised when a data directory has less free space than this, in bytes. It is critical below a quarter of it. 0 turns the check off.
    health_disk_free_bytes_min: Bytes = 1024 * MIB, 0..=1024 * 1024 * 1024 * MIB;
    /// An alert is raised when a worker has been down for longer than this, in milliseconds.
    health_down_ms_max: Millis = 30_000, 0..=30 * 24 * 3_600_000;
    /// Whether health checks run, and raise and clear alerts: 1 yes, 0 no.
    health_enabled: Switch = 1, 0..=1;
    /// An alert is raised after this number of runs in a row that found the problem.
    health_failures_min: Number = 3, 1..=1_000;
    /// How often health checks run, in milliseconds.
    health_interval_ms: Millis = 5_000, 100..=3_600_000;
    /// An alert is raised when the observed load of a worker exceeds this share of its capacity, in parts per million.
    health_load_ppm_max: Number = 1_000_000, 1..=100_000_000;
    /// Minimum time between two recovery actions of health checks, in milliseconds.
    health_recovery_interval_ms: Millis = 60_000, 0..=24 * 3_600_000;
    /// An alert is cleared after this number of runs in a row that did not find the problem.
    health_successes_min: Number = 2, 1..=1_000;
    /// An alert is raised when a partition has had no owner for longer than this, in milliseconds.
    health_unowned_ms_max: Millis = 60_000, 0..=30 * 24 * 3_600_000;
    /// An alert is raised when an allocation has waited for longer than this, in milliseconds.
    health_waiting_ms_max: Millis = 300_000, 0..=30 * 24 * 3_600_000;
    /// Maximum age of the changes in the history, in milliseconds. Watches can start anywhere in the history.
    history_age_ms_max: Millis = 3_600_000, 1..=30 * 24 * 3_600_000;
    /// Maximum size of the changes in the history, in bytes. The newest revision is always kept.
    history_bytes_max: Bytes = 64 * MIB, 0..=16 * 1024 * MIB;
    /// Whether the leader removes workers that have been down for long: 1 yes, 0 no.
    janitor_enabled: Switch = 1, 0..=1;
    /// How often the leader looks for workers to remove, in milliseconds.
    janitor_interval_ms: Millis = 60_000, 100..=24 * 3_600_000;
    /// A worker is removed after it has been down for this time, in milliseconds. 0 never removes it.
    janitor_worker_down_ms: Millis = 24 * 3_600_000, 0..=365 * 24 * 3_600_000;
    /// Maximum size of a key, in bytes.
    key_bytes_max: Bytes = 4 * KIB, 1..=64 * KIB;
    /// How often reported loads are written to the replicated state, in milliseconds.
    load_report_interval_ms: Millis = 5_000, 10..=3_600_000;
    /// Maintenance mode: 1 on, 0 off. When it is on, the leader moves only partitions that must leave their worker.
    maintenance: Switch = 0, 0..=1;
    /// Two partitions of a network are merged when both have less observed load than this, in parts per million. 0 merges none.
    merge_load_ppm_below: Number = 0, 0..=1_000_000;
    /// Maximum number of connections between processes in a network.
    network_connections_max: Number = 500_000, 1..=4_000_000;
    /// Maximum number of processes in a network.
    network_processes_max: Number = 100_000, 1..=1_000_000;
    /// Maximum number of tenants of one pool.
    pool_tenants_max: Number = 1_000, 1..=10_000;
    /// Maximum number of pools.
    pools_max: Number = 1_000, 1..=100_000;
    /// Maximum number of records in one response.
    range_records_max: Number = 10_000, 1..=1_000_000;
    /// Maximum size of the records that one transaction returns, in bytes.
    reply_bytes_max: Bytes = 16 * MIB, KIB..=128 * MIB;
    /// Maximum number of connections in one report of a worker.
    reported_connections_max: Number = 10_000, 1..=100_000;
    /// Maximum number of loads in one report of a worker.
    reported_loads_max: Number = 10_000, 1..=100_000;
    /// A process loses instances only after fewer have been enough for this time, in milliseconds.
    scale_down_stabilisation_ms: Millis = 300_000, 0..=24 * 3_600_000;
    /// Autoscaling: whether the leader adjusts the instance count of processes to their load: 1 yes, 0 no.
    scale_enabled: Switch = 1, 0..=1;
    /// How often the leader looks for processes to scale, in milliseconds.
    scale_interval_ms: Millis = 15_000, 100..=24 * 3_600_000;
    /// Target load of a process, in parts per million of the capacity of its instances.
    scale_target_ppm: Number = 700_000, 1..=1_000_000;
    /// A process is scaled when its load is this far above the target, in parts per million of it. One without reported rates scales down this far below half of the target.
    scale_tolerance_ppm: Number = 100_000, 0..=999_999;
    /// Maximum number of instances that a process gains within scale_up_period_ms. Doubling is always allowed.
    scale_up_instances_max: Number = 4, 1..=4_096;
    /// Period for which scale_up_instances_max limits the growth of a process, in milliseconds.
    scale_up_period_ms: Millis = 15_000, 1..=24 * 3_600_000;
    /// Maximum size of the changes that the end of one session may cause, in bytes.
    session_record_bytes_max: Bytes = 32 * MIB, KIB..=64 * MIB;
    /// Maximum number of entries, workers, partitions and allocations that one session may hold.
    session_records_max: Number = 10_000, 1..=100_000;
    /// Maximum size of the replies that are kept for one session, in bytes.
    session_reply_bytes_max: Bytes = 32 * MIB, KIB..=256 * MIB;
    /// Maximum TTL of a session, in milliseconds.
    session_ttl_ms_max: Millis = 3_600_000, 1_000..=30 * 24 * 3_600_000;
    /// Minimum TTL of a session, in milliseconds.
    session_ttl_ms_min: Millis = 1_000, 10..=3_600_000;
    /// Maximum number of unacknowledged requests of one session.
    session_window_max: Number = 4_096, 1..=65_536;
    /// Maximum number of sessions.
    sessions_max: Number = 100_000, 1..=10_000_000;
    /// Time after a change of a network in which its partitions are neither split nor merged, in milliseconds.
    split_cooldown_ms: Millis = 600_000, 0..=30 * 24 * 3_600_000;
    /// Whether the leader splits large partitions and merges small ones: 1 yes, 0 no.
    split_enabled: Switch = 1, 0..=1;
    /// How often the leader looks for partitions to split or merge, in milliseconds.
    split_interval_ms: Millis = 30_000, 100..=24 * 3_600_000;
    /// A partition is split when its observed load exceeds this, in parts per million.
    split_load_ppm_above: Number = 900_000, 1..=100_000_000;
    /// A partition is split when it has more processes than this. 0 sets no limit.
    split_processes_above: Number = 0, 0..=1_000_000;
    /// Maximum number of operations and conditions in one transaction, counting both branches.
    transaction_operations_max: Number = 1_024, 1..=65_536;
    /// Maximum number of records that one transaction may read, test or delete.
    transaction_reads_max: Number = 100_000, 1..=10_000_000;
    /// Maximum size of the value of a key, in bytes.
    value_bytes_max: Bytes = MIB, 1..=16 * MIB;
    /// Maximum number of partitions that one worker may own.
    worker_partitions_max: Number = 10_000, 1..=100_000;
    /// Maximum number of workers. At the limit, a new worker replaces the one that has been down the longest.
    workers_max: Number = 10_000, 1..=100_000;
    /// Whether a partition whose owners keep dying is isolated on a worker of its own (probation), and may wait for one: 1 yes, 0 no, 2 yes unless the cluster had networks before feature level 9.
    partition_crash_backoff: Switch = 1, 0..=2, since 9;
    /// Whether survivors take a bounded share for five minutes when most of a large fleet is lost, and former owners get 3 s to return after an outage: 1 yes, 0 no, 2 yes unless the cluster had networks before feature level 9.
    partition_mass_loss_limit: Switch = 1, 0..=2, since 9;
    /// Whether placement keeps connections off links between workers that stay down: 1 yes, 0 no.
    partition_link_avoidance: Switch = 1, 0..=1, since 10;
}

/// The defaults below [`WITH_COMMON_DEFAULTS`], where they differ.
const FORMER_DEFAULTS: [(&str, u64); 4] = [
    ("balance_interval_ms", 10_000),
    ("partition_crash_backoff", 2),
    ("partition_mass_loss_limit", 2),
    ("split_enabled", 0),
];

/// Maps name prefixes of settings to the sections of a coordinator's
/// configuration that give their initial values.
const SECTIONS: [(&str, &str); 15] = [
    ("alerts_", "health"),
    ("allocation", "resources"),
    ("balance_", "partitions"),
    ("connection", "connections"),
    ("distribute_", "resources"),
    ("health_", "health"),
    ("janitor_", "partitions"),
    ("merge_", "partitions"),
    ("network_", "partitions"),
    ("partition", "partitions"),
    ("pool", "resources"),
    ("scale_", "partitions"),
    ("split_", "partitions"),
    ("worker_partitions_", "partitions"),
    ("workers_", "partitions"),
];

/// Returns the section of a coordinator's configuration that gives a setting its initial value, if
/// any.
#[must_use]
pub fn section_of(name: &str) -> Option<&'static str> {
    SECTIONS.iter().find(|(start, _)| name.starts_with(start)).map(|(_, section)| *section)
}

impl State {
    /// Derives the settings from their records again, after the feature level has changed.
    pub(crate) fn reload_settings(&mut self) {
        let mut settings = Settings::defaults_at(self.level);
        for (key, record) in self.records_of(Kind::Setting) {
            settings.set(self.level, &key.bytes, Some(&record.value));
        }
        self.settings = Arc::new(settings);
    }
}

impl Settings {
    /// Returns the settings of a cluster at `level` that has set none.
    pub(crate) fn defaults_at(level: Level) -> Self {
        let mut settings = Self::default();
        for (name, _) in FORMER_DEFAULTS {
            settings.set(level, name.as_bytes(), None);
        }
        settings
    }

    /// Sets a value from its already validated record, or resets it to the default at `level`. Unknown keys
    /// are ignored.
    pub(crate) fn set(&mut self, level: Level, key: &[u8], record: Option<&Record>) {
        let Some(definition) = definition_of(key) else { return };
        let default = definition.default_at(level);
        let value = match record {
            Some(Record::Setting(text)) => definition.parse(text).unwrap_or(default),
            _ => default,
        };
        if let Some(slot) = self.slot(definition.name) {
            *slot = value;
        }
    }
}

impl SettingDefinition {
    /// Returns the value in effect when the setting is unset, in a cluster at this feature level.
    #[must_use]
    pub fn default_at(&self, level: Level) -> u64 {
        match FORMER_DEFAULTS.iter().find(|(name, _)| *name == self.name) {
            Some((_, former)) if level < WITH_COMMON_DEFAULTS => *former,
            _ => self.default,
        }
    }

    /// Returns whether the default depends on the cluster's feature level.
    #[doc(hidden)]
    #[must_use]
    pub fn has_former_default(&self) -> bool {
        self.default_at(Level::OLDEST) != self.default
    }

    /// Parses a value. Only the canonical form is accepted: `007` and `+7` are rejected.
    ///
    /// # Errors
    /// Fails with [`InvalidSetting`] if `text` is not a number, or is out of bounds.
    pub fn parse(&self, text: &str) -> Result<u64, InvalidSetting> {
        let digits = !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit());
        if !digits || (text.len() > 1 && text.starts_with('0')) {
            return Err(InvalidSetting::NotANumber);
        }
        let Self { min, max, .. } = *self;
        let value = text.parse().ok().filter(|value| (min..=max).contains(value));
        value.ok_or(InvalidSetting::OutOfBounds { min, max })
    }
}

/// The definition of a setting; None when there is no such setting.
#[must_use]
pub fn definition(name: &Name) -> Option<&'static SettingDefinition> {
    definition_of(name.as_str().as_bytes())
}

/// Looks up a definition by the bytes of a setting's key.
pub(crate) fn definition_of(key: &[u8]) -> Option<&'static SettingDefinition> {
    let found = SETTINGS.binary_search_by(|definition| definition.name.as_bytes().cmp(key)).ok()?;
    SETTINGS.get(found)
}

#[cfg(test)]
mod tests;
