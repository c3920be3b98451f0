//! Worker operations: registering, reporting load, draining and leaving, and moving and releasing
//! partitions.

use std::{collections::BTreeMap, sync::Arc};

use futures::future::BoxFuture;
use quorate_core::{
    Epoch, Key, Kind, LoadId, Name, PartitionId, Record, RegisterWorker, SessionId, Throughput,
    Versioned, Worker,
    internal::{
        lease::Units,
        policy::{NETWORK_VALUE, network_label},
    },
};
use quorate_proto::{
    ConvertError,
    convert::{
        needs::{read_units, unit_names},
        record::keyed_record,
        throughput::report,
    },
    v1,
};

pub use super::drains::{DrainWorkers, DrainedWorkers};
use crate::{
    call::{Call, Carried, Operation, Read, Response, Write, rpc},
    client::Client,
    cluster::level,
    error::Error,
};

impl Client {
    /// Registers a worker under one of the caller's sessions, or updates its profile. Fails with
    /// reason `ALREADY_EXISTS` while another live session holds the name.
    ///
    /// ```no_run
    /// # async fn example(client: quorate_client::Client) -> Result<(), quorate_client::Error> {
    /// use quorate_client::{SessionOptions, WorkerProfile};
    /// use quorate_core::Name;
    ///
    /// let session = client.open_session(SessionOptions::default()).await?;
    /// let name = Name::new("w1").expect("a valid name");
    /// let profile = WorkerProfile { address: "10.0.0.7:7400".into(), ..Default::default() };
    /// client.register_worker(&name, &session, profile).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn register_worker(
        &self,
        name: &Name,
        session: impl Into<SessionId>,
        profile: WorkerProfile,
    ) -> Call<WorkerRegistration> {
        let WorkerProfile { address, capacity, labels } = profile;
        let (name, session) = (name.clone(), session.into());
        let worker = RegisterWorker { name, session, address, capacity, labels };
        Call::new(self, WorkerRegistration { worker: Arc::new(worker), units: Units::new() })
    }

    /// Reports the observed loads of what `session` owns, in parts per million of each one's
    /// capacity, or for a shard in millionths of any unit. Loads are written in batches, and only if they changed enough. Returns the number
    /// accepted, which excludes those that the session no longer owns.
    pub fn report_loads(
        &self,
        session: impl Into<SessionId>,
        loads: Vec<(LoadId, u64)>,
    ) -> Call<ReportLoads> {
        Call::new(self, ReportLoads { session: session.into(), loads: loads.into() })
    }

    /// Reports the process throughput of partitions that `session` owns. It is written only if it
    /// changed enough.
    pub fn report_throughput(
        &self,
        session: impl Into<SessionId>,
        seen: Vec<(PartitionId, Arc<Throughput>)>,
    ) -> Call<ReportThroughput> {
        Call::new(self, ReportThroughput { session: session.into(), seen: seen.into() })
    }

    /// Drains a worker: grants it no new partitions, and moves each of its own once another worker
    /// has room for it. Returns the number of partitions that are to move.
    pub fn drain_worker(&self, name: &Name) -> Call<DrainWorker> {
        Call::new(self, DrainWorker { name: name.clone(), undrain: false, force: false })
    }

    /// Ends a drain, so that the worker can be granted partitions again.
    pub fn undrain_worker(&self, name: &Name) -> Call<DrainWorker> {
        Call::new(self, DrainWorker { name: name.clone(), undrain: true, force: false })
    }

    /// Removes a worker. Its partitions become unowned immediately. Without `session`, only a
    /// worker that is down can be removed.
    pub fn leave_worker(&self, name: &Name, session: Option<SessionId>) -> Call<LeaveWorker> {
        Call::new(self, LeaveWorker { name: name.clone(), session })
    }

    /// Lists all workers, sorted by name.
    pub fn list_workers(&self) -> Call<ListWorkers> {
        Call::new(self, ListWorkers { without_loads: false })
    }

    /// Atomically asks the owners of `partitions` to release them to `target`, or to any other
    /// worker if it is `None`. Returns the number of partitions changed. Fails with reason
    /// `PRECONDITION_FAILED` if there is no room for them.
    pub fn move_partitions(
        &self,
        partitions: Vec<PartitionId>,
        target: Option<&Name>,
    ) -> Call<MovePartitions> {
        let target = target.cloned();
        Call::new(self, MovePartitions { partitions: partitions.into(), target })
    }

    /// Releases a partition that its owner has stopped. Fails with reason `STALE_EPOCH` if the
    /// ownership of `epoch` has ended: either the worker no longer owns the partition, or its
    /// processes changed and it is owned in a later epoch. In that case, read the epoch from the
    /// record and release it in turn.
    pub fn release_partition(
        &self,
        partition: &PartitionId,
        epoch: Epoch,
    ) -> Call<ReleasePartition> {
        Call::new(self, ReleasePartition { partition: partition.clone(), epoch })
    }
}

