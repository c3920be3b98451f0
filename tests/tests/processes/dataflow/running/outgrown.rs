//! The load of a network becomes more than one worker can carry, and less again: its partition is split onto another worker,
//! the parts are merged again, and every message arrives.

use std::{collections::BTreeSet, ops::RangeInclusive, sync::atomic::Ordering, time::Duration};

use anyhow::{Context as _, Result, ensure};
use quorate_core::{
    ConnectionPolicy, Name, NetworkSpec, Parallelism, PartitionPolicy, PartitionState, Process,
    ProcessEdge, Resources, Revision,
};
use quorate_testkit::TestCluster;
use quorate_tests::wait::{NotYet, try_until};
use quorate_worker::{Worker, WorkerOptions};
use tokio::sync::oneshot;

use crate::dataflow::running::{done, load::Load, options};

/// Messages a second: two processes need one instance each, then eight each.
const CALM: u64 = 4;
const BUSY: u64 = 100;
/// How many instances a worker has room for.
const CORES: u64 = 10;
/// The cluster looks and reacts in fractions of a second instead of minutes.
const SETTINGS: [(&str, &str); 7] = [
    ("scale_interval_ms", "200"),
    ("scale_up_period_ms", "200"),
    ("scale_down_stabilisation_ms", "1000"),
    ("load_report_interval_ms", "50"),
    ("split_enabled", "1"),
    ("split_interval_ms", "200"),
    ("split_cooldown_ms", "1000"),
];

fn cpus(count: u64) -> Result<Resources> {
    Ok([(Name::new(Resources::CPU_MILLIS)?, 1_000 * count)].into_iter().collect())
}

fn network() -> Result<NetworkSpec> {
    let process = |id: &str, component: &str| -> Result<Process> {
        let (needs, parallelism) = (cpus(1)?, Parallelism { min: 1, max: 8 });
        Ok(Process { needs, parallelism, ..Process::new(Name::new(id)?, component) })
    };
    let edge = |from, to| -> Result<ProcessEdge> {
        Ok(ProcessEdge { from: Name::new(from)?, to: Name::new(to)?, rate: 1 })
    };
    Ok(NetworkSpec {
        processes: vec![
            process("first", "pass")?,
            process("second", "slow")?,
            Process::new(Name::new("source")?, "source"),
        ],
        connections: vec![edge("source", "first")?, edge("first", "second")?],
        policy: PartitionPolicy { partitions: 1, ..PartitionPolicy::default() },
        connection: ConnectionPolicy::default(),
    })
}

/// Waits until there are so many partitions, on two workers if they are several, and at most a fifth of a second of messages
/// is left.
async fn becomes(
    cluster: &TestCluster,
    load: &Load,
    partitions: RangeInclusive<usize>,
    what: &str,
) -> Result<()> {
    let client = cluster.client()?;
    let reached = try_until(async || {
        let all = client.list_partitions(None).await?.value;
        let live = all.iter().filter(|(_, it)| it.value.state != PartitionState::Deleted);
        let owners = live.clone().filter_map(|(_, it)| it.value.owner.clone());
        let owners: BTreeSet<_> = owners.map(|owner| owner.worker).collect();
        let (live, left) = (live.count(), load.left());
        let has_all = partitions.contains(&live) && owners.len() == (*partitions.start()).min(2);
        let keeps_up = left <= load.rate.load(Ordering::SeqCst) / 5;
        ensure!(has_all && keeps_up, NotYet(format!("{live} on {owners:?}, {left} messages left")));
        Ok(())
    });
    let reached = reached.await;
    let view = cluster.coordinator(cluster.leader().await?)?.view();
    reached.with_context(|| format!("{what}: {:#?}", done(&view.state, Revision(1))))
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_network_that_outgrows_its_worker_is_split_and_merged_again() -> Result<()> {
    let cluster = TestCluster::start(3).await?;
    let client = cluster.client()?;
    for (name, value) in SETTINGS {
        client.put_setting(&Name::new(name)?, value).await?;
    }
    let load = Load::new(CALM, Duration::from_millis(50));
    let mut workers = Vec::new();
    for name in ["w1", "w2"] {
        let (end, ended) = oneshot::channel::<()>();
        let mut options = WorkerOptions { capacity: cpus(CORES)?, ..options() };
        // Longer than the gap between calm messages: a sample that one message fills looks busy, and delays the merge.
        options.limits.load_interval = Duration::from_millis(300);
        let worker = Worker::new(client.clone(), Name::new(name)?, options, load.components());
        let running = tokio::spawn(worker.run(async { drop(ended.await) }, |_| {}));
        workers.push((end, running));
    }
    client.apply_network(&Name::new("net")?, network()?).await?;
    becomes(&cluster, &load, 1..=1, "calm").await?;
    load.rate.store(BUSY, Ordering::SeqCst);
    becomes(&cluster, &load, 2..=3, "ten times as much").await?;
    load.rate.store(CALM, Ordering::SeqCst);
    becomes(&cluster, &load, 1..=1, "calm again").await?;
    load.rate.store(0, Ordering::SeqCst);
    becomes(&cluster, &load, 1..=1, "the end").await?;
    assert_eq!(load.left(), 0);
    for (end, running) in workers {
        drop(end);
        running.await??;
    }
    cluster.shutdown().await;
    Ok(())
}
