//! Sources with positions and saved state: each message counts once, whatever becomes of workers.

use quorate_core::Record as Stored;
use quorate_testkit::internal::until;
use quorate_worker::{Components, Failure, Message, Output, Process, Record, Source};

use crate::{Cluster, name};

const RECORDS: u64 = 20_000;

/// Numbers from 1 on.
struct Numbers(u64);

impl Source for Numbers {
    async fn next(&mut self) -> Result<Option<Record>, Failure> {
        self.0 += 1;
        let (number, key) = (self.0.to_string(), format!("k{}", self.0 % 5));
        Ok((self.0 <= RECORDS).then(|| Record::new(number.clone()).key(key).position(number)))
    }
}

/// Counts the messages of each key.
struct Count;

impl Process for Count {
    const KEEPS_STATE: bool = true;

    async fn handle(&mut self, _: &Message, output: &mut Output) -> Result<(), Failure> {
        let before = output.parsed_state::<u64>()?.unwrap_or(0);
        output.save((before + 1).to_string());
        Ok(())
    }
}

fn components() -> Components {
    let open = |position: Option<&[u8]>| match position {
        Some(position) => Ok(Numbers(std::str::from_utf8(position)?.parse()?)),
        None => Ok(Numbers(0)),
    };
    Components::default().source("numbers", open).process("count", || Count)
}

async fn counts(cluster: &Cluster) -> Vec<u64> {
    let mut counts = Vec::new();
    for key in 0..5 {
        let found = cluster.client.get(format!("networks/net/state/count/k{key}")).await.unwrap();
        let count = match found.value.as_ref().map(|record| &record.value) {
            Some(Stored::Entry(entry)) => {
                std::str::from_utf8(&entry.value).unwrap().parse().unwrap()
            }
            _ => 0,
        };
        counts.push(count);
    }
    counts
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn counts_are_exact_though_workers_die_and_partitions_move() {
    let mut cluster = Cluster::secured().await;
    cluster
        .apply("net", &[("source", "numbers"), ("count", "count")], &[("source", "count")])
        .await;
    for worker in ["w1", "w2"] {
        cluster.worker(worker, components());
    }
    let reach = async |cluster: &Cluster, fifths: u64| {
        let wanted = RECORDS * fifths / 5;
        let is_reached = async || counts(cluster).await.iter().sum::<u64>() >= wanted;
        until(&format!("{wanted} of {RECORDS} are counted"), is_reached).await;
    };
    reach(&cluster, 1).await;
    cluster.kill("w1").await;
    reach(&cluster, 2).await;
    cluster.worker("w3", components());
    reach(&cluster, 3).await;
    let partitions = [0, 1].map(|index| quorate_core::PartitionId::new(name("net"), index));
    let moved = async || cluster.client.move_partitions(partitions.to_vec(), None).await.is_ok();
    until("w3 has registered, so the move is accepted", moved).await;
    reach(&cluster, 4).await;
    reach(&cluster, 5).await;
    assert_eq!(counts(&cluster).await, [RECORDS / 5; 5]);
    cluster.end().await;
}
