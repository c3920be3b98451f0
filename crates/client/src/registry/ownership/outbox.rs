//! Sends what a holder reports under one session: facts about partitions until they are stored, and loads and peers once a second.
//!
//! Invariant: one batch of facts is in flight at a time, so they are applied in order. Without news, nothing is sent.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use futures::{FutureExt as _, future::BoxFuture};
use parking_lot::Mutex;
use quorate_core::{
    Load, LoadId, PartitionId, SessionId,
    internal::status::{REPORTS_MAX, Report},
};
use quorate_platform::log;
use quorate_proto::Reason;
use tokio::{
    sync::Notify,
    time::{Instant, sleep, sleep_until},
};

use super::{
    OwnedPartition, calls::report_partitions, holder::HolderOptions, is_in_doubt,
    partition::has_ended, registration::RETRY_AFTER,
};
use crate::{call::log_limit::LogLimit, client::Client, internal::when_some};

const LOADS_EVERY: Duration = Duration::from_secs(1);

/// A report, with the partition that it releases, if it does.
pub(super) type Fact = (PartitionId, Report, Option<OwnedPartition>);

/// The latest load of each partition. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct Loads {
    latest: Arc<Mutex<BTreeMap<PartitionId, (OwnedPartition, u64)>>>,
    is_set: Arc<Notify>,
}

impl Loads {
    /// Sets a partition's load. It is clamped to the range from 0 to [`Load::NUMBER_MAX`], and NaN is ignored.
    pub fn set(&self, partition: &OwnedPartition, load: f64) {
        if let Ok(load) = Load::from_number(load.clamp(0.0, Load::NUMBER_MAX))
            && partition.may_act()
        {
            let latest = (partition.clone(), load.load_ppm);
            self.latest.lock().insert(partition.id().clone(), latest);
            self.is_set.notify_one();
        }
    }

    fn current(&self) -> Vec<(LoadId, u64)> {
        let mut all = self.latest.lock();
        all.retain(|_, (partition, _)| !has_ended(partition));
        all.iter().map(|(id, (_, ppm))| (LoadId::Partition(id.clone()), *ppm)).collect()
    }

    async fn send(self, client: Client, session: SessionId) {
        let mut log = LogLimit::default();
        // The timer starts only with the first load.
        self.is_set.notified().await;
        loop {
            sleep(LOADS_EVERY).await;
            for loads in self.current().chunks(REPORTS_MAX) {
                if let Err(error) = client.report_loads(session, loads.to_vec()).await
                    && log.is_due()
                {
                    log::warn!(%error, "cannot report the loads of partitions");
                }
            }
        }
    }
}

/// The reports of one session. They make progress during [`Outbox::sent`].
pub(super) struct Outbox {
    client: Client,
    session: SessionId,
    queue: VecDeque<Fact>,
    /// Ends with the batch, if the cluster does not take it.
    sending: Option<BoxFuture<'static, Vec<Fact>>>,
    /// Sends loads and peers.
    observations: BoxFuture<'static, ()>,
}

impl Outbox {
    pub(super) fn new(client: Client, session: SessionId, options: &HolderOptions) -> Self {
        let loads = options.loads.clone().send(client.clone(), session);
        let peers = options.peers.clone().send(client.clone(), session);
        let observations = futures::future::join(loads, peers).map(drop).boxed();
        Self { client, session, queue: VecDeque::new(), sending: None, observations }
    }

    pub(super) fn push(&mut self, fact: Fact) {
        self.queue.push_back(fact);
    }

    /// Returns whether all facts are stored or refused.
    pub(super) fn is_empty(&self) -> bool {
        self.sending.is_none() && self.queue.is_empty()
    }

    /// Waits until all facts are stored or refused.
    pub(super) async fn flush(&mut self) {
        self.send_next();
        while let Some(sending) = self.sending.take() {
            sending.await;
            self.send_next();
        }
    }

    fn send_next(&mut self) {
        if self.sending.is_none() && !self.queue.is_empty() {
            let count = self.queue.len().min(REPORTS_MAX);
            let batch = self.queue.drain(..count).collect();
            self.sending = Some(send(self.client.clone(), self.session, batch).boxed());
        }
    }

    /// Waits until a batch is stored or refused. Returns its facts if the cluster has refused them. Cancel safe.
    pub(super) async fn sent(&mut self) -> Vec<Fact> {
        self.send_next();
        tokio::select! {
            biased;
            refused = when_some(self.sending.as_mut()) => {
                self.sending = None;
                refused
            }
            () = &mut self.observations => unreachable!("observations are sent for ever"),
        }
    }
}

async fn send(client: Client, session: SessionId, batch: Vec<Fact>) -> Vec<Fact> {
    let reports = batch.iter().map(|(id, report, _)| (id.clone(), report.clone())).collect();
    let call = report_partitions(&client, session, reports);
    let mut log = LogLimit::default();

    loop {
        let retry_at = Instant::now() + RETRY_AFTER;
        match call.clone().await {
            Ok(_) => return Vec::new(),
            Err(error) if error.reason() == Some(Reason::SessionExpired) => return Vec::new(),
            Err(error) if is_in_doubt(&error) => {
                if log.is_due() {
                    log::warn!(%error, "cannot report on partitions; retrying");
                }
                sleep_until(retry_at).await;
            }
            Err(error) => {
                log::warn!(%error, "the cluster refuses the reports on partitions");
                return batch;
            }
        }
    }
}
