//! Handoffs of slots: clients that each acquire one and release it at once. No more may hold one than there are slots.
//!
//! etcd has no semaphore, so there each slot is a lock with its own share of the clients.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU32, AtomicU64, Ordering},
    },
    time::Instant,
};

use anyhow::{Context as _, Result, bail};
use clap::{Args, ValueEnum};
use hdrhistogram::Histogram;
use quorate_etcd_api::{
    etcdserverpb::{LeaseGrantRequest, lease_client::LeaseClient},
    v3lockpb::{LockRequest, UnlockRequest, lock_client::LockClient},
};
use quorate_proto::v1::{
    self, pool_service_client::PoolServiceClient, resource_service_client::ResourceServiceClient,
    session_service_client::SessionServiceClient, watch_service_client::WatchServiceClient,
};
use tokio::{sync::mpsc, task::JoinSet};
use tonic::{codegen::tokio_stream::wrappers::ReceiverStream, transport::Channel};

use crate::{Load, Measured, connection::connect};

/// Longer than a run, so that nothing needs renewing.
const TTL_S: u16 = 300;

#[derive(Debug, Clone, Args)]
pub(crate) struct Handoff {
    #[command(flatten)]
    load: Load,
    /// How many slots there are. In Quorate, the pool `slots-N` must have them as `slot`, for the tenant `default`
    #[arg(long)]
    slots: u32,
    /// How a slot is acquired
    #[arg(long)]
    api: Api,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Api {
    /// etcd's lock service
    Lock,
    /// Quorate's request, watch and release
    Raw,
    /// Quorate's stream of a lease
    Lease,
}

#[derive(Default)]
struct Counts {
    started: AtomicU64,
    holders: AtomicU32,
    errors: AtomicU64,
}

struct Client {
    channel: Channel,
    handoff: Handoff,
    counts: Arc<Counts>,
}

pub(crate) async fn run(handoff: &Handoff) -> Result<Measured> {
    let (load, counts) = (&handoff.load, Arc::new(Counts::default()));
    let (mut clients, start) = (JoinSet::new(), Instant::now());
    for (number, channel) in (0..load.clients).zip(connect(load).await?.into_iter().cycle()) {
        let client = Client { channel, handoff: handoff.clone(), counts: counts.clone() };
        clients.spawn(async move {
            match client.handoff.api {
                Api::Lock => client.lock(number).await,
                Api::Raw => client.raw().await,
                Api::Lease => client.lease().await,
            }
        });
    }
    clients.join_all().await.into_iter().collect::<Result<()>>()?;
    let (errors, seconds) = (counts.errors.load(Ordering::SeqCst), start.elapsed().as_secs_f64());
    let (clients, total, latency_us) = (load.clients, load.total, Histogram::new(1)?);
    Ok(Measured {
        operation: "handoff",
        clients,
        total,
        errors,
        seconds,
        latency_us,
        deliveries: None,
    })
}

impl Client {
    fn has_turn(&self) -> bool {
        self.counts.started.fetch_add(1, Ordering::SeqCst) < self.handoff.load.total
    }

    async fn hold(&self) {
        let others = self.counts.holders.fetch_add(1, Ordering::SeqCst);
        self.counts.errors.fetch_add((others >= self.handoff.slots).into(), Ordering::SeqCst);
        tokio::task::yield_now().await;
        self.counts.holders.fetch_sub(1, Ordering::SeqCst);
    }

    fn pool(&self) -> String {
        format!("slots-{}", self.handoff.slots)
    }

    async fn lock(&self, number: u32) -> Result<()> {
        let lease = LeaseGrantRequest { ttl: TTL_S.into(), id: 0 };
        let lease =
            LeaseClient::new(self.channel.clone()).lease_grant(lease).await?.into_inner().id;
        let (mut locks, name) = (
            LockClient::new(self.channel.clone()),
            format!("slot-{}", number % self.handoff.slots),
        );
        while self.has_turn() {
            let key = locks
                .lock(LockRequest { name: name.clone().into(), lease })
                .await?
                .into_inner()
                .key;
            self.hold().await;
            locks.unlock(UnlockRequest { key }).await?;
        }
        Ok(())
    }

    async fn raw(&self) -> Result<()> {
        let open =
            v1::OpenSessionRequest { ttl_ms: u64::from(TTL_S) * 1_000, ..Default::default() };
        let session =
            SessionServiceClient::new(self.channel.clone()).open(open).await?.into_inner().session;
        let mut resources = ResourceServiceClient::new(self.channel.clone());
        let request = v1::RequestAllocationRequest {
            pool: self.pool(),
            tenant: "default".to_owned(),
            amount: Some(v1::Resources { amounts: [("slot".to_owned(), 1)].into() }),
            holder: Some(v1::AllocationHolder {
                holder: session.map(v1::allocation_holder::Holder::Session),
            }),
            ..Default::default()
        };
        while self.has_turn() {
            let queued = resources.request(request.clone()).await?.into_inner();
            let epoch = Some(self.granted(&queued).await?);
            self.hold().await;
            resources
                .release(v1::ReleaseAllocationRequest {
                    allocation: queued.allocation,
                    epoch,
                    context: None,
                })
                .await?;
        }
        Ok(())
    }

    /// Watches an allocation until it is granted.
    async fn granted(&self, queued: &v1::RequestAllocationResponse) -> Result<v1::Epoch> {
        let (kinds, key_prefix) =
            (vec![v1::Kind::Allocation.into()], queued.allocation.clone().into());
        let request = v1::WatchRequest {
            start: queued.header.map(|it| v1::watch_request::Start::FromRevision(it.revision)),
            filter: Some(v1::WatchFilter { kinds, key_prefix, ..Default::default() }),
            ..Default::default()
        };
        let mut watch =
            WatchServiceClient::new(self.channel.clone()).watch(request).await?.into_inner();
        while let Some(response) = watch.message().await? {
            for record in
                response.events.into_iter().flat_map(|it| it.changes).filter_map(|it| it.record)
            {
                if let Some(v1::record::Value::Allocation(it)) = record.value
                    && let Some(epoch) = it
                        .epoch
                        .filter(|_| format!("{}/{}", it.pool, it.number) == queued.allocation)
                {
                    return Ok(epoch);
                }
            }
        }
        bail!("the watch has ended")
    }

    async fn lease(&self) -> Result<()> {
        let (mut lease, mut first, mut release) =
            <(v1::LeaseRequest, v1::AcquireRequest, v1::AcquireRequest)>::default();
        (lease.pool, lease.amount) = (self.pool(), [("slot".to_owned(), 1)].into());
        (first.request, first.ttl_ms, release.release) =
            (Some(lease), u64::from(TTL_S) * 1_000, true);
        let mut pools = PoolServiceClient::new(self.channel.clone());
        while self.has_turn() {
            let (requests, stream) = mpsc::channel(2);
            requests.send(first.clone()).await?;
            let mut responses = pools.acquire(ReceiverStream::new(stream)).await?.into_inner();
            while responses.message().await?.context("the stream has ended")?.epoch.is_none() {}
            self.hold().await;
            requests.send(release.clone()).await?;
            while responses.message().await?.is_some() {}
        }
        Ok(())
    }
}
