//! The built-in health checks. `docs/reference/alerts.md` is generated from this table.
//!
//! | alert | raised when |
//! | --- | --- |
//! | `member_unheard` | a member does not respond to the leader, except a learner that was stopped gracefully |
//! | `fault_tolerance` | there are two voters, or the running members could [tolerate more failures](docs/operations/membership.md#fault-tolerance) |
//! | `member_stands_still` | a voter responds, but acknowledges no new log entries |
//! | `rival_cluster` | a restored or recovered cluster [runs, or has just tried to run](docs/operations/runbooks.md#two-clusters-meet), in the place of this one |
//! | `separate_cluster` | a seed, or a coordinator that has this one as a seed, [belongs to an unrelated cluster](docs/operations/membership.md#coordinators-that-ran-alone) of the same name |
//! | `state_differs` | a member's [state has diverged](docs/operations/runbooks.md#replicas-have-diverged) |
//! | `disk_space` | a data directory is [low on space](docs/operations/runbooks.md#a-disk-is-full) |
//! | `disk_error` | a member [could not read its checkpoint or log](docs/internals/storage.md#repair) in the last day, since its start |
//! | `history_short` | with etcd's API: the [history](docs/guides/etcd.md#the-history) covers less than five minutes |
//! | `store_quota`, `prefix_quota` | a [quota](docs/operations/quotas.md#monitoring), or the limit of a disk, is nearly exhausted |
//! | `security` | a certificate is invalid or [expires soon](docs/operations/certificates.md#expiry) |
//! | `certificate_expiring` | a client or worker connects with a certificate that [expires soon](docs/operations/certificates.md#expiry) |
//! | `access_denied` | a client [keeps retrying a call](docs/operations/security.md#denied-calls) that its roles do not allow |
//! | `token_expiring` | a [token](docs/operations/security.md#rotating-a-token) expires within 14 days, or has expired in the last day |
//! | `worker_down` | a lost worker has not returned, and no new worker of its service has replaced it |
//! | `worker_load`, `worker_partitions` | a worker exceeds the threshold for load or for partitions |
//! | `partition_unowned` | a partition [has had no owner](docs/operations/runbooks.md#partitions-are-unassigned) for too long. More than 4,096 of one set raise one alert, about the set |
//! | `partition_crash_loop` | a partition's [owners keep dying](docs/concepts/ownership.md#crash-loops) |
//! | `partition_failed` | owners [cannot load, serve or save](docs/concepts/ownership.md#loading-serving-failed) partitions of a set or network, or their tasks fail |
//! | `worker_cannot_load` | a worker's [loads or tasks fail](docs/concepts/ownership.md#loading-serving-failed) while those of others succeed |
//! | `state_lost` | an owner died or gave up with [unsaved state](docs/operations/runbooks.md#state-was-lost) in the last ten minutes |
//! | `standby_missing` | partitions of a set or network have too few ready [standbys](docs/guides/standbys.md#operating) |
//! | `moves_stalled` | failed moves have [closed the gate](docs/operations/balancing.md#the-gate), or a move has waited five minutes for another, for room or for a standby |
//! | `partition_not_run` | a partition's owner [cannot run it](docs/concepts/ownership.md#workers-that-serve-some-networks) |
//! | `worker_mass_loss` | [most of a large fleet](docs/concepts/ownership.md#mass-loss) has expired |
//! | `connection_unusable` | a connection [has been unusable](docs/operations/runbooks.md#connections-are-broken) for too long |
//! | `pool_waiting` | an allocation [has waited](docs/operations/runbooks.md#a-pool-is-full) for too long |
//! | `pool_lost` | a network names a pool that [its team has lost](docs/operations/security.md#losing-a-pool) |
//! | `process_stuck` | a message or a write is retried for 10 s, a handler runs for 15 s (plus its `timeout_ms`), or a full queue blocks |
//! | `source_failing` | a source cannot be opened or read, its command died, its offset is corrupt, or it has `shards` |
//! | `source_lagging` | a source [falls further and further behind](docs/dataflow/messages.md#lag) |
//! | `deployment_stalled` | a [pending change](docs/dataflow/messages.md#changing-a-running-network) makes no progress, or was rejected when it was due |
//! | `link_failing` | a worker's [links](docs/concepts/connections.md#alerts) stay down or keep breaking, or messages wait for a process that runs nowhere |
//! | `link_unknown` | neither end [reports](docs/concepts/connections.md#alerts) on a link that carries connections |
//! | `partition_releasing` | a worker does not give up a partition. More than 4,096 of one set raise one alert, about the set |
//! | `dead_letters_growing` | a message failed in the last minute |
//! | `input_skipped` | a source had to skip input |
//! | `output_dropped` | a program writes something that is almost a reply |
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
