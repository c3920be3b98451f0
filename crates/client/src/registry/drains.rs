//! Drains of all workers that have some labels, such as those of one machine.

use quorate_core::Name;
use quorate_proto::{
    ConvertError,
    convert::{each, name},
    rpc::worker,
    v1,
};

use super::needs::owned_labels;
use crate::{
    call::{Call, Running},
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
    ) -> Call<worker::Drain, DrainedWorkers> {
        let request = v1::DrainWorkerRequest { labels: owned_labels(labels), ..Default::default() };
        Call::write(self, worker::Drain(request)).decode(drained).with_runner(run_by_labels)
    }

    /// Ends the drains of all running workers that have all of these labels.
    pub fn undrain_workers(
        &self,
        labels: impl IntoIterator<Item = (impl AsRef<str>, impl AsRef<str>)>,
    ) -> Call<worker::Drain, DrainedWorkers> {
        let mut call = self.drain_workers(labels);
        call.operation.0.undrain = true;
        call
    }
}

fn run_by_labels(call: Call<worker::Drain, DrainedWorkers>) -> Running<DrainedWorkers> {
    if call.operation.0.labels.is_empty() {
        return Box::pin(async { Err(Error::invalid("labels", "must not be empty")) });
    }
    level::run_with(Some("a drain by labels"), call)
}

fn drained(response: v1::DrainWorkerResponse) -> Result<DrainedWorkers, ConvertError> {
    Ok(DrainedWorkers {
        workers: each(response.workers, "workers", |text| name(&text, ""))?,
        moving: response.releasing,
        without_room: response.without_room,
    })
}
