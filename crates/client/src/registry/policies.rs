//! An operator's control over the ownership policies: cordons, pins and holds.

use std::time::Duration;

use futures::future::BoxFuture;
use quorate_core::{Name, PartitionId, SessionId, internal::room::WITH_ROOM};
use quorate_proto::{
    ConvertError,
    convert::{self, write::partition_id},
    v1,
};

use crate::{
    call::{Call, Carried, Operation, Read, Response, Write, rpc},
    client::Client,
    cluster::{GetStatus, level},
    error::Error,
};

impl Client {
    /// Drains a worker now, and whenever it registers, until [`Client::uncordon_worker`]. It need not exist. It keeps serving
    /// each partition until another worker has room for it. Returns the number of partitions that are to move.
    pub fn cordon_worker(&self, name: &Name) -> Call<CordonWorker> {
        Call::new(self, CordonWorker { name: name.clone(), uncordon: false, force: false })
    }

    /// Ends a cordon and its drain. Fails with `NotFound` if there is none.
    pub fn uncordon_worker(&self, name: &Name) -> Call<CordonWorker> {
        Call::new(self, CordonWorker { name: name.clone(), uncordon: true, force: false })
    }

    /// Lists the cordoned names.
    pub fn list_cordons(&self) -> Call<ListCordons> {
        Call::new(self, ListCordons)
    }

    /// Moves partitions to `worker` and keeps the balancer from moving them away. With `None`, each is pinned to its owner.
    /// They still fail over, and return afterwards. Returns the number of pins that changed.
    pub fn pin_partitions(
        &self,
        partitions: &[PartitionId],
        worker: Option<&Name>,
    ) -> Call<PinPartitions> {
        Call::new(
            self,
            PinPartitions {
                partitions: texts(partitions),
                worker: worker.cloned(),
                unpin: false,
                alone: false,
            },
        )
    }

    /// Ends pins. Returns how many there were.
    pub fn unpin_partitions(&self, partitions: &[PartitionId]) -> Call<PinPartitions> {
        Call::new(
            self,
            PinPartitions {
                partitions: texts(partitions),
                worker: None,
                unpin: true,
                alone: false,
            },
        )
    }

    /// Ends the restart grace, probation or warm-up of partitions, and forgets their crashes and former owners. Returns the
    /// number of partitions that changed.
    pub fn resume_partitions(&self, partitions: &[PartitionId]) -> Call<ResumePartitions> {
        Call::new(self, ResumePartitions { partitions: texts(partitions) })
    }

    /// Lists what the policies do to the partitions of one network, or of all.
    pub fn list_holds(&self, network: Option<&Name>) -> Call<ListHolds> {
        Call::new(self, ListHolds { network: network.cloned(), partition: None })
    }

    /// Lists what the policies do to one partition.
    pub fn holds_of(&self, partition: &PartitionId) -> Call<ListHolds> {
        Call::new(self, ListHolds { network: None, partition: Some(partition.clone()) })
    }
}

fn texts(partitions: &[PartitionId]) -> Vec<String> {
    partitions.iter().map(ToString::to_string).collect()
}

fn text(value: Option<&impl ToString>) -> String {
    value.map(ToString::to_string).unwrap_or_default()
}

/// One policy's effect on one partition.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Hold {
    /// The partition.
    pub partition: PartitionId,
    /// `affinity`, `restart_grace`, `warm_up`, `crash_loop`, `mass_loss`, `pin`, `link`, `group`, `standby`, `resize`, `room`,
    /// `release_deadline`, `pool`, `worker`, `revoked` or `needs`. More may be added.
    pub policy: String,
    /// The worker that the partition waits for or belongs to.
    pub worker: Option<Name>,
    /// The time until it ends at the latest. `None` if it has no deadline.
    pub left: Option<Duration>,
    /// What happens, for people.
    pub text: String,
}

/// Sets or ends a cordon.
#[derive(Debug, Clone)]
pub struct CordonWorker {
    name: Name,
    uncordon: bool,
    force: bool,
}

