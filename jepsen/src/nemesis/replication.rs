//! The classes `mtu` and `slow_follower`, in which one member's link cannot carry the log.
//!
//! The workloads write only a few bytes at a time, so these faults add large writes of their own.
//! They overwrite one key, which no workload reads.

use std::time::Duration;

use anyhow::{Context, ensure};
use quorate_core::MemberId;
use quorate_proto::v1::PutRequest;
use tokio::time::{Instant, sleep};

use super::world::{Span, World};
use crate::{
    check::liveness::{BOUND, STALL_DETECTION},
    cluster::{node::Node, volume::VOLUME_BYTES},
    history::{FaultId, Step},
    net::{CutSet, Host, bandwidth, nft::Disturbance},
    workload::client::{Client, Effect, Reads, entry, stamp},
};

const TIMEOUT: Duration = Duration::from_secs(2);

/// Needs several full packets.
const ABOVE_MTU: Traffic = Traffic { value_bytes: 8 << 10, pause: Duration::from_millis(200) };

/// Up to 50 Mbit/s, on a link of `SLOW_KBIT`.
const FLOOD: Traffic = Traffic { value_bytes: 256 << 10, pause: Duration::from_millis(40) };
const SLOW_KBIT: u32 = 1_000;
const FLOOD_WITHIN: Duration = Duration::from_secs(180);
/// A checkpoint is due after 1/16 of a disk, and 1/8 is kept for a member that lags. The rest allows
/// for sled's overhead, and for databases that are only partly purged.
const LOG_BYTES_MAX: u64 = VOLUME_BYTES / 3;

/// Up to 4 Mbit/s, on a link of `SUFFICIENT_KBIT`.
const STEADY: Traffic = Traffic { value_bytes: 64 << 10, pause: Duration::from_millis(130) };
const SUFFICIENT_KBIT: u32 = 16_000;
const CATCH_UP_WITHIN: Duration = Duration::from_secs(90);

#[derive(Clone, Copy)]
struct Traffic {
    value_bytes: usize,
    /// The time between two writes.
    pause: Duration,
}

/// Writes large values through each healthy member in turn.
struct Writer {
    clients: Vec<Client>,
    value: Vec<u8>,
    pause: Duration,
    acknowledged_bytes: u64,
}

impl Writer {
    fn new(world: &World, impaired: &Node, traffic: Traffic) -> Self {
        let client = |host| Client::new(host, Reads::Linearizable, TIMEOUT);
        Self {
            clients: others(world, impaired).map(client).collect(),
            // Random, so that compression could not shrink it.
            value: rand::random_iter().take(traffic.value_bytes).collect(),
            pause: traffic.pause,
            acknowledged_bytes: 0,
        }
    }

    /// Returns whether the write was acknowledged.
    async fn write(&mut self) -> bool {
        self.clients.rotate_left(1);
        let client = &mut self.clients[0];
        let request = client.request(PutRequest {
            key: Some(entry("large")),
            value: self.value.clone().into(),
            ..PutRequest::default()
        });
        let put = client.ask(Effect::Write, |mut store| async move {
            Ok(((), stamp(store.put(request).await?.into_inner().header.as_ref())?))
        });

        let is_acknowledged = matches!(put.await, Step::Ok { .. });
        if is_acknowledged {
            self.acknowledged_bytes += self.value.len() as u64;
        }
        sleep(self.pause).await;
        is_acknowledged
    }
}

/// Drops the large packets that a member sends to the others, which must keep committing large
/// entries. The liveness check judges small writes and reads.
pub(super) async fn lose_large_packets(
    world: &World,
    fault: FaultId,
    span: &Span,
    node: &Node,
) -> anyhow::Result<()> {
    let mut ways = CutSet::default();
    others(world, node).for_each(|other| ways.one_way(Host::Node(node.host), Host::Node(other)));
    world.firewall.disturb(fault, Disturbance::LoseLarge(ways)).await?;

    let mut writer = Writer::new(world, node, ABOVE_MTU);
    let mut acknowledged_at = Instant::now();
    let mut outage = Duration::ZERO;
    while span.goes_on() {
        let is_acknowledged = writer.write().await;
        outage = outage.max(acknowledged_at.elapsed());
        if is_acknowledged {
            acknowledged_at = Instant::now();
        }
    }

    eprintln!("mtu: large writes paused for at most {outage:.1?}");
    if outage > STALL_DETECTION + BOUND {
        world.accuse(node, format!("its lost packets stopped large writes for {outage:.0?}"));
    }
    world.firewall.heal(fault).await
}

/// Gives a follower a link that cannot carry the writes, and then one that can. Takes as long as
/// that needs, even beyond the end of the run.
pub(super) async fn slow_follower(world: &World, span: &Span, node: &Node) -> anyhow::Result<()> {
    bandwidth::limit(node.host, SLOW_KBIT).await?;
    let flooded = span.abandon.run_until_cancelled(flood(world, node)).await;
    bandwidth::lift(node.host).await?;
    flooded.transpose()?;

    bandwidth::limit(node.host, SUFFICIENT_KBIT).await?;
    span.abandon.run_until_cancelled(catch_up(world, node)).await;
    bandwidth::lift(node.host).await
}

/// Writes twice as much as any member's log may hold.
async fn flood(world: &World, slow: &Node) -> anyhow::Result<()> {
    let mut writer = Writer::new(world, slow, FLOOD);
    let began = Instant::now();
    let mut peak = 0;
    while writer.acknowledged_bytes < 2 * LOG_BYTES_MAX {
        writer.write().await;
        let written = writer.acknowledged_bytes >> 20;
        ensure!(began.elapsed() < FLOOD_WITHIN, "wrote only {written} MiB in {FLOOD_WITHIN:?}");

        for node in world.cluster.on(world.cluster.founders()) {
            let bytes = node.volume.log_bytes().context("measure the log")?;
            peak = peak.max(bytes);
            if bytes > LOG_BYTES_MAX {
                let mib = LOG_BYTES_MAX >> 20;
                world
                    .accuse(node, format!("its log exceeded {mib} MiB while {} lagged", slow.host));
                return Ok(());
            }
        }
    }
    eprintln!("slow_follower: the largest log took {} MiB", peak >> 20);
    Ok(())
}

/// Keeps writing until the follower serves a linearizable read, for which it must have caught up.
async fn catch_up(world: &World, slow: &Node) {
    let began = Instant::now();
    let mut writer = Writer::new(world, slow, STEADY);
    let write = async {
        while began.elapsed() < CATCH_UP_WITHIN {
            writer.write().await;
        }
    };

    let mut reader = Client::new(slow.host, Reads::Linearizable, TIMEOUT);
    let read = async {
        while !matches!(reader.look().await, Step::Ok { .. }) {
            sleep(STEADY.pause).await;
        }
    };

    tokio::select! {
        () = read => eprintln!("slow_follower: caught up after {:.1?}", began.elapsed()),
        () = write => world.accuse(slow, format!("did not catch up within {CATCH_UP_WITHIN:?}")),
    }
}

fn others(world: &World, node: &Node) -> impl Iterator<Item = MemberId> {
    world.cluster.founders().iter().copied().filter(|host| *host != node.host)
}
