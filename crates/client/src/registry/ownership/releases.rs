//! Releases the partitions that a worker has stopped.
//!
//! A worker that shuts down, or gives a newcomer its share, stops hundreds of partitions at once. Those that are stopped while a
//! batch is in flight go together in the next one, which is a single write.
//!
//! Invariant: each partition is sent until the cluster has confirmed that its ownership has ended, or the session has.

use std::collections::VecDeque;

use futures::{FutureExt as _, future::BoxFuture};
use quorate_core::{
    SessionId,
    internal::status::{REPORTS_MAX, Report},
};

use super::{OwnedPartition, calls::report_partitions};
use crate::{client::Client, error::Error, internal::when_some};

type Outcomes = Vec<(OwnedPartition, Result<(), Error>)>;

/// The releases of one session. They make progress during [`Releases::next`].
pub(super) struct Releases {
    client: Client,
    session: SessionId,
    queue: VecDeque<OwnedPartition>,
    sending: Option<BoxFuture<'static, Outcomes>>,
}

impl Releases {
    pub(super) fn new(client: Client, session: SessionId) -> Self {
        Self { client, session, queue: VecDeque::new(), sending: None }
    }

    pub(super) fn push(&mut self, partition: OwnedPartition) {
        self.queue.push_back(partition);
    }

    /// Waits for the outcomes of the next batch, which is for ever if nothing is to be released. Cancel safe.
    pub(super) async fn next(&mut self) -> Outcomes {
        if self.sending.is_none() && !self.queue.is_empty() {
            let count = self.queue.len().min(REPORTS_MAX);
            let batch = self.queue.drain(..count).collect();
            self.sending = Some(send(self.client.clone(), self.session, batch).boxed());
        }
        let outcomes = when_some(self.sending.as_mut()).await;
        self.sending = None;
        outcomes
    }
}

async fn send(client: Client, session: SessionId, batch: Vec<OwnedPartition>) -> Outcomes {
    if batch.len() > 1 {
        let report = |one: &OwnedPartition| (one.id().clone(), Report::Stopped(one.epoch()));
        let call = report_partitions(&client, session, batch.iter().map(report).collect());
        if call.await.is_ok() {
            return batch.into_iter().map(|partition| (partition, Ok(()))).collect();
        }
    }

    // These calls settle a batch whose outcome is unknown, or that a cluster below feature level 13 has refused.
    let client = &client;
    let release = |partition: OwnedPartition| async move {
        let released = client.release_for_certain(partition.id(), partition.epoch()).await;
        (partition, released)
    };
    futures::future::join_all(batch.into_iter().map(release)).await
}
