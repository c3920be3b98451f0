//! `OwnershipService`: cordons, pins, warm-up, holds and observed loads.

use std::slice;

use quorate_core::{
    Command, Key, KeyRange, Name, Need, PartitionId, Reason, Rejection, Reply, Right, State,
    internal::{
        policy::PolicyCommand,
        room::{safe_cordon, without_room},
    },
};
use quorate_proto::{
    ConvertError, ErrorDetails,
    convert::{
        self, Header,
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
        let count = without_room(&view.state, slice::from_ref(&name));
        drop(view);
        self.send(command, &sender, Some(count)).await
    }

    async fn drain_serving(&self, request: Request<v1::DrainServingRequest>) -> Changed {
        let (request, caller) = self.writer.open(request);
        let name = convert::name(&request.name, "name")?;
        let command = PolicyCommand::DrainServing(name.clone());
        let sender = Sender::new(request.context, &Command::Policy(command.clone()), caller)?;
        let view = before_drain(&self.writer, &sender, &name).await?;
        let count = without_room(&view.state, slice::from_ref(&name));
        drop(view);
        self.send(command, &sender, Some(count)).await
    }

    async fn pin(&self, request: Request<v1::PinRequest>) -> Changed {
        let (request, caller) = self.writer.open(request);
        if request.alone {
            return self.pin_alone(request, caller).await;
        }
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
    async fn pin_alone(&self, request: v1::PinRequest, caller: Caller) -> Changed {
        if request.unpin {
            return Err(ConvertError::new("alone", "must be false with unpin").into());
        }
        let Ok([id]) = <[PartitionId; 1]>::try_from(partitions(&request.partitions)?) else {
            return Err(ConvertError::new("partitions", "must be exactly one with alone").into());
        };
        let named = convert::optional_name(&request.worker, "worker")?;
        let sender = Sender::new(request.context, &("pin alone", &id, &named), caller)?;

        let worker = match named {
            Some(worker) => worker,
            None => {
                let need = Need::new(Right::Admin, KeyRange::Single(Key::partition(&id)));
                let (view, header) = self.writer.basis(&sender, &[need]).await?;
                // A retry gets the outcome of its first attempt, also if the partition has lost its owner since.
                if let Some(kept) = sender.kept(&view.state) {
                    return response(
                        header,
                        &kept.result.clone().map_err(ErrorDetails::from)?,
                        None,
                    );
                }
                owner_of(&view.state, &id).map_err(ErrorDetails::from)?
            }
        };
        self.send(PolicyCommand::PinAlone(id, worker), &sender, None).await
    }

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
        response(header, &reply, without_room)
    }
}

fn response(header: Header, reply: &Reply, without_room: Option<u32>) -> Changed {
    let Reply::Changed { changed } = *reply else { return Err(wrong_reply(reply)) };
    Ok(Response::new(v1::OwnershipResponse { header: Some(header.into()), changed, without_room }))
}

fn owner_of(state: &State, id: &PartitionId) -> Result<Name, Rejection> {
    let Some(partition) = state.partition(id) else {
        return Err(Rejection::new(Reason::NotFound, format!("there is no partition {id}")));
    };
    partition.owner.as_ref().map(|owner| owner.worker.clone()).ok_or_else(|| {
        let message = format!("partition {id} has no owner, so name the worker to pin it to");
        Rejection { field: "worker".into(), ..Rejection::new(Reason::PreconditionFailed, message) }
    })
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