/// The details that a worker registers with.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct WorkerProfile {
    /// The address at which peers reach the worker, as `host:port`.
    pub address: String,
    /// The resources that the worker offers.
    pub capacity: quorate_core::Resources,
    /// Labels for placement constraints, such as `zone=a`.
    pub labels: BTreeMap<String, String>,
}

impl WorkerProfile {
    /// Restricts the worker to the partitions of these networks. Each takes one of its 64 labels.
    #[must_use]
    pub fn serving<'a>(mut self, networks: impl IntoIterator<Item = &'a Name>) -> Self {
        self.labels
            .extend(networks.into_iter().map(|it| (network_label(it), NETWORK_VALUE.to_owned())));
        self
    }
}

/// Registers a worker.
#[derive(Debug, Clone)]
pub struct WorkerRegistration {
    worker: Arc<RegisterWorker>,
    units: Units,
}

impl Call<WorkerRegistration> {
    /// Declares the worker's resources that consist of named units, such as its GPUs. The capacity of each is its number of units.
    pub fn units(mut self, units: Units) -> Self {
        self.operation.units = units;
        self
    }
}

impl Write for WorkerRegistration {}

impl Operation for WorkerRegistration {
    type Output = ();
    rpc!(
        Write,
        worker_service_client::WorkerServiceClient.register(RegisterWorkerRequest)
            -> RegisterWorkerResponse
    );

    fn request(&self, carried: Carried) -> v1::RegisterWorkerRequest {
        let RegisterWorker { name, session, address, capacity, labels } = self.worker.as_ref();
        v1::RegisterWorkerRequest {
            name: name.to_string(),
            session: Some((*session).into()),
            address: address.clone(),
            capacity: Some(capacity.into()),
            labels: labels.clone(),
            units: unit_names(&self.units),
            context: carried.context,
        }
    }

    fn run_call(call: Call<Self>) -> BoxFuture<'static, Result<Response<()>, Error>> {
        let has_units = !call.operation.units.is_empty();
        level::run_with(has_units.then_some("a worker with named units"), call)
    }

    fn read(&self, _answer: v1::RegisterWorkerResponse) -> Result<(), ConvertError> {
        Ok(())
    }
}

/// Reports loads. Idempotent.
#[derive(Debug, Clone)]
pub struct ReportLoads {
    session: SessionId,
    loads: Arc<[(LoadId, u64)]>,
}

impl Operation for ReportLoads {
    type Output = u32;
    rpc!(
        Repeatable,
        worker_service_client::WorkerServiceClient.report(ReportLoadsRequest)
            -> ReportLoadsResponse
    );

    fn request(&self, _carried: Carried) -> v1::ReportLoadsRequest {
        let load = |(of, load_ppm): &(LoadId, u64)| v1::ObservedLoad {
            of: of.to_string(),
            load_ppm: *load_ppm,
        };
        v1::ReportLoadsRequest {
            session: Some(self.session.into()),
            loads: self.loads.iter().map(load).collect(),
            throughput: Vec::new(),
        }
    }

    fn read(&self, answer: v1::ReportLoadsResponse) -> Result<u32, ConvertError> {
        Ok(answer.taken)
    }
}

/// Reports process throughput. Idempotent.
#[derive(Debug, Clone)]
pub struct ReportThroughput {
    session: SessionId,
    seen: Arc<[(PartitionId, Arc<Throughput>)]>,
}

impl Operation for ReportThroughput {
    type Output = ();
    rpc!(
        Repeatable,
        worker_service_client::WorkerServiceClient.report(ReportLoadsRequest)
            -> ReportLoadsResponse
    );

    fn request(&self, _carried: Carried) -> v1::ReportLoadsRequest {
        v1::ReportLoadsRequest {
            session: Some(self.session.into()),
            loads: Vec::new(),
            throughput: self.seen.iter().map(|(id, seen)| report(id, seen)).collect(),
        }
    }

    fn read(&self, _answer: v1::ReportLoadsResponse) -> Result<(), ConvertError> {
        Ok(())
    }
}

/// Starts or ends the drain of a worker.
#[derive(Debug, Clone)]
pub struct DrainWorker {
    name: Name,
    undrain: bool,
    force: bool,
}

impl Call<DrainWorker> {
    /// Also releases the partitions that fit on no other worker. They stay without an owner.
    pub fn force(mut self) -> Self {
        self.operation.force = true;
        self
    }
}

impl Write for DrainWorker {}

impl Operation for DrainWorker {
    type Output = u32;
    rpc!(
        Write,
        worker_service_client::WorkerServiceClient.drain(DrainWorkerRequest)
            -> DrainWorkerResponse
    );

    fn request(&self, carried: Carried) -> v1::DrainWorkerRequest {
        v1::DrainWorkerRequest {
            name: self.name.to_string(),
            labels: BTreeMap::new(),
            undrain: self.undrain,
            force: self.force,
            context: carried.context,
        }
    }

    fn read(&self, answer: v1::DrainWorkerResponse) -> Result<u32, ConvertError> {
        Ok(answer.releasing)
    }
}

/// Removes a worker.
#[derive(Debug, Clone)]
pub struct LeaveWorker {
    name: Name,
    session: Option<SessionId>,
}

