//! Leaders come and go while a network works evenly: none of them changes anything.

use std::{sync::atomic::Ordering, time::Duration};

use anyhow::Result;
use quorate_control::coordinator::Coordinator;
use quorate_core::{
    ConnectionPolicy, MemberId, Name, NetworkSpec, Parallelism, Partition, PartitionPolicy,
    Process, ProcessEdge, Throughput,
};
use quorate_testkit::{TestCluster, internal::until};
use quorate_worker::Worker;
use tokio::sync::oneshot;

use crate::dataflow::running::{CONTROLLERS, done, load::Load, options};

/// Messages a second: an instance works for a fortieth of its time, or for some more when others use the machine.
const EVEN: u64 = 5;
const LEADERS: u64 = 100;
/// How often each leader looks before the next one comes: it does nothing at its first look.
const LOOKS: u64 = 3;
/// Short intervals and no cooldowns: a change that a new leader would make shows within its term.
const SETTINGS: [(&str, &str); 7] = [
    ("balance_cooldown_ms", "0"),
    ("balance_interval_ms", "100"),
    ("scale_down_stabilisation_ms", "0"),
    ("scale_interval_ms", "100"),
    ("split_cooldown_ms", "0"),
    ("split_enabled", "1"),
    ("split_interval_ms", "100"),
];

fn network() -> Result<NetworkSpec> {
    let slow = Process {
        parallelism: Parallelism { min: 1, max: 8 },
        ..Process::new(Name::new("slow")?, "slow")
    };
    let (from, to) = (Name::new("source")?, Name::new("slow")?);
    Ok(NetworkSpec {
        processes: vec![slow, Process::new(Name::new("source")?, "source")],
        connections: vec![ProcessEdge { from, to, rate: 1 }],
        policy: PartitionPolicy { partitions: 2, ..PartitionPolicy::default() },
        connection: ConnectionPolicy::default(),
    })
}

/// Waits until all controllers of a leader have looked.
async fn look(leader: &Coordinator) {
    let looks = || CONTROLLERS.map(|it| leader.activity().counts(it).looks);
    let before = looks();
    let has_looked = async || looks().iter().zip(before).all(|(now, before)| now - before >= LOOKS);
    until("the leader's controllers run", has_looked).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_hundred_leaders_change_nothing_under_even_load() -> Result<()> {
    let cluster = TestCluster::start(3).await?;
    let client = cluster.client()?;
    for (name, value) in SETTINGS {
        client.put_setting(&Name::new(name)?, value).await?;
    }
    let load = Load::new(EVEN, Duration::from_millis(5));
    let mut workers = Vec::new();
    for name in ["w1", "w2"] {
        let (end, ended) = oneshot::channel::<()>();
        let worker = Worker::new(client.clone(), Name::new(name)?, options(), load.components());
        workers.push((end, tokio::spawn(worker.run(async { drop(ended.await) }, |_| {}))));
    }
    client.apply_network(&Name::new("net")?, network()?).await?;
    until("messages are sent", async || load.sent.load(Ordering::SeqCst) >= 3 * EVEN).await;
    // What exchanges messages comes together first.
    let leader = cluster.coordinator(cluster.leader().await?)?;
    let settled = until("the network settles", async || {
        let at = leader.view().state.revision();
        for _ in 0..LOOKS {
            look(&leader).await;
        }
        let state = &leader.view().state;
        let is_measured = state.all::<Throughput>().count() == 2;
        // More than one instance, from a busy moment, would be taken back later.
        let mut placed = state.all::<Partition>().flat_map(|(_, partition)| &partition.processes);
        let has_one_each = placed.all(|process| process.parallelism == 1);
        (is_measured && has_one_each && done(state, at).is_empty()).then_some(at)
    })
    .await;
    for turn in 0..LEADERS {
        let next = MemberId(turn % 3 + 1);
        client.transfer_leader(Some(next)).await?;
        let leader = cluster.coordinator(next)?;
        look(&leader).await;
        let done = done(&leader.view().state, settled);
        assert_eq!(done, Vec::<String>::new(), "leader {turn}");
    }
    load.rate.store(0, Ordering::SeqCst);
    until("all messages arrive", async || load.left() == 0).await;
    assert_eq!(load.again.load(Ordering::SeqCst), 0, "nothing was interrupted");
    for (end, running) in workers {
        drop(end);
        running.await??;
    }
    cluster.shutdown().await;
    Ok(())
}
