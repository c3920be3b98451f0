//! Worker operations: registering, reporting load, draining and leaving, and moving and releasing
//! partitions.

use std::{collections::BTreeMap, sync::Arc};

use quorate_core::{
    Epoch, LoadId, Name, PartitionId, SessionId, Throughput, Versioned, Worker,
    internal::{
        lease::Units,
        policy::{NETWORK_VALUE, network_label},
    },
};
use quorate_proto::{
    ConvertError,
    convert::{
        Within as _, each,
        needs::{read_units, unit_names},
        required, text_or_empty, texts,
        throughput::report,
    },
    rpc::{partition, worker},
    v1,
};

pub use super::drains::DrainedWorkers;
use crate::{call::Call, client::Client, cluster::level, keys::typed};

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
    ) -> Call<worker::Register> {
        let request = v1::RegisterWorkerRequest {
            name: name.to_string(),
            session: Some(session.into().into()),
            address: profile.address,
            capacity: Some((&profile.capacity).into()),
            labels: profile.labels,
            ..Default::default()
        };
        Call::write(self, worker::Register(request)).with_runner(|call| {
            let has_units = !call.operation.0.units.is_empty();
            level::run_with(has_units.then_some("a worker with named units"), call)
        })
    }

    /// Reports the observed loads of what `session` owns, in parts per million of each one's
    /// capacity, or for a shard in millionths of any unit. Loads are written in batches, and only if they changed enough. Returns the number
    /// accepted, which excludes those that the session no longer owns.
    pub fn report_loads(
        &self,
        session: impl Into<SessionId>,
        loads: Vec<(LoadId, u64)>,
    ) -> Call<worker::Report, u32> {
        let load =
            |(of, load_ppm): (LoadId, u64)| v1::ObservedLoad { of: of.to_string(), load_ppm };
        let request = v1::ReportLoadsRequest {
            session: Some(session.into().into()),
            loads: loads.into_iter().map(load).collect(),
            throughput: Vec::new(),
        };
        Call::repeatable(self, worker::Report(request)).decode(|response| Ok(response.taken))
    }

    /// Reports the process throughput of partitions that `session` owns. It is written only if it
    /// changed enough.
    pub fn report_throughput(
        &self,
        session: impl Into<SessionId>,
        seen: Vec<(PartitionId, Arc<Throughput>)>,
    ) -> Call<worker::Report> {
        let request = v1::ReportLoadsRequest {
            session: Some(session.into().into()),
            loads: Vec::new(),
            throughput: seen.iter().map(|(id, seen)| report(id, seen)).collect(),
        };
        Call::repeatable(self, worker::Report(request))
    }

    /// Drains a worker: grants it no new partitions, and moves each of its own once another worker
    /// has room for it. Returns the number of partitions that are to move.
    pub fn drain_worker(&self, name: &Name) -> Call<worker::Drain, u32> {
        let request = v1::DrainWorkerRequest { name: name.to_string(), ..Default::default() };
        Call::write(self, worker::Drain(request)).decode(|response| Ok(response.releasing))
    }

    /// Ends a drain, so that the worker can be granted partitions again.
    pub fn undrain_worker(&self, name: &Name) -> Call<worker::Drain, u32> {
        let mut call = self.drain_worker(name);
        call.operation.0.undrain = true;
        call
    }

    /// Removes a worker. Its partitions become unowned immediately. Without `session`, only a
    /// worker that is down can be removed.
    pub fn leave_worker(&self, name: &Name, session: Option<SessionId>) -> Call<worker::Leave> {
        let session = session.map(Into::into);
        let request = v1::LeaveWorkerRequest { name: name.to_string(), session, context: None };
        Call::write(self, worker::Leave(request))
    }

    /// Lists all workers, sorted by name.
    pub fn list_workers(&self) -> Call<worker::List, Vec<FoundWorker>> {
        Call::read(self, worker::List(Default::default()))
            .decode(|response| each(response.workers, "workers", found))
            .in_pages()
    }

    /// Atomically asks the owners of `partitions` to release them to `target`, or to any other
    /// worker if it is `None`. Returns the number of partitions changed. Fails with reason
    /// `PRECONDITION_FAILED` if there is no room for them.
    pub fn move_partitions(
        &self,
        partitions: Vec<PartitionId>,
        target: Option<&Name>,
    ) -> Call<partition::Move, u32> {
        let request = v1::MovePartitionsRequest {
            partitions: texts(partitions),
            target: text_or_empty(target),
            context: None,
        };
        Call::write(self, partition::Move(request)).decode(|response| Ok(response.changed))
    }

    /// Releases a partition that its owner has stopped. Fails with reason `STALE_EPOCH` if the
    /// ownership of `epoch` has ended: either the worker no longer owns the partition, or its
    /// processes changed and it is owned in a later epoch. In that case, read the epoch from the
    /// record and release it in turn.
    pub fn release_partition(
        &self,
        partition: &PartitionId,
        epoch: Epoch,
    ) -> Call<partition::Release> {
        let request = v1::ReleasePartitionRequest {
            partition: partition.to_string(),
            epoch: Some(epoch.into()),
            context: None,
        };
        Call::write(self, partition::Release(request))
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

impl Call<worker::Register> {
    /// Declares the worker's resources that consist of named units, such as its GPUs. The capacity of each is its number of units.
    pub fn units(mut self, units: Units) -> Self {
        self.operation.0.units = unit_names(&units);
        self
    }
}

impl<T> Call<worker::Drain, T> {
    /// Also releases the partitions that fit on no other worker. They stay without an owner.
    pub fn force(mut self) -> Self {
        self.operation.0.force = true;
        self
    }
}

impl Call<worker::List, Vec<FoundWorker>> {
    /// Does not compute the workers' loads, so that the cost does not grow with their partitions. The loads may then be 0.
    pub fn without_loads(mut self) -> Self {
        self.operation.0.without_loads = true;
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

fn found(summary: v1::WorkerSummary) -> Result<FoundWorker, ConvertError> {
    let v1::WorkerSummary { worker, partitions, load_ppm, units } = summary;
    let (name, worker) = typed::decode::<Worker>(required(worker, "worker")?).within("worker")?;
    Ok(FoundWorker { name, worker, partitions, load_ppm, units: read_units(units, "units")? })
}
