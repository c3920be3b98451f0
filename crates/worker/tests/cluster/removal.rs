//! A partition that is removed from a running network finishes its messages, and no other process stops.

use std::{sync::Arc, time::Duration};

use quorate_control::network::{Planned, plan_apply};
use quorate_core::{NetworkSpec, PartitionPolicy, Process as Described, ProcessEdge};
use quorate_plan::Strategies;
use quorate_testkit::internal::{DEADLINE, until};
use quorate_worker::{
    BatchOptions, BatchProcess, Components, Failure, Message, Output, Record, Source, WorkerEvent,
};
use tokio::{
    sync::Notify,
    time::{Instant, timeout},
};

use crate::{Cluster, name};

/// Reads one record, and notifies when the worker has taken it.
struct Once {
    record: Option<Record>,
    taken: Arc<Notify>,
}

impl Source for Once {
    async fn next(&mut self) -> Result<Option<Record>, Failure> {
        if self.record.is_none() {
            self.taken.notify_one();
            std::future::pending::<()>().await;
        }
        Ok(self.record.take())
    }
}

struct Sink;

impl BatchProcess for Sink {
    async fn handle(&mut self, _: &[&Message], _: &mut Output) -> Result<(), Failure> {
        Ok(())
    }
}

fn network(
    processes: Vec<Described>,
    connections: Vec<ProcessEdge>,
    partitions: u32,
) -> NetworkSpec {
    let policy = PartitionPolicy { partitions, ..PartitionPolicy::default() };
    NetworkSpec { processes, connections, policy, connection: Default::default() }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_removed_partition_flushes_its_batch_and_saves_its_offset_before_its_release() {
    let mut cluster = Cluster::start().await;
    let taken = Arc::new(Notify::new());
    let of_source = taken.clone();
    let open = move |_: Option<&[u8]>| {
        Ok(Once { record: Some(Record::new("one").position("1")), taken: of_source.clone() })
    };
    // Only a flush ends this batch.
    let batch = BatchOptions { messages_max: 100, wait: Duration::from_secs(3_600) };
    let components =
        Components::default().source("once", open).configured_batches("sink", batch, |_| Sink);
    cluster.worker("w1", components);

    let together =
        |id: &str| Described { affinity: Some(name("g")), ..Described::new(name(id), id) };
    let stays = Described::new(name("stays"), "sink");
    let edge = ProcessEdge { from: name("once"), to: name("sink"), rate: 1 };
    let whole = network(vec![together("once"), together("sink"), stays.clone()], vec![edge], 2);
    cluster.client.apply_network(&name("net"), whole).await.unwrap();
    timeout(DEADLINE, taken.notified()).await.unwrap();

    // A deployment would drain the network first, and leave nothing to flush.
    let coordinator = cluster.node.coordinator();
    let rest = network(vec![stays], Vec::new(), 1);
    let planned = plan_apply(&coordinator.view().state, &Strategies::builtin(), &name("net"), rest);
    let Planned::Change(command, _) = planned.unwrap() else { panic!("no change") };
    coordinator.propose(command, Instant::now() + DEADLINE).await.unwrap().outcome.result.unwrap();

    let partitions = async || cluster.client.list_partitions(None).await.unwrap().value.len();
    until("the release", async || partitions().await == 1).await;
    let offset = cluster.client.get("networks/net/position/once").await.unwrap().value.unwrap();
    let quorate_core::Record::Entry(offset) = &offset.value else { panic!("{offset:?}") };
    assert!(offset.value.starts_with(b"1"), "{offset:?}");
    let has_stopped = cluster.events.lock().iter().any(|(_, event)| {
        matches!(event, WorkerEvent::Stopped { process, .. } if process.as_str() == "stays")
    });
    assert!(!has_stopped);
    cluster.end().await;
}
