//! A client that is no part of the fleet: it puts a key 20 times a second, and notices when a session expires.
//!
//! It has its own thread and connection, so that it does not wait for busy workers. Each put starts on time even if earlier ones are
//! still waiting, so a stall weighs in the percentiles for as long as it lasts.

use std::{
    sync::mpsc::{Receiver, Sender, channel},
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, bail};
use quorate_client::{Client, ClientConfig, Start, WatchEvent, WatchOptions};
use quorate_core::Filter;
use quorate_etcd_api::etcdserverpb::watch_create_request::FilterType;
use serde_json::{Value, json};
use tokio::{
    runtime::{Builder, Runtime},
    task::JoinHandle,
    time::interval,
};

use crate::{
    Kind, Options,
    ledger::{Lease, Ledger, WorkerId},
    recipe::{Etcd, worker_key},
};

const PUT_EVERY: Duration = Duration::from_millis(50);

pub(crate) struct Observer {
    runtime: Runtime,
    pub(crate) store: Store,
    puts: Option<Receiver<Put>>,
    /// The puts that have ended, and were taken from the channel.
    ended: Vec<Put>,
    /// How many of them had ended at the last [`Observer::begin`].
    earlier: usize,
}

#[derive(Clone)]
pub(crate) enum Store {
    Quorate(Client),
    Etcd(Etcd),
}

struct Put {
    latency: Duration,
    has_failed: bool,
}

impl Observer {
    pub(crate) fn new(options: &Options) -> Result<Self> {
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        let entered = runtime.enter();
        let store = match options.kind {
            Kind::Recipe => Store::Etcd(Etcd::connect(&options.endpoints[0])?),
            Kind::Library | Kind::Heartbeats => {
                Store::Quorate(Client::new(ClientConfig::new(&options.endpoints))?)
            }
        };
        drop(entered);
        Ok(Self { runtime, store, puts: None, ended: Vec::new(), earlier: 0 })
    }

    /// Begins a measurement. The first call starts the puts.
    pub(crate) async fn begin(&mut self) -> Result<()> {
        if let Some(puts) = &self.puts {
            self.ended.extend(puts.try_iter());
            self.earlier = self.ended.len();
            return Ok(());
        }

        // The first put opens the connection, and is not measured.
        self.runtime.spawn(self.store.clone().put()).await??;
        let (sender, puts) = channel();
        self.puts = Some(puts);
        self.runtime.spawn(keep_putting(self.store.clone(), sender));
        Ok(())
    }

    /// Summarizes the puts that have ended since the last [`Observer::begin`], and gives the p99 of all puts too.
    pub(crate) fn summary(&mut self) -> Value {
        self.ended.extend(self.puts.iter().flat_map(Receiver::try_iter));
        let puts = &self.ended[self.earlier..];
        json!({
            "puts_failed": puts.iter().filter(|put| put.has_failed).count(),
            "put_ms_p99": percentile_ms(puts, 99),
            "put_ms_max": percentile_ms(puts, 100),
            "all_puts_ms_p99": percentile_ms(&self.ended, 99),
        })
    }

    /// Watches a key that is bound to a worker's session. The task returns the time at which it has learned of the key's deletion.
    pub(crate) async fn watch_expiry(
        &self,
        ledger: &Ledger,
        worker: WorkerId,
    ) -> Result<JoinHandle<Result<Instant>>> {
        match &self.store {
            Store::Etcd(etcd) => {
                let mut watch = etcd.watch(&worker_key(worker), Some(FilterType::Noput), 0).await?;
                Ok(self.runtime.spawn(async move {
                    watch.next().await?;
                    Ok(Instant::now())
                }))
            }
            Store::Quorate(client) => {
                let session = ledger.with(|records| match &records.workers[worker.0].lease {
                    Some(Lease::Session(session)) => Some(session.id()),
                    _ => None,
                });
                let session = session.context("the worker's session is unknown")?;
                let key = worker_key(worker);
                client.put(key.as_str(), "").bound_to(session).await?;

                let filter = Filter { key_prefix: key.into(), ..Filter::default() };
                let options = WatchOptions { start: Start::Snapshot, filter, ..Default::default() };
                let mut watch = client.watch(options);
                Ok(self.runtime.spawn(async move {
                    while !matches!(watch.next().await?, WatchEvent::Changes { .. }) {}
                    Ok(Instant::now())
                }))
            }
        }
    }
}

impl Store {
    pub(crate) fn quorate(&self) -> Result<&Client> {
        match self {
            Self::Quorate(client) => Ok(client),
            Self::Etcd(_) => bail!("this command is not available on etcd"),
        }
    }

    async fn put(self) -> Result<()> {
        match self {
            Self::Quorate(client) => Ok(client.put("quiet", "value").await.map(drop)?),
            Self::Etcd(etcd) => etcd.put("quiet", "value", 0).await,
        }
    }
}

fn percentile_ms(puts: &[Put], percent: usize) -> f64 {
    let mut latencies: Vec<Duration> = puts.iter().map(|put| put.latency).collect();
    latencies.sort_unstable();
    let rank = (latencies.len() * percent).div_ceil(100).saturating_sub(1);
    latencies.get(rank).map_or(0.0, |latency| latency.as_secs_f64() * 1e3)
}

async fn keep_putting(store: Store, puts: Sender<Put>) {
    let mut ticks = interval(PUT_EVERY);
    loop {
        ticks.tick().await;
        let put = store.clone().put();
        let puts = puts.clone();
        tokio::spawn(async move {
            let began = Instant::now();
            let has_failed = put.await.is_err();
            puts.send(Put { latency: began.elapsed(), has_failed }).is_ok()
        });
    }
}