impl Call<CordonWorker> {
    /// Also releases the partitions that fit on no other worker. They stay without an owner.
    pub fn force(mut self) -> Self {
        self.operation.force = true;
        self
    }
}

impl Write for CordonWorker {}

impl Operation for CordonWorker {
    type Output = u32;
    rpc!(Write, ownership_service_client::OwnershipServiceClient.cordon(CordonRequest) -> OwnershipResponse);

    fn request(&self, carried: Carried) -> Self::Request {
        let mut request = v1::CordonRequest::default();
        (request.name, request.uncordon) = (self.name.to_string(), self.uncordon);
        request.force = self.force;
        request.context = carried.context;
        request
    }

    fn read(&self, answer: Self::Answer) -> Result<u32, ConvertError> {
        Ok(answer.changed)
    }
}

/// A drain that has begun.
#[doc(hidden)]
#[derive(Debug, Clone, Copy)]
pub struct Drain {
    /// The number of partitions that are to move.
    pub moving: u32,
    /// How many of them fit on no other worker. Coordinators of 0.6.0 do not say.
    pub without_room: Option<u32>,
}

/// Like [`Client::cordon_worker`], and also returns how many partitions have no room.
#[doc(hidden)]
pub fn cordon_serving(client: &Client, name: &Name) -> Call<CordonServing> {
    let cordon = CordonWorker { name: name.clone(), uncordon: false, force: false };
    Call::new(client, CordonServing(cordon))
}

/// Returns whether the cluster's cordons wait for room. Otherwise a coordinator of 0.6.0 would force them.
///
/// # Errors
/// Fails if no coordinator responds.
#[doc(hidden)]
pub async fn cordons_wait_for_room(client: &Client) -> Result<bool, Error> {
    Ok(Call::new(client, GetStatus).await?.value.level >= WITH_ROOM)
}

/// See [`cordon_serving`].
#[doc(hidden)]
#[derive(Debug, Clone)]
pub struct CordonServing(CordonWorker);

impl Write for CordonServing {}

impl Operation for CordonServing {
    type Output = Drain;
    rpc!(Write, ownership_service_client::OwnershipServiceClient.cordon(CordonRequest) -> OwnershipResponse);

    fn request(&self, carried: Carried) -> Self::Request {
        self.0.request(carried)
    }

    fn read(&self, answer: Self::Answer) -> Result<Drain, ConvertError> {
        Ok(Drain { moving: answer.changed, without_room: answer.without_room })
    }
}

/// Like [`Client::drain_worker`], and also returns how many partitions have no room. It waits for room with coordinators of
/// 0.6.0 too.
#[doc(hidden)]
pub fn drain_serving(client: &Client, name: &Name) -> Call<DrainServing> {
    Call::new(client, DrainServing(name.clone()))
}

/// See [`drain_serving`].
#[doc(hidden)]
#[derive(Debug, Clone)]
pub struct DrainServing(Name);

impl Write for DrainServing {}

impl Operation for DrainServing {
    type Output = Drain;
    rpc!(Write, ownership_service_client::OwnershipServiceClient.drain_serving(DrainServingRequest) -> OwnershipResponse);

    fn request(&self, carried: Carried) -> Self::Request {
        v1::DrainServingRequest { name: self.0.to_string(), context: carried.context }
    }

    fn read(&self, answer: Self::Answer) -> Result<Drain, ConvertError> {
        Ok(Drain { moving: answer.changed, without_room: answer.without_room })
    }
}

/// Sets or ends pins.
#[derive(Debug, Clone)]
pub struct PinPartitions {
    partitions: Vec<String>,
    worker: Option<Name>,
    unpin: bool,
    alone: bool,
}

impl Call<PinPartitions> {
    /// Gives one partition the worker for itself. The worker's other partitions move away, and it gets no others until the pin ends.
    pub fn alone(mut self) -> Self {
        self.operation.alone = true;
        self
    }
}

impl Write for PinPartitions {}

impl Operation for PinPartitions {
    type Output = u32;
    rpc!(Write, ownership_service_client::OwnershipServiceClient.pin(PinRequest) -> OwnershipResponse);

