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
    /// The leader moves partitions when a worker's load exceeds its fair share by this fraction, in parts per million (50000 is 5%).
    balance_above_ppm: Number = 50_000, 1_000..=10_000_000;
    /// The leader moves partitions when a worker's load is below its fair share by this fraction, in parts per million (100000 is 10%).
    balance_below_ppm: Number = 100_000, 1_000..=1_000_000;
    /// How long the balancer leaves a partition with its owner after the partition was assigned or its processes changed, in milliseconds. Necessary moves, such as those of a drain, do not wait.
    balance_cooldown_ms: Millis = 300_000, 0..=30 * 24 * 3_600_000;
    /// Whether the leader moves partitions to balance load and reduce traffic: 1 yes, 0 no.
    balance_enabled: Switch = 1, 0..=1;
    /// The leader moves a partition to reduce traffic only if the move saves at least this share of all traffic, in parts per million.
    balance_gain_ppm_min: Number = 100, 0..=1_000_000;
    /// How often the leader looks for partitions to move, in milliseconds. If the value is 1000 or less, a new worker gets its whole share of the partitions after one interval.
    balance_interval_ms: Millis = 1_000, 100..=24 * 3_600_000;
    /// Maximum share of a fleet's load that the balancer may be moving at the same time to even out load or reduce traffic, in parts per million.
    balance_moved_load_ppm_max: Number = 90_000, 1..=1_000_000;
    /// Maximum share of a fleet's partitions that the balancer may be moving at the same time to even out load or reduce traffic, in parts per million.
    balance_moved_ppm_max: Number = 50_000, 1..=1_000_000;
    /// Maximum total size of the changes that one request makes, in bytes. Both the old and the new values count. It does not limit deletes through etcd's API.
    command_bytes_max: Bytes = 64 * MIB, KIB..=128 * MIB;
    /// Maximum number of records that one request may change. It does not limit deletes through etcd's API.
    command_changes_max: Number = 250_000, 1..=1_000_000;
    /// Maximum number of retries in a row before a connection counts as failed. A network can override this with attempts_max.
    connection_attempts_max: Number = 10, 1..=1_000;
    /// Each wait before a connection is retried is this percentage of the previous wait, so 200 doubles the wait. A network can override this with backoff_factor_percent.
    connection_backoff_factor_percent: Number = 200, 100..=1_000;
    /// Wait before the first retry of a broken connection, in milliseconds. A network can override this with backoff_ms.
    connection_backoff_ms: Millis = 500, 1..=3_600_000;
    /// Longest wait before a broken connection is retried, in milliseconds. A network can override this with backoff_ms_max.
    connection_backoff_ms_max: Millis = 60_000, 1..=24 * 3_600_000;
    /// Maximum number of unacknowledged bytes on a connection. A network can override this with bytes_in_flight_max.
    connection_bytes_in_flight_max: Bytes = 8 * MIB, 1..=1_024 * MIB;
    /// Timeout for establishing a connection, in milliseconds. A network can override this with connect_timeout_ms.
    connection_connect_timeout_ms: Millis = 60_000, 10..=3_600_000;
    /// How often the leader looks for connections to retry or to give up, in milliseconds.
    connection_interval_ms: Millis = 500, 10..=3_600_000;
    /// Maximum number of unacknowledged messages on a connection. A network can override this with messages_in_flight_max.
    connection_messages_in_flight_max: Number = 1_000, 1..=1_000_000;
    /// Timeout for the response to a request on a connection, in milliseconds. A network can override this with request_timeout_ms.
    connection_request_timeout_ms: Millis = 30_000, 1..=24 * 3_600_000;
    /// Whether the leader retries broken connections and gives up failed ones: 1 yes, 0 no.
    connections_enabled: Switch = 1, 0..=1;
    /// Whether the leader grants and revokes allocations of pools: 1 yes, 0 no.
    distribute_enabled: Switch = 1, 0..=1;
    /// Longest pause between two passes in which the leader grants and revokes allocations, in milliseconds. If a pass takes less than 50 ms, the pause after it is shortened in proportion.
    distribute_interval_ms: Millis = 50, 10..=3_600_000;
    /// Timeout for one run of a health check, in milliseconds.
    health_check_ms_max: Millis = 5_000, 10..=600_000;
    /// An alert is raised when a data directory has less free space than this, in bytes. The alert is critical below a quarter of this value. A value of 0 turns the check off.
    health_disk_free_bytes_min: Bytes = 1024 * MIB, 0..=1024 * 1024 * 1024 * MIB;
    /// An alert is raised when a worker has been down for longer than this, in milliseconds.
    health_down_ms_max: Millis = 30_000, 0..=30 * 24 * 3_600_000;
    /// Whether health checks run, and raise and clear alerts: 1 yes, 0 no.
    health_enabled: Switch = 1, 0..=1;
    /// An alert is raised after a health check has found the problem this many times in a row.
    health_failures_min: Number = 3, 1..=1_000;
    /// How often health checks run, in milliseconds.
    health_interval_ms: Millis = 5_000, 100..=3_600_000;
    /// An alert is raised when the observed load of a worker exceeds this share of its capacity, in parts per million.
    health_load_ppm_max: Number = 1_000_000, 1..=100_000_000;
    /// Minimum time between two recovery actions, in milliseconds. These are the automatic responses to alerts that health.actions configures.
    health_recovery_interval_ms: Millis = 60_000, 0..=24 * 3_600_000;
    /// An alert is cleared after its health check has run this many times in a row without finding the problem.
    health_successes_min: Number = 2, 1..=1_000;
    /// An alert is raised when a partition has had no owner for longer than this, in milliseconds.
    health_unowned_ms_max: Millis = 60_000, 0..=30 * 24 * 3_600_000;
    /// An alert is raised when an allocation has waited for longer than this, in milliseconds.
    health_waiting_ms_max: Millis = 300_000, 0..=30 * 24 * 3_600_000;
    /// Maximum age of the changes in the history, in milliseconds. Watches can start anywhere in the history.
    history_age_ms_max: Millis = 3_600_000, 1..=30 * 24 * 3_600_000;
    /// Maximum size of the changes in the history, in bytes. The default is smaller if a voter has less than 2 GiB of memory. The newest revision is kept, unless it is a very large delete through etcd's API.
    history_bytes_max: Bytes = 64 * MIB, 0..=16 * 1024 * MIB;
    /// Whether the leader removes workers that have been down for janitor_worker_down_ms: 1 yes, 0 no.
    janitor_enabled: Switch = 1, 0..=1;
    /// How often the leader looks for workers to remove, in milliseconds.
    janitor_interval_ms: Millis = 60_000, 100..=24 * 3_600_000;
    /// A worker is removed after it has been down for this time, in milliseconds. If the value is 0, workers are never removed for being down too long.
    janitor_worker_down_ms: Millis = 24 * 3_600_000, 0..=365 * 24 * 3_600_000;
    /// Maximum size of a key, in bytes. It does not apply to etcd's API.
    key_bytes_max: Bytes = 4 * KIB, 1..=64 * KIB;
    /// How often the loads that workers report are written to the replicated state, in milliseconds.
    load_report_interval_ms: Millis = 5_000, 10..=3_600_000;
    /// Whether maintenance mode is on: 1 yes, 0 no. In this mode, the leader plans no new moves for balancing, and does not scale, split or merge automatically. Failovers, drains and moves that are already queued or in progress continue.
    maintenance: Switch = 0, 0..=1;
    /// Two partitions of a network are merged when the observed load of each is below this value, in parts per million of full load. If the value is 0, the leader merges partitions only to undo a split.
    merge_load_ppm_below: Number = 0, 0..=1_000_000;
    /// Maximum number of connections between processes in a network.
    network_connections_max: Number = 500_000, 1..=4_000_000;
    /// Maximum number of processes in a network.
    network_processes_max: Number = 100_000, 1..=1_000_000;
    /// Maximum number of tenants of one pool.
    pool_tenants_max: Number = 1_000, 1..=10_000;
    /// Maximum number of pools.
    pools_max: Number = 1_000, 1..=100_000;
    /// Maximum number of records in one response to a read of a range, or to a list of allocations.
    range_records_max: Number = 10_000, 1..=1_000_000;
    /// Maximum size of the records that one transaction returns, in bytes.
    reply_bytes_max: Bytes = 16 * MIB, KIB..=128 * MIB;
    /// Maximum number of connections in one report of a worker.
    reported_connections_max: Number = 10_000, 1..=100_000;
    /// Maximum number of loads in one report of a worker.
    reported_loads_max: Number = 10_000, 1..=100_000;
    /// Autoscaling removes instances of a process only after fewer instances would have been enough for this long, in milliseconds.
    scale_down_stabilisation_ms: Millis = 300_000, 0..=24 * 3_600_000;
    /// Whether autoscaling is on, so that the leader adjusts the number of instances of each process to its load: 1 yes, 0 no.
    scale_enabled: Switch = 1, 0..=1;
    /// How often the leader looks for processes to scale, in milliseconds.
    scale_interval_ms: Millis = 15_000, 100..=24 * 3_600_000;
    /// Target load of a process, in parts per million of the capacity of its instances.
    scale_target_ppm: Number = 700_000, 1..=1_000_000;
    /// Autoscaling leaves a process alone while its load differs from the target by at most this fraction of the target, in parts per million. If no message rates are reported for a process, it is scaled down only when its load is below half of the target by this fraction.
    scale_tolerance_ppm: Number = 100_000, 0..=999_999;
    /// Maximum number of instances that autoscaling adds to a process within scale_up_period_ms. Autoscaling may always double the number of instances, even if that adds more.
    scale_up_instances_max: Number = 4, 1..=4_096;
    /// Period for which scale_up_instances_max limits the growth of a process, in milliseconds.
    scale_up_period_ms: Millis = 15_000, 1..=24 * 3_600_000;
    /// Maximum total size of the records that are changed or deleted when one session ends, in bytes. This limits how much a session may hold.
    session_record_bytes_max: Bytes = 32 * MIB, KIB..=64 * MIB;
    /// Maximum total number of keys, workers, partitions and allocations that one session may hold. It does not apply to etcd's API.
    session_records_max: Number = 10_000, 1..=100_000;
    /// Maximum total size of the responses that the cluster keeps for one session in order to answer retried writes, in bytes.
    session_reply_bytes_max: Bytes = 32 * MIB, KIB..=256 * MIB;
    /// Maximum TTL of a session, in milliseconds. It does not apply to etcd's API.
    session_ttl_ms_max: Millis = 3_600_000, 1_000..=30 * 24 * 3_600_000;
    /// Minimum TTL of a session, in milliseconds.
    session_ttl_ms_min: Millis = 1_000, 10..=3_600_000;
    /// Maximum number of requests of one session whose responses the client has not yet acknowledged.
    session_window_max: Number = 4_096, 1..=65_536;
    /// Maximum number of sessions.
    sessions_max: Number = 100_000, 1..=10_000_000;
    /// How long the leader waits after a change of a network before it splits or merges that network's partitions, in milliseconds.
    split_cooldown_ms: Millis = 600_000, 0..=30 * 24 * 3_600_000;
    /// Whether the leader splits large partitions and merges small ones: 1 yes, 0 no.
    split_enabled: Switch = 1, 0..=1;
    /// How often the leader looks for partitions to split or merge, in milliseconds.
    split_interval_ms: Millis = 30_000, 100..=24 * 3_600_000;
    /// A partition of a network is split when its observed load exceeds this value, in parts per million of full load (900000 is 90%).
    split_load_ppm_above: Number = 900_000, 1..=100_000_000;
    /// A partition is split when it has more processes than this. If the value is 0, the number of processes causes no split.
    split_processes_above: Number = 0, 0..=1_000_000;
    /// Maximum number of operations and conditions in one transaction, counting both branches.
    transaction_operations_max: Number = 1_024, 1..=65_536;
    /// Maximum number of records that one transaction may read, test or delete. It does not limit deletes through etcd's API.
    transaction_reads_max: Number = 100_000, 1..=10_000_000;
    /// Maximum size of the value of a key, in bytes. It does not apply to etcd's API.
    value_bytes_max: Bytes = MIB, 1..=16 * MIB;
    /// Maximum number of partitions that one worker may own.
    worker_partitions_max: Number = 10_000, 1..=100_000;
    /// Maximum number of workers. At the limit, a new worker replaces the one that has been down the longest.
    workers_max: Number = 10_000, 1..=100_000;
    /// Whether a partition whose owners keep dying is isolated on a worker of its own, even if it has to wait for such a worker: 1 yes, 0 no. The value 2 is the default until an upgrade reaches feature level 13. It means yes, unless the cluster already had partitions when it was upgraded to level 9.
    partition_crash_backoff: Switch = 1, 0..=2, since 9;
    /// Whether the leader protects the remaining workers when most of a large fleet is lost: 1 yes, 0 no. If so, each survivor gets at most twice its former share of the partitions for up to five minutes, and after an outage, partitions wait 3 s for their former owners. The value 2 has the same meaning as in partition_crash_backoff.
    partition_mass_loss_limit: Switch = 1, 0..=2, since 9;
    /// Whether the leader places and moves partitions so that their connections avoid links between workers that stay broken: 1 yes, 0 no.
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
