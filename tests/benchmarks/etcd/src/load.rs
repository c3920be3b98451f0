//! Writes and reads: clients that each send one request after another until all are done.

use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use anyhow::{Context, Result};
use bytes::Bytes;
use hdrhistogram::Histogram;
use quorate_etcd_api::etcdserverpb::{DeleteRangeRequest, kv_client::KvClient};
use tokio::{task::JoinSet, time::timeout};
use tonic::transport::Channel;

use crate::{
    Load, Measured,
    call::{Store, is_serving},
    connection::connect,
    payload::{Payload, all_keys, key},
};

/// The longest latency that is told apart: a minute.
const LATENCY_US_MAX: u64 = 60_000_000;
/// Scatters requests over the keys, as in `quorate bench`.
const KEY_STEP: u64 = 2_654_435_761;

/// What one client did.
#[derive(Debug)]
pub(crate) struct Done {
    pub(crate) latency_us: Histogram<u64>,
    pub(crate) errors: u64,
    /// (revision, sequence) of every acknowledged write.
    pub(crate) writes: Vec<(i64, u64)>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Request {
    Put,
    Get,
    Empty,
}

/// Measures writes. Every reply must have a revision of its own.
pub(crate) async fn put(load: &Load) -> Result<Measured> {
    let channels = connect(load).await?;
    run(load, &channels, Request::Put, load.warmup()).await?;
    let start = Instant::now();
    let mut done = run(load, &channels, Request::Put, load.total).await?;
    let seconds = start.elapsed().as_secs_f64();
    let revisions: BTreeSet<i64> = done.writes.iter().map(|write| write.0).collect();
    done.errors += load.total.saturating_sub(revisions.len() as u64 + done.errors);
    clean(load, &channels[0]).await?;
    Ok(measured("put", load, done, seconds))
}

/// Measures reads. Every read must return what was written before.
pub(crate) async fn get(load: &Load) -> Result<Measured> {
    let channels = connect(load).await?;
    run(load, &channels, Request::Put, u64::from(load.keys)).await?;
    run(load, &channels, Request::Get, load.warmup()).await?;
    let start = Instant::now();
    let done = run(load, &channels, Request::Get, load.total).await?;
    let seconds = start.elapsed().as_secs_f64();
    clean(load, &channels[0]).await?;
    Ok(measured("get", load, done, seconds))
}

/// Measures what a call costs by itself.
pub(crate) async fn empty(load: &Load) -> Result<Measured> {
    let channels = connect(load).await?;
    run(load, &channels, Request::Empty, load.warmup()).await?;
    let start = Instant::now();
    let done = run(load, &channels, Request::Empty, load.total).await?;
    Ok(measured("empty", load, done, start.elapsed().as_secs_f64()))
}

/// Writes `total` values; the number of a write is its sequence.
pub(crate) async fn writes(load: &Load, channels: &[Channel], total: u64) -> Result<Done> {
    run(load, channels, Request::Put, total).await
}

/// Deletes all keys, unless they are to be kept.
pub(crate) async fn clean(load: &Load, channel: &Channel) -> Result<()> {
    if load.keep {
        return Ok(());
    }
    let (key, range_end) = all_keys();
    KvClient::new(channel.clone())
        .delete_range(DeleteRangeRequest { key, range_end, prev_kv: false })
        .await?;
    Ok(())
}

pub(crate) fn measured(operation: &'static str, load: &Load, done: Done, seconds: f64) -> Measured {
    Measured {
        operation,
        clients: load.clients,
        total: load.total,
        errors: done.errors,
        seconds,
        latency_us: done.latency_us,
        deliveries: None,
    }
}

async fn run(load: &Load, channels: &[Channel], request: Request, total: u64) -> Result<Done> {
    let next = Arc::new(AtomicU64::new(0));
    let mut clients = JoinSet::new();
    for number in 0..load.clients as usize {
        let client = Client {
            store: if load.quorate { Store::Quorate } else { Store::Etcd },
            channels: channels.to_vec(),
            turn: number,
            retry: load.retry_ms.map(Duration::from_millis),
            key_set: load.key_set.clone(),
            payload: Payload::new(load.value_size),
            keys: u64::from(load.keys),
        };
        clients.spawn(client.run(request, Arc::clone(&next), total));
    }
    let mut all = Done::empty()?;
    while let Some(done) = clients.join_next().await {
        let done = done.context("a client panicked")??;
        all.latency_us.add(&done.latency_us)?;
        all.errors += done.errors;
        all.writes.extend(done.writes);
    }
    Ok(all)
}

impl Done {
    fn empty() -> Result<Self> {
        let latency_us = Histogram::new_with_max(LATENCY_US_MAX, 3)?;
        Ok(Self { latency_us, errors: 0, writes: Vec::new() })
    }
}

struct Client {
    store: Store,
    channels: Vec<Channel>,
    /// Which connection it uses.
    turn: usize,
    retry: Option<Duration>,
    key_set: String,
    payload: Payload,
    keys: u64,
}

impl Client {
    async fn run(mut self, request: Request, next: Arc<AtomicU64>, total: u64) -> Result<Done> {
        let mut done = Done::empty()?;
        loop {
            let sequence = next.fetch_add(1, Ordering::Relaxed);
            if sequence >= total {
                return Ok(done);
            }
            let key = key(&self.key_set, sequence % self.keys * KEY_STEP % self.keys);
            let start = Instant::now();
            let right = match request {
                Request::Put => self.put(key, sequence, &mut done.writes).await,
                Request::Get => self.get(key, sequence % self.keys).await,
                Request::Empty => is_serving(self.channel()).await,
            };
            let took = u64::try_from(start.elapsed().as_micros()).unwrap_or(u64::MAX);
            done.latency_us.saturating_record(took);
            done.errors += u64::from(!right);
        }
    }

    fn channel(&self) -> Channel {
        self.channels[self.turn % self.channels.len()].clone()
    }

    async fn put(&mut self, key: Bytes, sequence: u64, writes: &mut Vec<(i64, u64)>) -> bool {
        let until = Instant::now() + Duration::from_micros(LATENCY_US_MAX);
        let revision = loop {
            let put = self.store.put(self.channel(), key.clone(), self.payload.value(sequence));
            let Some(retry) = self.retry else { break put.await };
            match timeout(retry, put).await.ok().flatten() {
                None if Instant::now() < until => self.turn += 1,
                revision => break revision,
            }
        };
        writes.extend(revision.map(|revision| (revision, sequence)));
        revision.is_some()
    }

    /// Before the reads, the key of sequence n was written with that sequence.
    async fn get(&mut self, key: Bytes, sequence: u64) -> bool {
        let value = self.store.get(self.channel(), key).await;
        value.is_some_and(|value| self.payload.sequence(&value) == Some(sequence))
    }
}
