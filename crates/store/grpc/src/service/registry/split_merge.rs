//! Manual splits and merges: planned and, unless it is a dry run, committed.

use std::sync::Arc;

use quorate_control::{
    network::{PlannedReshape, Reshape, plan_reshape, planner_for_stored, reshaped_at},
    planner::PLANS_MAX,
};
use quorate_core::{
    Key, KeyRange, Name, Need, Reply, Right, registry::plan::Reshaping,
    store::rejection::Reason::StalePlan,
};
use quorate_proto::{
    ConvertError, ErrorDetails, convert::header::Header, convert::write::partition_id, v1,
};
use quorate_replica::header;
use quorate_storage::View;
use tokio::time::Instant;
use tonic::Status;

use super::{network::refuse_set, partitions::Partitions};
use crate::{
    rpc::status,
    service::call::{
        caller::Caller,
        write::{Sender, wrong_reply},
    },
};

impl Partitions {
    /// Plans a split or merge without committing it.
    pub(crate) async fn plan_reshape(
        &self,
        reshape: Reshape,
        read: Option<v1::ReadOptions>,
        caller: &Caller,
    ) -> Result<(Header, Reshaping), Status> {
        let needs = [of_network(Right::Read, &reshape)];
        let (view, header) = self.reader.view(read, caller, &needs).await?;
        Ok((header, self.plan(reshape, view, caller.deadline).await?.reshaping))
    }

    /// Commits a split or merge, planning again if the plan is stale.
    pub(crate) async fn reshape(
        &self,
        reshape: Reshape,
        context: Option<v1::WriteContext>,
        caller: Caller,
    ) -> Result<(Header, Reshaping), Status> {
        let sender = Sender::new(context, &reshape, caller)?;
        let needs = [of_network(Right::Admin, &reshape)];
        let mut plans = 1;
        loop {
            let (view, header) = self.writer.basis(&sender, &needs).await?;
            if let Some(repeat) = repeat(&view, header, &reshape, &sender)? {
                return Ok(repeat);
            }
            let planned = match self.plan(reshape.clone(), view, sender.caller.deadline).await {
                Ok(planned) => planned,
                // An earlier attempt that was still in flight may have been applied meanwhile.
                Err(refused) => {
                    let (view, header) = self.writer.basis(&sender, &needs).await?;
                    return repeat(&view, header, &reshape, &sender)?.ok_or(refused);
                }
            };
            let PlannedReshape { command, reshaping } = planned;
            let committed = self.writer.propose(command, &sender).await?;
            let header = header::of_write(self.writer.coordinator().store(), &committed);
            match committed.outcome.result {
                Ok(Reply::ApplyNetwork { .. }) => return Ok((header, reshaping)),
                Ok(reply) => return Err(wrong_reply(&reply)),
                Err(stale) if stale.reason == StalePlan && plans < PLANS_MAX => plans += 1,
                Err(rejection) => return Err(ErrorDetails::from(rejection).into()),
            }
        }
    }

    async fn plan(
        &self,
        reshape: Reshape,
        view: Arc<View>,
        deadline: Instant,
    ) -> Result<PlannedReshape, Status> {
        let name = network(&reshape);
        refuse_set(&view.state, &name)?;
        let planner = planner_for_stored(self.reader.coordinator().planner(), &view.state, &name);
        let strategies = planner.strategies();
        let plan = move || plan_reshape(&view.state, &strategies, &reshape);
        let planned = planner.ask(deadline, plan).await.map_err(status::plan)?;
        Ok(planned.map_err(ErrorDetails::from)?)
    }
}

/// Returns the original result if the request is a retry.
fn repeat(
    view: &View,
    header: Header,
    reshape: &Reshape,
    sender: &Sender,
) -> Result<Option<(Header, Reshaping)>, Status> {
    let Some(kept) = sender.kept(&view.state) else { return Ok(None) };
    match &kept.result {
        Ok(Reply::ApplyNetwork { .. }) => {
            let name = network(reshape);
            let done = reshaped_at(&view.state, &name, kept.revision);
            Ok(Some((header, done.unwrap_or_else(|| Reshaping::of(&name, &[], 0, 0)))))
        }
        Ok(reply) => Err(wrong_reply(reply)),
        Err(rejection) => Err(ErrorDetails::from(rejection.clone()).into()),
    }
}

/// Returns the need for `right` on the network being reshaped.
fn of_network(right: Right, reshape: &Reshape) -> Need {
    Need::new(right, KeyRange::Single(Key::network(&network(reshape))))
}

fn network(reshape: &Reshape) -> Name {
    match reshape {
        Reshape::Split { id, .. } => id.network.clone(),
        // `merge` refuses an empty list.
        Reshape::Merge { ids } => ids[0].network.clone(),
    }
}

/// Parses the arguments of a split request.
pub(crate) fn split(partition: &str, into: u32) -> Result<Reshape, ConvertError> {
    Ok(Reshape::Split { id: partition_id(partition, "partition")?, into })
}

/// Parses the arguments of a merge request.
pub(crate) fn merge(partitions: &[String]) -> Result<Reshape, ConvertError> {
    if partitions.is_empty() {
        return Err(ConvertError::new("partitions", "at least two"));
    }
    let ids = partitions.iter().enumerate();
    let ids = ids.map(|(at, text)| partition_id(text, &format!("partitions[{at}]")));
    Ok(Reshape::Merge { ids: ids.collect::<Result<_, _>>()? })
}
