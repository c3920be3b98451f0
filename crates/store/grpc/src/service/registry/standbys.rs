//! `ReplicaService`: resizes of shard sets, and previews of losses.

use std::collections::BTreeSet;

use quorate_core::{Command, Key, internal::policy::PolicyCommand};
use quorate_proto::{
    convert,
    v1::{self, replica_service_server::ReplicaService},
};
use tonic::{Request, Response, Status, async_trait};

use super::placement::PlacementQuery;
use crate::service::call::{
    read::Reader,
    write::{Sender, Writer},
};

/// Implements `ReplicaService`.
pub(crate) struct Replicas {
    pub(crate) reader: Reader,
    pub(crate) writer: Writer,
}

#[async_trait]
impl ReplicaService for Replicas {
    async fn resize(
        &self,
        request: Request<v1::ResizeRequest>,
    ) -> Result<Response<v1::ResizeResponse>, Status> {
        let (request, caller) = self.writer.open(request);
        let command = Command::Policy(PolicyCommand::Resize(
            convert::name(&request.name, "name")?,
            request.count,
        ));
        let sender = Sender::new(request.context, &command, caller)?;
        Ok(Response::new(v1::ResizeResponse {
            header: Some(self.writer.commit(command, &sender).await?.0.into()),
        }))
    }

    async fn preview_loss(
        &self,
        request: Request<v1::PreviewLossRequest>,
    ) -> Result<Response<v1::PreviewLossResponse>, Status> {
        let (request, caller) = self.reader.open(request);
        let workers = request
            .workers
            .iter()
            .map(|it| convert::name(it, "workers"))
            .collect::<Result<BTreeSet<_>, _>>()?;
        let subjects = workers.iter().map(Key::worker).collect();
        let (question, header) =
            PlacementQuery::preview(&self.reader, request.read, &caller, subjects).await?;
        let (plan, risks) = question.workers_lost(workers, "workers").await?;
        let mut response = v1::PreviewLossResponse::default();
        (response.header, response.plan) = (Some(header.into()), Some((&plan).into()));
        for (id, reason) in risks {
            let mut risk = v1::Risk::default();
            (risk.partition, risk.reason) = (id.to_string(), reason);
            response.risks.push(risk);
        }
        Ok(Response::new(response))
    }
}
