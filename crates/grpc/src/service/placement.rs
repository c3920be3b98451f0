//! Read-only placement queries. They can be slow with many partitions.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use quorate_control::controller::balancer;
use quorate_core::{
    Key, Name, PartitionId, PartitionState, Record, State,
    plan::{Explanation, Plan},
};
use quorate_plan::{
    cluster::{BalancePolicy, ClusterError, ClusterView, explain},
    internal::{plan_without, risks},
};
use quorate_proto::{ErrorDetails, Reason};
use quorate_replica::log;
use quorate_storage::View;
use tokio::time::Instant;
use tonic::Status;

use super::read::Reader;
use crate::rpc::status;

/// A placement query against one view, with a deadline.
pub(super) struct PlacementQuery<'a> {
    pub(super) reader: &'a Reader,
    pub(super) view: Arc<View>,
    pub(super) deadline: Instant,
}

impl PlacementQuery<'_> {
    /// Explains a partition's placement and why other workers were not chosen. `only` restricts
    /// that to one worker.
    pub(super) async fn explain(
        self,
        id: PartitionId,
        only: Option<Name>,
    ) -> Result<Explanation, Status> {
        self.ask(move |state| {
            let cluster = cluster(state)?;
            let mut explained = explain(&cluster, &BalancePolicy::of(state.settings()), &id)
                .ok_or_else(|| missing("partition", &format!("there is no partition {id}")))?;
            explained.leaving = releasing_owner(state, &id);
            if let Some(only) = only {
                if cluster.worker(&only).is_none() {
                    return Err(missing("worker", &format!("there is no worker {only}")));
                }
                explained.others.retain(|other| other.worker == only);
            }
            Ok(explained)
        })
        .await
    }

    /// Plans the moves that would follow if workers were lost, and finds the partitions at risk. `field` has their names.
    pub(super) async fn workers_lost(
        self,
        workers: BTreeSet<Name>,
        field: &'static str,
    ) -> Result<(Plan, BTreeMap<PartitionId, String>), Status> {
        self.ask(move |state| {
            if let Some(worker) = workers.iter().find(|it| state.worker(it).is_none()) {
                return Err(missing(field, &format!("there is no worker {worker}")));
            }
            let plan =
                plan_without(cluster(state)?, &BalancePolicy::of(state.settings()), &workers);
            let risks = risks(state, &workers, &plan);
            Ok((plan, risks))
        })
        .await
    }

    /// Plans the moves that would rebalance the cluster.
    pub(super) async fn balance(self) -> Result<Plan, Status> {
        self.ask(|state| balancer::plan_now(state).map_err(|error| contradiction(&error))).await
    }

    async fn ask<T: Send + 'static>(
        self,
        answer: impl FnOnce(&State) -> Result<T, Status> + Send + 'static,
    ) -> Result<T, Status> {
        let (planner, view) = (self.reader.coordinator().planner(), self.view);
        planner.ask(self.deadline, move || answer(&view.state)).await.map_err(status::plan)?
    }
}

/// Returns the owner of a partition that is being released, or waits for its target.
fn releasing_owner(state: &State, id: &PartitionId) -> Option<Name> {
    match &state.get(&Key::partition(id))?.value {
        Record::Partition(partition)
            if partition.state == PartitionState::Releasing || partition.target.is_some() =>
        {
            partition.owner.as_ref().map(|owner| owner.worker.clone())
        }
        _ => None,
    }
}

fn missing(field: &str, message: &str) -> Status {
    ErrorDetails::new(Reason::NotFound, message).with_field(field, "must exist").into()
}

fn cluster(state: &State) -> Result<ClusterView, Status> {
    ClusterView::of(state).map_err(|error| contradiction(&error))
}

fn contradiction(error: &ClusterError) -> Status {
    log::error!(%error, "the state is inconsistent");
    Status::internal(error.to_string())
}
