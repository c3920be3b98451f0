//! The built-in health checks. `docs/reference/alerts.md` is generated from this table.
//!
//! | alert | raised when |
//! | --- | --- |
//! | `member_unheard` | a coordinator does not respond to the leader. A learner that was stopped gracefully raises no alert |
//! | `fault_tolerance` | the cluster has exactly two voters, or it could [tolerate more failures](docs/operations/membership.md#fault-tolerance) if you promoted a running learner or removed a dead voter |
//! | `member_stands_still` | a voter responds to the leader, but acknowledges no new log entries although it is behind |
//! | `rival_cluster` | this cluster has [met a rival](docs/operations/runbooks.md#two-clusters-meet): after a restore or recovery, another cluster runs in place of this cluster, or has just tried to |
//! | `separate_cluster` | a seed, or a coordinator that lists a coordinator of this cluster as a seed, [belongs to an unrelated cluster](docs/operations/membership.md#coordinators-that-ran-alone) of the same name |
//! | `state_differs` | a coordinator's copy of the data [differs from that of the others](docs/operations/runbooks.md#replicas-have-diverged). That coordinator then serves no reads |
//! | `disk_space` | a data directory is [low on space](docs/operations/runbooks.md#a-disk-is-full) |
//! | `disk_error` | a coordinator [could not read its checkpoint or log](docs/internals/storage.md#repair) within the last day, and has not been restarted since |
//! | `history_short` | etcd's API is turned on, and the [history](docs/guides/etcd.md#the-history) covers less than five minutes |
//! | `store_quota`, `prefix_quota` | a [quota](docs/operations/quotas.md#monitoring) is nearly used up, or the store is nearly as large as a voter's disk can hold |
//! | `security` | a certificate is invalid or [expires soon](docs/operations/certificates.md#expiry) |
//! | `certificate_expiring` | a client or worker connects with a certificate that [expires soon](docs/operations/certificates.md#expiry) |
//! | `access_denied` | a client [keeps retrying a call](docs/operations/security.md#denied-calls) that its roles do not allow |
//! | `token_expiring` | a [token](docs/operations/security.md#rotating-a-token) expires within 14 days, or has expired in the last day |
//! | `worker_down` | a lost worker has not returned, and no new worker of its service has replaced it |
//! | `worker_load`, `worker_partitions` | a worker's reported utilization exceeds the setting `health_load_ppm_max`, or the worker owns more partitions than `worker_partitions_max` allows |
//! | `partition_unowned` | a partition [has had no owner](docs/operations/runbooks.md#partitions-are-unassigned) for longer than `health_unowned_ms_max`. If more than 4,096 partitions of one set have this problem, a single alert is raised for the whole set |
//! | `partition_crash_loop` | a partition's [owners keep dying](docs/concepts/ownership.md#crash-loops) |
//! | `partition_failed` | owners [cannot load, serve or save](docs/concepts/ownership.md#loading-serving-failed) partitions of a set or network, or their tasks fail |
//! | `worker_cannot_load` | one worker [fails to load partitions or to run their tasks](docs/concepts/ownership.md#loading-serving-failed), while other workers succeed |
//! | `state_lost` | a partition's [unsaved state](docs/operations/runbooks.md#state-was-lost) was lost in the last ten minutes, because its owner died or discarded the state |
//! | `standby_missing` | partitions of a set or network have too few ready [standbys](docs/guides/standbys.md#operating) |
//! | `moves_stalled` | so many moves have failed that [further moves must wait](docs/operations/balancing.md#the-gate), or a move has waited five minutes for an earlier move, for a worker with room, for resources or for a standby |
//! | `partition_not_run` | a partition's owner [cannot run it](docs/concepts/ownership.md#workers-that-serve-some-networks) |
//! | `worker_mass_loss` | the sessions of [most workers of a large fleet](docs/concepts/ownership.md#mass-loss) have expired |
//! | `connection_unusable` | a connection [has been unusable](docs/operations/runbooks.md#connections-are-broken) for too long |
//! | `pool_waiting` | an allocation [has waited](docs/operations/runbooks.md#a-pool-is-full) for longer than `health_waiting_ms_max` |
//! | `pool_lost` | a shard set or network uses a pool, but its accounts have [lost the permission for that pool](docs/operations/security.md#losing-a-pool) |
//! | `process_stuck` | a dataflow process has retried a message or a write for 10 s, its handler has run for 15 s longer than its `timeout_ms` (if any), or a full queue blocks the process |
//! | `source_failing` | a dataflow source cannot be opened or read, its command has died, or its offset is corrupt. The alert is also raised if a source is given slices (`shards`), which sources do not support |
//! | `source_lagging` | a source [falls further and further behind](docs/dataflow/messages.md#lag) |
//! | `deployment_stalled` | a [pending change](docs/dataflow/messages.md#changing-a-running-network) of a network makes no progress, or was rejected when the cluster tried to apply it |
//! | `link_failing` | a worker's [links](docs/concepts/connections.md#alerts) stay down or keep breaking, or messages wait for a process that no worker runs |
//! | `link_unknown` | a link carries connections of a dataflow network, but neither of its two workers [reports](docs/dataflow/ownership.md#connections-and-links) its state |
//! | `partition_releasing` | a worker was asked to release a partition, and takes too long to do so. If more than 4,096 partitions of one set have this problem, a single alert is raised for the whole set |
//! | `dead_letters_growing` | a message of a dataflow network failed in the last minute |
//! | `input_skipped` | a dataflow source had to skip input, for example because messages were deleted before it read them |
//! | `output_dropped` | a program in a dataflow network writes a malformed reply, such as one with a wrong id or with other text before it on the line |
//! | `state_corrupt` | a deduplication record, a timer, a batch record or saved in-flight messages cannot be read |
//!
//! Each check is a pure function of its context, in a file named after its subject. To check
//! another kind of record, add a file and a line in [`all`].

