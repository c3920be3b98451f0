//! The built-in health checks.
//!
//! | check | scope | finds |
//! | --- | --- | --- |
//! | `member_unheard` | cluster | a member that is unreachable from the leader |
//! | `fault_tolerance` | cluster | two voters, or running members that could tolerate more failures |
//! | `member_stands_still` | cluster | a voter that responds but acknowledges no new entries |
//! | `security` | member | a certificate that expires soon or is invalid; exposure without TLS that was not explicitly configured |
//! | `disk_space` | member | a data directory with little space left |
//! | `worker_down` | cluster | a worker that has been down for too long |
//! | `worker_load` | cluster | a worker with a higher observed load than the settings allow |
//! | `worker_partitions` | cluster | a worker with more partitions than the settings allow |
//! | `partition_unowned` | cluster | a partition that has had no owner for too long, and why |
//! | `connection_unusable` | cluster | a connection between partitions that has been unusable for too long |
//! | `pool_waiting` | cluster | a pool in which a request has waited for too long |
//! | `store_quota`, `prefix_quota` | cluster | a quota that is 80% used |
//! | `state_differs` | cluster | a member whose state diverges from the others' after the same log entry |
//! | `partition_releasing` | cluster | a partition that its owner does not release |
//! | `partition_crash_loop`, `worker_mass_loss` | cluster | owners that keep dying; a fleet that has lost most workers |
//! | `partition_not_run` | cluster | a partition whose owner cannot run it |
//! | `deployment_stalled` | cluster | a pending definition that was rejected, or whose drain makes no progress |
//! | `process_stuck` and others | cluster | what workers report of their processes: see `pipeline.rs` |
//!
//! Each check is a pure function of its context, in a file named after its subject. To check
//! another kind of record, add a file and a line in [`all`].

mod age;
mod connection;
mod history;
mod machine;
mod members;
mod ownership;
mod partition;
mod pipeline;
mod pool;
mod quota;
mod replica;
mod security;
#[cfg(test)]
mod tests;
mod worker;

use std::{path::Path, sync::Arc};

use async_trait::async_trait;
use parking_lot::Mutex;
use quorate_core::Name;
use quorate_replica::redundancy::Redundancy;

use self::age::Ages;
pub(super) use self::{history::HistoryShort, security::ConnectionSecurity};
use super::check::{Findings, HealthCheck, HealthContext};

/// Returns the built-in checks.
pub(super) fn all(data_dir: &Path) -> Vec<Arc<dyn HealthCheck>> {
    let mut all: Vec<Arc<dyn HealthCheck>> = vec![
        Arc::new(OfState::new("member_unheard", members::unheard)),
        Arc::new(OfState::new(Redundancy::CHECK, members::fault_tolerance)),
        Arc::new(machine::StalledVoter::default()),
        Arc::new(machine::DiskSpace { data_dir: data_dir.to_owned() }),
        Arc::new(OfState::new("worker_down", worker::down)),
        Arc::new(OfState::new("worker_load", worker::load)),
        Arc::new(OfState::new("worker_partitions", worker::partitions)),
        Arc::new(OfState::new("partition_unowned", partition::unowned)),
        Arc::new(OfState::new("connection_unusable", connection::unusable)),
        Arc::new(OfState::new("pool_waiting", pool::waiting)),
        Arc::new(OfState::new("store_quota", quota::store)),
        Arc::new(OfState::new("prefix_quota", quota::prefixes)),
        Arc::new(replica::StateDiffers),
        Arc::new(OfState::new("partition_releasing", pipeline::releasing)),
        Arc::new(OfState::new("deployment_stalled", pipeline::deployments)),
        Arc::new(OfState::new("partition_crash_loop", ownership::crash_loops)),
        Arc::new(OfState::new("worker_mass_loss", ownership::mass_losses)),
        Arc::new(OfState::new("partition_not_run", ownership::not_run)),
    ];
    all.extend(pipeline::checks());
    all
}

/// Adapter for a check that is a function of the state and of the ages of records.
struct OfState {
    name: Name,
    find: fn(&HealthContext, &mut Ages) -> Findings,
    ages: Mutex<Ages>,
}

impl OfState {
    fn new(name: &str, find: fn(&HealthContext, &mut Ages) -> Findings) -> Self {
        let name = Name::new(name).expect("the names of checks are valid");
        Self { name, find, ages: Mutex::default() }
    }
}

#[async_trait]
impl HealthCheck for OfState {
    fn name(&self) -> Name {
        self.name.clone()
    }

    async fn check(&self, context: &HealthContext) -> Result<Findings, String> {
        let mut ages = self.ages.lock();
        let findings = (self.find)(context, &mut ages);
        ages.end_of_run();
        Ok(findings)
    }
}
