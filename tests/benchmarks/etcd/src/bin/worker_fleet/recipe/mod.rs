//! The baseline: the assignment of partitions that users build on etcd from leases, watches and transactions.
//!
//! | key | value | lease | written by |
//! | --- | --- | --- | --- |
//! | `recipe/leader` | | the leader's | the candidate that wins the election |
//! | `recipe/fleet/partitions` | their number | | the operator |
//! | `recipe/fleet/workers/WORKER/` | | the worker's | the worker |
//! | `recipe/assigned/WORKER/SHARD` | `serve` or `release` | the worker's | the leader; the worker deletes it to release the shard |
//!
//! A worker watches its own assignments. The revision that has created an assignment is its fencing token. An assignment is bound to
//! the worker's lease, so an expiry or a graceful stop frees all of a worker's partitions in one write.
//!
//! Invariant, as in Quorate: the leader assigns a partition only after it has seen the deletion of the previous assignment, and each
//! of its transactions fails unless it is still the leader.
//!
//! It does not reconnect, survive the loss of a lease, or limit how many partitions move at the same time.

mod etcd;
mod leader;
mod plan;
mod worker;

use anyhow::{Context as _, Result};

pub(crate) use self::{etcd::Etcd, leader::lead, worker::work};
use crate::ledger::WorkerId;

const ALL: &str = "recipe/";
const LEADER: &str = "recipe/leader";
const FLEET: &str = "recipe/fleet/";
const PARTITIONS: &str = "recipe/fleet/partitions";
const WORKERS: &str = "recipe/fleet/workers/";
const ASSIGNED: &str = "recipe/assigned/";

const SERVE: &str = "serve";
const RELEASE: &str = "release";

/// The default of etcd's `--max-txn-ops`.
const OPERATIONS_MAX: usize = 128;

pub(crate) async fn create_set(etcd: &Etcd, count: u32) -> Result<()> {
    etcd.put(PARTITIONS, &count.to_string(), 0).await
}

pub(crate) async fn count_assignments(etcd: &Etcd) -> Result<u32> {
    Ok(etcd.count(ASSIGNED).await?.try_into()?)
}

/// Returns a key that is no prefix of another worker's.
pub(crate) fn worker_key(worker: WorkerId) -> String {
    format!("{WORKERS}{}/", worker.identity())
}

/// Returns the worker and the shard of an assignment.
fn parse_assignment(key: &str) -> Result<(&str, u32)> {
    let parts = key.strip_prefix(ASSIGNED).and_then(|rest| rest.split_once('/'));
    let (worker, shard) = parts.with_context(|| format!("{key} is no assignment"))?;
    Ok((worker, shard.parse()?))
}
