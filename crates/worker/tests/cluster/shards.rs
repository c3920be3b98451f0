//! Resharding under load, with TLS and least-privilege roles: counts stay exact and keys stay in order.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::atomic::Ordering,
};

use quorate_testkit::internal::until;
use quorate_worker::WorkerEvent;

use crate::{name, rig::Rig};

/// Messages in each phase.
const ROUND: u64 = 1_000;

impl Rig {
    /// The workers that own the shards of a process.
    pub(crate) async fn hosts(&self, process: &str) -> Vec<String> {
        let partitions = self.cluster.client.list_partitions(None).await.unwrap().value;
        let hosts = partitions.iter().map(|(_, it)| &it.value).filter_map(|partition| {
            partition.processes.iter().find(|it| it.id.as_str().starts_with(process))?;
            Some(partition.owner.as_ref()?.worker.to_string())
        });
        hosts.collect()
    }

    async fn has_started(&self, id: &str) {
        let is_it = |(_, event): &(_, WorkerEvent)| matches!(event, WorkerEvent::Started { process, .. } if process.as_str() == id);
        until(id, async || self.cluster.events.lock().iter().any(is_it)).await;
    }

    fn assert_first_deliveries_are_in_key_order(&self) {
        let (mut seen, mut last) = (BTreeSet::new(), BTreeMap::new());
        for message in self.controls.delivered.lock().iter().filter(|it| seen.insert(it.id)) {
            let number: u64 = std::str::from_utf8(&message.data).unwrap().parse().unwrap();
            let before = last.insert(message.key.clone(), number);
            assert!(before < Some(number), "{number} came after {before:?}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn resharding_keeps_counts_and_key_order_while_a_worker_dies() {
    let mut rig = Rig::without_workers().await;
    for worker in ["w1", "w2", "w3", "w4"] {
        rig.worker(worker);
    }
    until("all workers are registered", async || {
        rig.cluster.client.list_workers().await.unwrap().value.len() == 4
    })
    .await;
    let mut fed = 0;
    for (first, second) in [(1, 1), (4, 1), (2, 3), (1, 2)] {
        let stages = [format!("count1 shards = {first}"), format!("count2 shards = {second}")];
        if first == 2 {
            let hosts = rig.hosts("count1").await;
            assert_eq!(BTreeSet::from_iter(&hosts).len(), 4, "{hosts:?}");
            rig.cluster.kill(&hosts[1]).await;
        }
        rig.apply("", &["log", "key", &stages[0], &stages[1], "sink"]).await;
        rig.set_down(false);
        rig.feed(fed..fed + ROUND);
        rig.reaches("position/log", fed + ROUND).await;
        // The next reshard finds messages that are counted and not finished.
        rig.set_down(true);
        rig.feed(fed + ROUND..fed + 2 * ROUND);
        rig.reaches("state/count2/", fed + ROUND + 1).await;
        fed += 2 * ROUND;
    }
    rig.set_down(false);
    rig.reaches("position/log", fed).await;
    assert_eq!((rig.sum("state/count1/").await, rig.sum("state/count2/").await), (fed, fed));
    assert_eq!((rig.distinct_ids() as u64, rig.letters().await.len()), (fed, 0));
    rig.assert_first_deliveries_are_in_key_order();
    rig.cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn callers_and_dead_letters_use_the_logical_name() {
    let rig = Rig::start().await;
    rig.apply("", &["count shards = 3", "sink shards = 2"]).await;
    let (caller, mut sent) = (rig.caller("count").await, Vec::new());
    rig.set_down(true);
    for number in 0..100 {
        let key = if number % 10 == 0 { String::new() } else { (number % 10).to_string() };
        sent.push(caller.send(key, number.to_string()).await.unwrap());
    }
    rig.reaches("state/count/", 100).await;
    rig.apply("dead_letter_overflow = 'drop'", &["count shards = 2", "sink shards = 3"]).await;
    rig.set_down(false);
    for sending in sent {
        sending.finished().await.unwrap();
    }
    assert_eq!((rig.sum("state/count/").await, rig.distinct_ids()), (100, 100));
    rig.assert_first_deliveries_are_in_key_order();

    rig.controls.refuses.store(true, Ordering::SeqCst);
    for number in 0..30 {
        caller.send(number.to_string(), "x").await.unwrap().finished().await.unwrap_err();
    }
    let letters = rig.letters().await;
    assert_eq!((letters.len(), rig.sum("overflow/sink").await), (20, 10), "one queue for all");
    rig.controls.refuses.store(false, Ordering::SeqCst);
    let sink = rig.caller(&letters[0].process).await;
    for letter in &letters {
        letter.resend(&sink).await.finished().await.unwrap();
    }
    let exported = rig.cluster.client.get_definition(&name("net")).await.unwrap().value;
    assert_eq!((exported.spec.processes.len(), exported.spec.policy.partitions), (2, 1));
    rig.cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn batches_can_be_sharded_and_a_sharded_source_reads_once() {
    let rig = Rig::start().await;
    rig.apply("", &["log", "key", "batch shards = 2", "count", "sink"]).await;
    rig.set_down(true);
    rig.feed(0..300);
    rig.reaches("state/count/", 300).await;
    rig.apply("", &["log shards = 2", "key", "batch shards = 3", "count", "sink"]).await;
    rig.has_started("batch--shard-2-of-3").await;
    rig.set_down(false);
    rig.feed(300..400);
    rig.reaches("position/log", 400).await;
    assert_eq!(rig.sum("state/count/").await, 400);
    rig.alerts("source_failing/net/log--shard-1-of-2", "cannot be sharded").await;
    rig.cluster.end().await;
}
