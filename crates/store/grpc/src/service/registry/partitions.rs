//! `PartitionService`: shard sets, the partitions of networks, and their placement.

use quorate_control::{controller::balancer::MovePlan, planner::PLANS_MAX};
use quorate_core::{
    Command, Key, KeyRange, Kind, Need, Reply, Right,
    internal::{Visible, link::LinkCommand},
    store::rejection::Reason::StalePlan,
};
use quorate_proto::{
    ConvertError, ErrorDetails,
    convert::{
        self,
        write::{partition_id, required_epoch},
    },
    sort_by_id,
    v1::{self, partition_service_server::PartitionService},
};
use quorate_replica::header;
use tonic::{Request, Response, Status, async_trait};

use super::{
    heartbeat::Heartbeats,
    placement::PlacementQuery,
    split_merge::{merge, split},
};
use crate::service::{
    call::{
        read::Reader,
        write::{Sender, Writer, wrong_reply},
    },
    streams::lists,
};

/// Implements `PartitionService`.
pub(crate) struct Partitions {
    pub(crate) reader: Reader,
    pub(crate) writer: Writer,
    pub(crate) heartbeats: Heartbeats,
}

#[async_trait]
impl PartitionService for Partitions {
    async fn heartbeat(
        &self,
        request: Request<v1::HeartbeatRequest>,
    ) -> Result<Response<v1::HeartbeatResponse>, Status> {
        self.heartbeats.serve(request).await.map(Response::new)
    }

    async fn create_shard_set(
        &self,
        request: Request<v1::CreateShardSetRequest>,
    ) -> Result<Response<v1::ChangeShardSetResponse>, Status> {
        self.create_set(request).await.map(Response::new)
    }

    async fn get_shard_set(
        &self,
        request: Request<v1::GetShardSetRequest>,
    ) -> Result<Response<v1::GetShardSetResponse>, Status> {
        self.get_set(request).await.map(Response::new)
    }

    async fn list_shard_sets(
        &self,
        request: Request<v1::ListShardSetsRequest>,
    ) -> Result<Response<v1::ListShardSetsResponse>, Status> {
        lists::whole(&self.reader, request.get_ref().read, request).await
    }

    async fn update_shard_set(
        &self,
        request: Request<v1::UpdateShardSetRequest>,
    ) -> Result<Response<v1::ChangeShardSetResponse>, Status> {
        self.update_set(request).await.map(Response::new)
    }

    async fn resize_shard_set(
        &self,
        request: Request<v1::ResizeShardSetRequest>,
    ) -> Result<Response<v1::ChangeShardSetResponse>, Status> {
        self.resize_set(request).await.map(Response::new)
    }

    async fn delete_shard_set(
        &self,
        request: Request<v1::DeleteShardSetRequest>,
    ) -> Result<Response<v1::ChangeShardSetResponse>, Status> {
        self.delete_set(request).await.map(Response::new)
    }

    async fn add_shards(
        &self,
        request: Request<v1::AddShardsRequest>,
    ) -> Result<Response<v1::ChangeShardsResponse>, Status> {
        self.add_names(request).await.map(Response::new)
    }

    async fn remove_shards(
        &self,
        request: Request<v1::RemoveShardsRequest>,
    ) -> Result<Response<v1::ChangeShardsResponse>, Status> {
        self.remove_names(request).await.map(Response::new)
    }

    async fn sync_shards(
        &self,
        request: Request<v1::SyncShardsRequest>,
    ) -> Result<Response<v1::ChangeShardsResponse>, Status> {
        self.sync_names(request).await.map(Response::new)
    }

    async fn connect_shards(
        &self,
        request: Request<v1::ConnectShardsRequest>,
    ) -> Result<Response<v1::ConnectShardsResponse>, Status> {
        self.change_edge(request, LinkCommand::Connect).await.map(Response::new)
    }

    async fn disconnect_shards(
        &self,
        request: Request<v1::ConnectShardsRequest>,
    ) -> Result<Response<v1::ConnectShardsResponse>, Status> {
        self.change_edge(request, LinkCommand::Disconnect).await.map(Response::new)
    }

