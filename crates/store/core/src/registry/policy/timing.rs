//! All durations of the ownership policies and the scheduler, in milliseconds.
//!
//! A new rule uses one of these. Apply uses some, so a changed value needs a feature level.

/// The pause between two passes of the scheduler. A burst of partitions is then granted together, and spread evenly.
pub const PASS_MS: u64 = 10;
/// The pause between two plans that read a whole fleet: for a join, or for standbys.
pub const PLAN_MS: u64 = 50;
/// The resolution of deadlines, and so the shortest wait.
pub const TICK_MS: u64 = 1_000;
/// Events this close have one cause: a grant and the owner's death, or the returns of workers after an outage.
pub const QUICK_MS: u64 = 3_000;
/// How long the cluster waits for a report that may not come: on a link after an election, or of a silent new owner.
pub const REPORT_MS: u64 = 5_000;
/// The pause before a worker is tried again with a partition that it has failed with.
pub const RETRY_MS: u64 = 8_000;
/// How long a worker that was cut off may need to reconnect: it must first find out that its old connections are dead.
pub const RECONNECT_MS: u64 = 15_000;
/// How long a step is left alone before another way is tried, such as a release or a standby's start. An error that does not
/// recur for this long is forgotten.
pub const PATIENCE_MS: u64 = 30_000;
/// An owner that lives this long clears a partition of suspicion.
pub const RECOVERY_MS: u64 = 60_000;
/// The longest wait for workers or other partitions. After it, the wait ends or an alert is raised.
pub const WAIT_MS_MAX: u64 = 300_000;
/// How long restarts count against a worker, and lost state is reported.
pub const AVOID_MS: u64 = 600_000;
/// How long a former owner is remembered.
pub const MEMORY_MS: u64 = 3_600_000;

/// Returns the pause before a retry: `first_ms`, doubled for each earlier retry, up to `max_ms`.
#[must_use]
pub fn backoff_ms(first_ms: u64, retries: u32, max_ms: u64) -> u64 {
    first_ms.saturating_mul(2_u64.saturating_pow(retries)).min(max_ms)
}