impl Write for LeaveWorker {}

impl Operation for LeaveWorker {
    type Output = ();
    rpc!(
        Write,
        worker_service_client::WorkerServiceClient.leave(LeaveWorkerRequest)
            -> LeaveWorkerResponse
    );

    fn request(&self, carried: Carried) -> v1::LeaveWorkerRequest {
        v1::LeaveWorkerRequest {
            name: self.name.to_string(),
            session: self.session.map(Into::into),
            context: carried.context,
        }
    }

    fn read(&self, _answer: v1::LeaveWorkerResponse) -> Result<(), ConvertError> {
        Ok(())
    }
}

/// Lists workers.
#[derive(Debug, Clone)]
pub struct ListWorkers {
    without_loads: bool,
}

impl Call<ListWorkers> {
    /// Does not compute the workers' loads, so that the cost does not grow with their partitions. The loads may then be 0.
    pub fn without_loads(mut self) -> Self {
        self.operation.without_loads = true;
        self
    }
}

/// A stored worker with its partition count and load.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FoundWorker {
    /// The worker's name.
    pub name: Name,
    /// The stored record.
    pub worker: Versioned<Arc<Worker>>,
    /// The number of partitions that the worker owns.
    pub partitions: u32,
    /// Its load, in parts per million of its fair share.
    pub load_ppm: u64,
    /// Its resources that consist of named units.
    pub units: Units,
}

impl Read for ListWorkers {}

impl Operation for ListWorkers {
    type Output = Vec<FoundWorker>;
    rpc!(
        Read,
        in pages,
        worker_service_client::WorkerServiceClient.list(ListWorkersRequest)
            -> ListWorkersResponse
    );

    fn request(&self, carried: Carried) -> v1::ListWorkersRequest {
        v1::ListWorkersRequest {
            without_loads: self.without_loads,
            read: Some(carried.read.into()),
        }
    }

    fn read(&self, answer: v1::ListWorkersResponse) -> Result<Vec<FoundWorker>, ConvertError> {
        let read = |(at, summary): (usize, v1::WorkerSummary)| {
            found(summary).map_err(|error| error.within(&format!("workers[{at}]")))
        };
        answer.workers.into_iter().enumerate().map(read).collect()
    }
}

fn found(summary: v1::WorkerSummary) -> Result<FoundWorker, ConvertError> {
    let v1::WorkerSummary { worker, partitions, load_ppm, units } = summary;
    let record = worker.ok_or_else(|| ConvertError::new("worker", "required"))?;
    let (key, record) = keyed_record(record).map_err(|error| error.within("worker"))?;
    let (name, worker) = worker_of(&key, &record)
        .ok_or_else(|| ConvertError::new("worker", "unexpected record kind"))?;
    Ok(FoundWorker { name, worker, partitions, load_ppm, units: read_units(units, "units")? })
}

/// Extracts the worker from a record returned by a range read or a watch. Returns `None` for other
/// record kinds.
#[must_use]
pub fn worker_of(key: &Key, record: &Versioned<Record>) -> Option<(Name, Versioned<Arc<Worker>>)> {
    let name = key.id::<Worker>()?;
    let Versioned { created, modified, version, value } = record;
    match value {
        Record::Worker(worker) if key.kind == Kind::Worker => {
            let (created, modified, version) = (*created, *modified, *version);
            Some((name, Versioned { created, modified, version, value: worker.clone() }))
        }
        _ => None,
    }
}

/// Moves partitions.
#[derive(Debug, Clone)]
pub struct MovePartitions {
    partitions: Arc<[PartitionId]>,
    target: Option<Name>,
}

impl Write for MovePartitions {}

impl Operation for MovePartitions {
    type Output = u32;
    rpc!(
        Write,
        partition_service_client::PartitionServiceClient.r#move(MovePartitionsRequest)
            -> MovePartitionsResponse
    );

    fn request(&self, carried: Carried) -> v1::MovePartitionsRequest {
        v1::MovePartitionsRequest {
            partitions: self.partitions.iter().map(ToString::to_string).collect(),
            target: self.target.clone().map(String::from).unwrap_or_default(),
            context: carried.context,
        }
    }

    fn read(&self, answer: v1::MovePartitionsResponse) -> Result<u32, ConvertError> {
        Ok(answer.changed)
    }
}

/// Releases a partition.
#[derive(Debug, Clone)]
pub struct ReleasePartition {
    partition: PartitionId,
    epoch: Epoch,
}

impl Write for ReleasePartition {}

impl Operation for ReleasePartition {
    type Output = ();
    rpc!(
        Write,
        partition_service_client::PartitionServiceClient.release(ReleasePartitionRequest)
            -> ReleasePartitionResponse
    );

    fn request(&self, carried: Carried) -> v1::ReleasePartitionRequest {
        v1::ReleasePartitionRequest {
            partition: self.partition.to_string(),
            epoch: Some(self.epoch.into()),
            context: carried.context,
        }
    }

    fn read(&self, _answer: v1::ReleasePartitionResponse) -> Result<(), ConvertError> {
        Ok(())
    }
}
