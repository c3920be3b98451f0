//! `OwnershipService`: cordons, pins, warm-up, holds and observed loads.

use quorate_core::{Command, PartitionId, Reply, internal::policy::PolicyCommand};
use quorate_proto::{
    ConvertError,
    convert::{
        self,
        write::{partition_id, required_session},
    },
    v1::{self, ownership_service_server::OwnershipService},
};
use tonic::{Request, Response, Status, async_trait};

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
        let command = if request.uncordon {
            PolicyCommand::Uncordon(name)
        } else {
            PolicyCommand::Cordon(name)
        };
        self.commit(command, request.context, caller).await
    }

    async fn drain_serving(&self, request: Request<v1::DrainServingRequest>) -> Changed {
        let (request, caller) = self.writer.open(request);
        let command = PolicyCommand::DrainServing(convert::name(&request.name, "name")?);
        self.commit(command, request.context, caller).await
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
        let command = Command::Policy(command);
        let sender = Sender::new(context, &command, caller)?;
        let (header, reply) = self.writer.commit(command, &sender).await?;
        let Reply::Changed { changed } = reply else { return Err(wrong_reply(&reply)) };
        let mut response = v1::OwnershipResponse::default();
        (response.header, response.changed) = (Some(header.into()), changed);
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
