//! `OwnershipService`: cordons, pins, warm-up, holds and observed loads.

use quorate_core::{
    Command, PartitionId, Reply,
    internal::{
        policy::PolicyCommand,
        room::{safe_cordon, without_room},
    },
};
use quorate_proto::{
    ConvertError, ErrorDetails,
    convert::{
        self,
        write::{partition_id, required_session},
    },
    v1::{self, ownership_service_server::OwnershipService},
};
use tonic::{Request, Response, Status, async_trait};

use super::workers::before_drain;
use crate::service::{
    call::{
        caller::Caller,
        read::Reader,
        write::{Sender, Writer, wrong_reply},
    },
    streams::lists,
};

/// Implements `OwnershipService`.
pub(crate) struct Policies {
    pub(crate) reader: Reader,
    pub(crate) writer: Writer,
}

type Changed = Result<Response<v1::OwnershipResponse>, Status>;

#[async_trait]
impl OwnershipService for Policies {
    async fn cordon(&self, request: Request<v1::CordonRequest>) -> Changed {
        let (request, caller) = self.writer.open(request);
        let name = convert::name(&request.name, "name")?;
        if request.uncordon {
            return self.commit(PolicyCommand::Uncordon(name), request.context, caller).await;
        }

        let mut command = PolicyCommand::Cordon(name.clone());
        // A retry must match its first attempt, also if the feature level has risen in between.
        let sender = Sender::new(request.context, &Command::Policy(command.clone()), caller)?;
        let view = before_drain(&self.writer, &sender, &name).await?;
        if !request.force {
            command = safe_cordon(&view.state, &name).map_err(ErrorDetails::from)?;
        }
        let count = without_room(&view.state, &name);
        drop(view);
        self.send(command, &sender, Some(count)).await
    }

    async fn drain_serving(&self, request: Request<v1::DrainServingRequest>) -> Changed {
        let (request, caller) = self.writer.open(request);
        let name = convert::name(&request.name, "name")?;
        let command = PolicyCommand::DrainServing(name.clone());
        let sender = Sender::new(request.context, &Command::Policy(command.clone()), caller)?;
        let count = without_room(&before_drain(&self.writer, &sender, &name).await?.state, &name);
        self.send(command, &sender, Some(count)).await
    }

    async fn pin(&self, request: Request<v1::PinRequest>) -> Changed {
        let (request, caller) = self.writer.open(request);
        let ids = partitions(&request.partitions)?;
        let command = match (request.unpin, request.worker.as_str()) {
            (true, "") => PolicyCommand::Unpin(ids),
            (true, _) => return Err(ConvertError::new("worker", "must be empty with unpin").into()),
            (false, "") => PolicyCommand::Pin(ids, None),
            (false, worker) => PolicyCommand::Pin(ids, Some(convert::name(worker, "worker")?)),
        };
        self.commit(command, request.context, caller).await
    }

    async fn resume(&self, request: Request<v1::ResumeRequest>) -> Changed {
        let (request, caller) = self.writer.open(request);
        let command = PolicyCommand::Resume(partitions(&request.partitions)?);
        self.commit(command, request.context, caller).await
    }

    async fn ready(&self, request: Request<v1::ReadyRequest>) -> Changed {
        let (request, caller) = self.writer.open(request);
        let id = partition_id(&request.partition, "partition")?;
        let command = PolicyCommand::Ready(id, required_session(request.session, "session")?);
        self.commit(command, request.context, caller).await
    }

    async fn holds(
        &self,
        request: Request<v1::ListHoldsRequest>,
    ) -> Result<Response<v1::ListHoldsResponse>, Status> {
        lists::whole(&self.reader, request.get_ref().read, request).await
    }

    async fn cordons(
        &self,
        request: Request<v1::ListCordonsRequest>,
    ) -> Result<Response<v1::ListCordonsResponse>, Status> {
        lists::whole(&self.reader, request.get_ref().read, request).await
    }

    async fn loads(
        &self,
        request: Request<v1::ListLoadsRequest>,
    ) -> Result<Response<v1::ListLoadsResponse>, Status> {
        lists::whole(&self.reader, request.get_ref().read, request).await
    }
}

impl Policies {
    async fn commit(
        &self,
        command: PolicyCommand,
        context: Option<v1::WriteContext>,
        caller: Caller,
    ) -> Changed {
        let sender = Sender::new(context, &Command::Policy(command.clone()), caller)?;
        self.send(command, &sender, None).await
    }

    async fn send(
        &self,
        command: PolicyCommand,
        sender: &Sender,
        without_room: Option<u32>,
    ) -> Changed {
        let (header, reply) = self.writer.commit(Command::Policy(command), sender).await?;
        let Reply::Changed { changed } = reply else { return Err(wrong_reply(&reply)) };
        let mut response = v1::OwnershipResponse::default();
        (response.header, response.changed) = (Some(header.into()), changed);
        response.without_room = without_room;
        Ok(Response::new(response))
    }
}

fn partitions(texts: &[String]) -> Result<Vec<PartitionId>, ConvertError> {
    if texts.is_empty() {
        return Err(ConvertError::new("partitions", "must not be empty"));
    }
    texts
        .iter()
        .enumerate()
        .map(|(at, text)| partition_id(text, &format!("partitions[{at}]")))
        .collect()
}