    fn request(&self, carried: Carried) -> Self::Request {
        let mut request = v1::PinRequest::default();
        (request.partitions, request.worker) =
            (self.partitions.clone(), text(self.worker.as_ref()));
        (request.unpin, request.context) = (self.unpin, carried.context);
        request.alone = self.alone;
        request
    }

    fn run_call(call: Call<Self>) -> BoxFuture<'static, Result<Response<u32>, Error>> {
        level::run_with(call.operation.alone.then_some("a worker for one partition alone"), call)
    }

    fn read(&self, answer: Self::Answer) -> Result<u32, ConvertError> {
        Ok(answer.changed)
    }
}

/// Ends holds.
#[derive(Debug, Clone)]
pub struct ResumePartitions {
    partitions: Vec<String>,
}

impl Write for ResumePartitions {}

impl Operation for ResumePartitions {
    type Output = u32;
    rpc!(Write, ownership_service_client::OwnershipServiceClient.resume(ResumeRequest) -> OwnershipResponse);

    fn request(&self, carried: Carried) -> Self::Request {
        let mut request = v1::ResumeRequest::default();
        (request.partitions, request.context) = (self.partitions.clone(), carried.context);
        request
    }

    fn read(&self, answer: Self::Answer) -> Result<u32, ConvertError> {
        Ok(answer.changed)
    }
}

/// Reports that a worker has warmed up. Idempotent.
#[derive(Debug, Clone)]
pub(crate) struct ReportReady {
    pub(crate) partition: PartitionId,
    pub(crate) session: SessionId,
}

impl Operation for ReportReady {
    type Output = ();
    rpc!(Repeatable, ownership_service_client::OwnershipServiceClient.ready(ReadyRequest) -> OwnershipResponse);

    fn request(&self, _carried: Carried) -> Self::Request {
        let mut request = v1::ReadyRequest::default();
        (request.partition, request.session) =
            (self.partition.to_string(), Some(self.session.into()));
        request
    }

    fn read(&self, _answer: Self::Answer) -> Result<(), ConvertError> {
        Ok(())
    }
}

/// Lists holds.
#[derive(Debug, Clone)]
pub struct ListHolds {
    network: Option<Name>,
    partition: Option<PartitionId>,
}

impl Read for ListHolds {}

impl Operation for ListHolds {
    type Output = Vec<Hold>;
    rpc!(Read, in pages, ownership_service_client::OwnershipServiceClient.holds(ListHoldsRequest) -> ListHoldsResponse);

    fn request(&self, carried: Carried) -> Self::Request {
        let mut request = v1::ListHoldsRequest::default();
        (request.network, request.partition) =
            (text(self.network.as_ref()), text(self.partition.as_ref()));
        request.read = Some(carried.read.into());
        request
    }

    fn read(&self, answer: Self::Answer) -> Result<Vec<Hold>, ConvertError> {
        let hold = |hold: v1::Hold| {
            Ok(Hold {
                partition: partition_id(&hold.partition, "holds.partition")?,
                worker: (!hold.worker.is_empty())
                    .then(|| convert::name(&hold.worker, "holds.worker"))
                    .transpose()?,
                left: (hold.until_ms > 0).then(|| Duration::from_millis(hold.left_ms)),
                policy: hold.policy,
                text: hold.text,
            })
        };
        answer.holds.into_iter().map(hold).collect()
    }
}

/// Lists cordons.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct ListCordons;

impl Read for ListCordons {}

impl Operation for ListCordons {
    type Output = Vec<Name>;
    rpc!(Read, in pages, ownership_service_client::OwnershipServiceClient.cordons(ListCordonsRequest) -> ListCordonsResponse);

    fn request(&self, carried: Carried) -> Self::Request {
        v1::ListCordonsRequest { read: Some(carried.read.into()) }
    }

    fn read(&self, answer: Self::Answer) -> Result<Vec<Name>, ConvertError> {
        answer.workers.iter().map(|name| convert::name(name, "workers")).collect()
    }
}
