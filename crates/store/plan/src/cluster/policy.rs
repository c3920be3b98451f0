//! The policy that bounds placement and balancing.

use quorate_core::Settings;

use crate::partitioning::multilevel::Tolerance;

/// The settings that views, holds and plans read. A change of another leaves every plan as it is.
pub const PLACEMENT_SETTINGS: [&str; 15] = [
    "balance_above_ppm",
    "balance_below_ppm",
    "balance_cooldown_ms",
    "balance_enabled",
    "balance_gain_ppm_min",
    "balance_interval_ms",
    "balance_moved_load_ppm_max",
    "balance_moved_ppm_max",
    "maintenance",
    "partition_crash_backoff",
    "partition_link_avoidance",
    "partition_mass_loss_limit",
    "session_record_bytes_max",
    "session_records_max",
    "worker_partitions_max",
];

/// The tolerances and move budgets of a placement plan.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BalancePolicy {
    /// How far a worker's load may deviate from its fair share before balancing starts. Balancing
    /// then continues until loads are within 80% of the tolerance (hysteresis), so that the next
    /// small change moves nothing.
    pub tolerance: Tolerance,
    /// The share of all partitions that one plan may move, in parts per million; one move is always
    /// allowed. Mandatory moves and grants of unowned partitions do not count.
    pub moved_ppm_max: u32,
    /// The share of the total load that one plan may move, in parts per million; one partition is
    /// always allowed.
    pub moved_load_ppm_max: u32,
    /// The minimum gain of a move for locality, in parts per million of the total traffic cost.
    pub gain_ppm_min: u32,
    /// Which kinds of moves a plan may contain.
    pub moves: MoveScope,
}

/// The kinds of moves that a plan may contain.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MoveScope {
    /// Only grants of unowned partitions.
    Grants,
    /// Grants, and mandatory moves of partitions that must leave their worker.
    Needed,
    /// Grants, mandatory moves, and optional moves that improve balance or traffic.
    Worthwhile,
}

impl BalancePolicy {
    /// Returns the policy that a cluster's settings specify.
    #[must_use]
    pub fn of(settings: &Settings) -> Self {
        let ppm = |value: u64| u32::try_from(value).unwrap_or(u32::MAX);
        Self {
            tolerance: Tolerance {
                above_ppm: ppm(settings.balance_above_ppm),
                below_ppm: ppm(settings.balance_below_ppm),
            },
            moved_ppm_max: ppm(settings.balance_moved_ppm_max),
            moved_load_ppm_max: ppm(settings.balance_moved_load_ppm_max),
            gain_ppm_min: ppm(settings.balance_gain_ppm_min),
            moves: MoveScope::Worthwhile,
        }
    }
}

impl Default for BalancePolicy {
    /// Tolerates 5% above and 10% below the fair share, moves at most 5% of the partitions and 9%
    /// of the load per plan, and requires a gain of 0.01% of all traffic.
    fn default() -> Self {
        Self {
            tolerance: Tolerance::default(),
            moved_ppm_max: 50_000,
            moved_load_ppm_max: 90_000,
            gain_ppm_min: 100,
            moves: MoveScope::Worthwhile,
        }
    }
}
