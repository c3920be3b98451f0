//! Drains of all workers that have some labels, such as those of one machine.

use std::collections::BTreeMap;

use futures::future::BoxFuture;
use quorate_core::Name;
use quorate_proto::{ConvertError, convert, v1};

use super::needs::owned_labels;
use crate::{
    call::{Call, Carried, Operation, Response, Write, rpc},
    client::Client,
    cluster::level,
    error::Error,
};

/// The workers whose drains have begun or ended.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct DrainedWorkers {
    /// Their names, sorted.
    pub workers: Vec<Name>,
    /// The number of partitions that are to move.
    pub moving: u32,
    /// How many of those fit on no other worker now. Unless the drain is forced, their workers keep serving them.
    pub without_room: u32,
}

impl Client {
    /// [Drains](Client::drain_worker) all running workers that have all of these labels. That is atomic, so no partition moves
    /// from one of them to another. Fails with `NotFound` if no worker has the labels.
    ///
    /// ```no_run
    /// # async fn example(client: quorate_client::Client) -> Result<(), quorate_client::Error> {
    /// let drained = client.drain_workers([("host", "m7")]).await?.value;
    /// println!("{} partitions leave {:?}", drained.moving, drained.workers);
    /// # Ok(())
    /// # }
    /// ```
    pub fn drain_workers(
        &self,
        labels: impl IntoIterator<Item = (impl AsRef<str>, impl AsRef<str>)>,
    ) -> Call<DrainWorkers> {
        Call::new(self, DrainWorkers { labels: owned_labels(labels), undrain: false, force: false })
    }

    /// Ends the drains of all running workers that have all of these labels.
    pub fn undrain_workers(
        &self,
        labels: impl IntoIterator<Item = (impl AsRef<str>, impl AsRef<str>)>,
    ) -> Call<DrainWorkers> {
        Call::new(self, DrainWorkers { labels: owned_labels(labels), undrain: true, force: false })
    }
}

/// Starts or ends the drains of the workers that have some labels.
#[derive(Debug, Clone)]
pub struct DrainWorkers {
    labels: BTreeMap<String, String>,
    undrain: bool,
    force: bool,
}

impl Call<DrainWorkers> {
    /// Also releases the partitions that fit on no other worker. They stay without an owner.
    pub fn force(mut self) -> Self {
        self.operation.force = true;
        self
    }
}

impl Write for DrainWorkers {}

impl Operation for DrainWorkers {
    type Output = DrainedWorkers;
    rpc!(Write, worker_service_client::WorkerServiceClient.drain(DrainWorkerRequest) -> DrainWorkerResponse);

    fn request(&self, carried: Carried) -> Self::Request {
        v1::DrainWorkerRequest {
            name: String::new(),
            labels: self.labels.clone(),
            undrain: self.undrain,
            force: self.force,
            context: carried.context,
        }
    }

    fn run_call(call: Call<Self>) -> BoxFuture<'static, Result<Response<Self::Output>, Error>> {
        if call.operation.labels.is_empty() {
            return Box::pin(async { Err(Error::invalid("labels", "must not be empty")) });
        }
        level::run_with(Some("a drain by labels"), call)
    }

    fn read(&self, answer: Self::Answer) -> Result<Self::Output, ConvertError> {
        let workers = answer.workers.iter().map(|name| convert::name(name, "workers"));
        Ok(DrainedWorkers {
            workers: workers.collect::<Result<_, _>>()?,
            moving: answer.releasing,
            without_room: answer.without_room,
        })
    }
}
