//! Read-only placement queries. They can be slow with many partitions.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use quorate_control::controller::balancer;
use quorate_core::{
    Key, KeyRange, Kind, Name, Need, PartitionId, State,
    internal::{Visible, partial},
    registry::plan::{Explanation, Plan},
};
use quorate_plan::{
    cluster::{BalancePolicy, ClusterError, ClusterView},
    internal::{Inquiry, Selection, explain_with_reason, plan_without, risks},
};
use quorate_platform::log;
use quorate_proto::{ErrorDetails, Reason, convert::Header, v1};
use quorate_storage::View;
use tokio::time::Instant;
use tonic::Status;

use crate::{
    rpc::status,
    service::call::{caller::Caller, read::Reader},
};

/// A placement query against one view, with a deadline.
pub(crate) struct PlacementQuery<'a> {
    pub(crate) reader: &'a Reader,
    pub(crate) view: Arc<View>,
    pub(crate) deadline: Instant,
    pub(crate) visible: Visible,
}

impl<'a> PlacementQuery<'a> {
    /// Authorizes a preview. The caller must be able to read its `subjects`, and sees only its own part of the rest.
    pub(crate) async fn preview(
        reader: &'a Reader,
        options: Option<v1::ReadOptions>,
        caller: &Caller,
        subjects: Vec<Key>,
    ) -> Result<(Self, Header), Status> {
        let mut needs: Vec<_> =
            subjects.into_iter().map(KeyRange::Single).map(Need::read).collect();
        needs.extend(
            [Kind::Partition, Kind::Worker].map(|it| partial(Need::read(KeyRange::all(it)))),
        );
        let (view, header) = reader.view(options, caller, &needs).await?;
        let visible = caller.identity.visible(&view.state, &needs)?;
        Ok((Self { reader, view, deadline: caller.deadline, visible }, header))
    }

    /// Explains a partition's placement and why other workers were not chosen. `only` restricts
    /// that to one worker.
    pub(crate) async fn explain(
        self,
        id: PartitionId,
        only: Option<Name>,
    ) -> Result<Explanation, Status> {
        let now_ms = self.reader.coordinator().now_ms();
        self.ask(move |state, visible| {
            let cluster = ClusterView::around(state, &id.network, only.as_ref())
                .map_err(|error| contradiction(&error))?;
            let now_ms = now_ms.max(state.time_ms());
            let joiners = || balancer::joiners(state, now_ms);
            let may_name = |worker: &Name| visible.may_read(&Key::worker(worker));
            let inquiry =
                Inquiry { view: &cluster, now_ms, joiners: &joiners, may_name: &may_name };
            let explained = explain_with_reason(state, &id, only.as_ref(), inquiry)
                .ok_or_else(|| missing("partition", &why_absent(state, &id)))?;
            if let Some(only) = only.filter(|only| state.worker(only).is_none()) {
                return Err(missing("worker", &format!("there is no worker {only}")));
            }
            Ok(explained)
        })
        .await
    }

    /// Plans the moves that would follow if workers were lost, and finds the partitions at risk. `field` has their names.
    pub(crate) async fn workers_lost(
        self,
        workers: BTreeSet<Name>,
        field: &'static str,
    ) -> Result<(Plan, BTreeMap<PartitionId, String>), Status> {
        self.ask(move |state, visible| {
            if let Some(worker) = workers.iter().find(|it| state.worker(it).is_none()) {
                return Err(missing(field, &format!("there is no worker {worker}")));
            }
            let selection = Selection::around_workers(state, [], &workers);
            let view =
                ClusterView::within(state, selection).map_err(|error| contradiction(&error))?;
            let mut plan = plan_without(view, &BalancePolicy::of(state.settings()), &workers);
            let mut risks = risks(state, &workers, &plan);
            risks.retain(|id, _| visible.may_read(&Key::partition(id)));
            hide_unreadable(&mut plan, visible);
            Ok((plan, risks))
        })
        .await
    }

    /// Plans the moves that would rebalance the cluster.
    pub(crate) async fn balance(self) -> Result<Plan, Status> {
        self.ask(|state, visible| {
            let mut plan = balancer::plan_now(state).map_err(|error| contradiction(&error))?;
            hide_unreadable(&mut plan, visible);
            Ok(plan)
        })
        .await
    }

    async fn ask<T: Send + 'static>(
        self,
        answer: impl FnOnce(&State, &Visible) -> Result<T, Status> + Send + 'static,
    ) -> Result<T, Status> {
        let Self { reader, view, deadline, visible } = self;
        let planner = reader.coordinator().planner();
        planner.ask(deadline, move || answer(&view.state, &visible)).await.map_err(status::plan)?
    }
}

/// A plan can cover other teams' sets and networks. Removes the records, partitions and workers that the caller may not read.
pub(crate) fn hide_unreadable(plan: &mut Plan, visible: &Visible) {
    let may_read = |id: &PartitionId| visible.may_read(&Key::partition(id));
    plan.basis.records.retain(|(key, _)| visible.may_read(key));
    plan.rejected.retain(|it| may_read(&it.partition));
    for wave in &mut plan.waves {
        wave.retain(|it| may_read(&it.partition));
        wave.iter_mut().for_each(|it| it.waits_for.retain(may_read));
    }
    plan.waves.retain(|wave| !wave.is_empty());
    for standing in [&mut plan.before, &mut plan.after] {
        standing.workers.retain(|it| visible.may_read(&Key::worker(&it.worker)));
    }
}

/// Says why a partition has no placement. One that is still stored is a tombstone.
fn why_absent(state: &State, id: &PartitionId) -> String {
    match state.partition(id).and_then(|partition| partition.owner.as_ref()) {
        Some(owner) => {
            format!(
                "partition {id} was removed, and waits for worker {} to save and release it",
                owner.worker
            )
        }
        None => format!("there is no partition {id}"),
    }
}

fn missing(field: &str, message: &str) -> Status {
    ErrorDetails::new(Reason::NotFound, message).with_field(field, "must exist").into()
}

fn contradiction(error: &ClusterError) -> Status {
    log::error!(%error, "the state is inconsistent");
    Status::internal(error.to_string())
}