mod age;
mod client_certificates;
mod connection;
mod denials;
mod history;
mod link;
mod machine;
mod members;
mod moves;
mod ownership;
mod partition;
mod pipeline;
mod pool;
mod quota;
mod replica;
mod security;
mod standby;
mod state_loss;
mod status;
#[cfg(test)]
mod tests;
mod token;
mod worker;

use std::{panic::resume_unwind, path::Path, sync::Arc};

use async_trait::async_trait;
use parking_lot::Mutex;
use quorate_core::Name;
use quorate_platform::task::run_blocking;
use quorate_replica::redundancy::Redundancy;

use self::age::Ages;
pub(super) use self::{
    client_certificates::CertificateExpiring, denials::AccessDenied, history::HistoryShort,
    security::ConnectionSecurity,
};
use super::check::{Findings, HealthCheck, HealthContext};

/// Returns the built-in checks.
pub(super) fn all(data_dir: &Path) -> Vec<Arc<dyn HealthCheck>> {
    let mut all: Vec<Arc<dyn HealthCheck>> = vec![
        Arc::new(OfState::new("member_unheard", members::unheard)),
        Arc::new(OfState::new(Redundancy::CHECK, members::fault_tolerance)),
        Arc::new(members::RivalCluster),
        Arc::new(members::SeparateCluster),
        Arc::new(machine::StalledVoter::default()),
        Arc::new(machine::DiskSpace { data_dir: data_dir.to_owned() }),
        Arc::new(OfState::new("worker_down", worker::down)),
        Arc::new(OfState::new("worker_load", worker::load)),
        Arc::new(OfState::new("worker_partitions", worker::partitions)),
        Arc::new(OfState::of_partitions("partition_unowned", partition::unowned)),
        Arc::new(OfState::new("connection_unusable", connection::unusable)),
        Arc::new(OfState::new("pool_waiting", pool::waiting)),
        Arc::new(OfState::new("store_quota", quota::store)),
        Arc::new(OfState::new("prefix_quota", quota::prefixes)),
        Arc::new(replica::StateDiffers),
        Arc::new(OfState::of_partitions("partition_releasing", pipeline::releasing)),
        Arc::new(OfState::new("deployment_stalled", pipeline::deployments)),
        Arc::new(OfState::of_partitions("partition_crash_loop", ownership::crash_loops)),
        Arc::new(OfState::of_partitions("worker_mass_loss", ownership::mass_losses)),
        Arc::new(OfState::of_partitions("partition_not_run", ownership::not_run)),
        Arc::new(OfState::of_partitions("partition_failed", status::partitions)),
        Arc::new(OfState::new("worker_cannot_load", status::workers)),
        Arc::new(standby::StandbyMissing::default()),
        Arc::new(OfState::new("token_expiring", token::expiring)),
        Arc::new(machine::DiskError),
        Arc::new(OfState::of_partitions("moves_stalled", moves::stalled)),
        Arc::new(OfState::new("pool_lost", pool::lost)),
        Arc::new(OfState::of_partitions("state_lost", state_loss::recent)),
    ];
    all.extend(pipeline::checks());
    all
}

/// Adapter for a check that is a function of the state and of the ages of records.
struct OfState {
    name: Name,
    find: fn(&HealthContext, &mut Ages) -> Findings,
    ages: Arc<Mutex<Ages>>,
    /// Whether it may read a million records. It then runs on a thread of its own, and not on one that serves clients.
    is_long: bool,
}

impl OfState {
    fn new(name: &str, find: fn(&HealthContext, &mut Ages) -> Findings) -> Self {
        let name = Name::new(name).expect("the names of checks are valid");
        Self { name, find, ages: Arc::default(), is_long: false }
    }

    /// Like `new`, for a check that reads all partitions that are unowned, moving or in trouble.
    fn of_partitions(name: &str, find: fn(&HealthContext, &mut Ages) -> Findings) -> Self {
        Self { is_long: true, ..Self::new(name, find) }
    }
}

#[async_trait]
impl HealthCheck for OfState {
    fn name(&self) -> Name {
        self.name.clone()
    }

    async fn check(&self, context: &HealthContext) -> Result<Findings, String> {
        let (find, ages, context) = (self.find, Arc::clone(&self.ages), context.clone());
        let run = move || {
            let mut ages = ages.lock();
            let findings = find(&context, &mut ages);
            ages.end_of_run();
            findings
        };
        if !self.is_long {
            return Ok(run());
        }
        // The monitor counts the panics of checks.
        let ended = run_blocking(run).await;
        ended.map_err(|error| {
            error.try_into_panic().map_or_else(|it| it.to_string(), |it| resume_unwind(it))
        })
    }
}