    async fn list_routes(
        &self,
        request: Request<v1::ListRoutesRequest>,
    ) -> Result<Response<v1::ListRoutesResponse>, Status> {
        lists::views::routes(&self.reader, request).await
    }

    async fn list(
        &self,
        request: Request<v1::ListPartitionsRequest>,
    ) -> Result<Response<v1::ListPartitionsResponse>, Status> {
        let mut response = lists::whole(&self.reader, request.get_ref().read, request).await?;
        sort_by_id(&mut response.get_mut().partitions, Key::as_partition);
        Ok(response)
    }

    async fn r#move(
        &self,
        request: Request<v1::MovePartitionsRequest>,
    ) -> Result<Response<v1::MovePartitionsResponse>, Status> {
        let (request, caller) = self.writer.open(request);
        let target = match request.target.as_str() {
            "" => None,
            text => Some(convert::name(text, "target")?),
        };
        let moves = request.partitions.iter().enumerate().map(|(at, text)| {
            let id = partition_id(text, &format!("partitions[{at}]"))?;
            Ok((id, target.clone()))
        });
        let moves = moves.collect::<Result<Vec<_>, ConvertError>>()?;
        let sender = Sender::new(request.context, &moves, caller)?;
        match self
            .writer
            .commit(Command::MovePartitions { moves, basis: Default::default() }, &sender)
            .await?
        {
            (header, Reply::Changed { changed }) => {
                let header = Some(header.into());
                Ok(Response::new(v1::MovePartitionsResponse { header, changed }))
            }
            (_, reply) => Err(wrong_reply(&reply)),
        }
    }

    async fn release(
        &self,
        request: Request<v1::ReleasePartitionRequest>,
    ) -> Result<Response<v1::ReleasePartitionResponse>, Status> {
        let (request, caller) = self.writer.open(request);
        let id = partition_id(&request.partition, "partition")?;
        let epoch = required_epoch(request.epoch, "epoch")?;
        let sender = Sender::new(request.context, &(&id, epoch), caller)?;
        let command = Command::ReleasePartition { id, epoch };
        let (header, _) = self.writer.commit(command, &sender).await?;
        Ok(Response::new(v1::ReleasePartitionResponse { header: Some(header.into()) }))
    }

    async fn explain(
        &self,
        request: Request<v1::ExplainPartitionRequest>,
    ) -> Result<Response<v1::ExplainPartitionResponse>, Status> {
        let (request, caller) = self.reader.open(request);
        let id = partition_id(&request.partition, "partition")?;
        let only = match request.worker.as_str() {
            "" => None,
            text => Some(convert::name(text, "worker")?),
        };
        let subjects = only.iter().map(Key::worker).chain([Key::partition(&id)]).collect();
        let (question, header) =
            PlacementQuery::preview(&self.reader, request.read, &caller, subjects).await?;
        let explained = question.explain(id, only).await?;
        Ok(Response::new(v1::ExplainPartitionResponse {
            header: Some(header.into()),
            worker: explained.worker.map(String::from).unwrap_or_default(),
            leaving: explained.leaving.map(String::from).unwrap_or_default(),
            reason: explained.reason.map(Into::into),
            traffic: explained.traffic,
            load_ppm: explained.load_ppm,
            fair_ppm: explained.fair_ppm,
            others: explained.others.iter().map(Into::into).collect(),
        }))
    }

    async fn plan_balance(
        &self,
        request: Request<v1::PlanBalanceRequest>,
    ) -> Result<Response<v1::PlanBalanceResponse>, Status> {
        let (request, caller) = self.reader.open(request);
        let (question, header) =
            PlacementQuery::preview(&self.reader, request.read, &caller, Vec::new()).await?;
        let plan = Some((&question.balance().await?).into());
        Ok(Response::new(v1::PlanBalanceResponse { header: Some(header.into()), plan }))
    }

    async fn balance(
        &self,
        request: Request<v1::BalanceRequest>,
    ) -> Result<Response<v1::BalanceResponse>, Status> {
        let (request, caller) = self.writer.open(request);
        let sender = Sender::new(request.context, &"balance", caller)?;
        let mut plans = 1;
        let (header, plan, changed) = loop {
            let (view, header) = self.writer.basis(&sender, &balance_needs()).await?;
            let kept = sender.kept(&view.state).cloned();
            let deadline = sender.caller.deadline;
            let visible = Visible::default();
            let plan =
                PlacementQuery { reader: &self.reader, view, deadline, visible }.balance().await?;
            let MovePlan { moves, basis, .. } = MovePlan::of(&plan);
            let moves: Vec<_> = moves.into_iter().map(|(id, to, _)| (id, Some(to))).collect();
            let (header, result) = match kept {
                Some(outcome) => (header, outcome.result),
                None if moves.is_empty() => break (header, plan, 0),
                None => {
                    let moved = Command::MovePartitions { moves, basis };
                    let committed = self.writer.propose(moved, &sender).await?;
                    let header = header::of_write(self.writer.coordinator().store(), &committed);
                    (header, committed.outcome.result)
                }
            };
            match result {
                Ok(Reply::Changed { changed }) => break (header, plan, changed),
                Ok(reply) => return Err(wrong_reply(&reply)),
                Err(stale) if stale.reason == StalePlan && plans < PLANS_MAX => plans += 1,
                Err(rejection) => return Err(ErrorDetails::from(rejection).into()),
            }
        };
        let (header, plan) = (Some(header.into()), Some((&plan).into()));
        Ok(Response::new(v1::BalanceResponse { header, plan, changed }))
    }

    async fn split(
        &self,
        request: Request<v1::SplitPartitionRequest>,
    ) -> Result<Response<v1::SplitPartitionResponse>, Status> {
        let (request, caller) = self.writer.open(request);
        let reshape = split(&request.partition, request.into)?;
        let (header, reshaping) = self.reshape(reshape, request.context, caller).await?;
        let (header, reshaping) = (Some(header.into()), Some((&reshaping).into()));
        Ok(Response::new(v1::SplitPartitionResponse { header, reshaping }))
    }

    async fn plan_split(
        &self,
        request: Request<v1::PlanSplitRequest>,
    ) -> Result<Response<v1::PlanSplitResponse>, Status> {
        let (request, caller) = self.reader.open(request);
        let reshape = split(&request.partition, request.into)?;
        let (header, reshaping) = self.plan_reshape(reshape, request.read, &caller).await?;
        let (header, reshaping) = (Some(header.into()), Some((&reshaping).into()));
        Ok(Response::new(v1::PlanSplitResponse { header, reshaping }))
    }

    async fn merge(
        &self,
        request: Request<v1::MergePartitionsRequest>,
    ) -> Result<Response<v1::MergePartitionsResponse>, Status> {
        let (request, caller) = self.writer.open(request);
        let reshape = merge(&request.partitions)?;
        let (header, reshaping) = self.reshape(reshape, request.context, caller).await?;
        let (header, reshaping) = (Some(header.into()), Some((&reshaping).into()));
        Ok(Response::new(v1::MergePartitionsResponse { header, reshaping }))
    }

    async fn plan_merge(
        &self,
        request: Request<v1::PlanMergeRequest>,
    ) -> Result<Response<v1::PlanMergeResponse>, Status> {
        let (request, caller) = self.reader.open(request);
        let reshape = merge(&request.partitions)?;
        let (header, reshaping) = self.plan_reshape(reshape, request.read, &caller).await?;
        let (header, reshaping) = (Some(header.into()), Some((&reshaping).into()));
        Ok(Response::new(v1::PlanMergeResponse { header, reshaping }))
    }
}

/// Returns the permissions needed to change the whole placement.
fn balance_needs() -> [Need; 2] {
    let networks = Need::new(Right::Admin, KeyRange::all(Kind::Partition));
    [networks, Need::read(KeyRange::all(Kind::Worker))]
}

/// Returns the key range of a network's records of one kind. An empty name matches all networks.
pub(crate) fn range(kind: Kind, network: &str) -> Result<KeyRange, ConvertError> {
    if network.is_empty() {
        return Ok(KeyRange::all(kind));
    }
    let network = convert::name(network, "network")?;
    Ok(KeyRange::in_network(kind, &network))
}
