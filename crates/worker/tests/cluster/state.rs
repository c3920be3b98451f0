//! Sources with positions and saved state: each message counts once, whatever becomes of workers.

use std::time::Duration;

use quorate_core::Record as Stored;
use quorate_worker::{Components, Failure, Message, Output, Process, Record, Source};
use tokio::time::{Instant, sleep};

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
async fn counts_are_exact_though_workers_die_and_partitions_move() {
    let mut cluster = Cluster::secured().await;
    cluster
        .apply("net", &[("source", "numbers"), ("count", "count")], &[("source", "count")])
        .await;
    for worker in ["w1", "w2"] {
        cluster.worker(worker, components());
    }
    let began = Instant::now();
    let mut step = 0;
    loop {
        let sum: u64 = counts(&cluster).await.iter().sum();
        if sum >= RECORDS * step / 5 {
            match step {
                1 => cluster.kill("w1").await,
                2 => cluster.worker("w3", components()),
                3 => {
                    let partitions = [0, 1]
                        .map(|index| quorate_core::PartitionId { network: name("net"), index });
                    cluster.client.move_partitions(partitions.into(), None).await.unwrap();
                }
                5 => break,
                _ => {}
            }
            step += 1;
        }
        assert!(began.elapsed() < Duration::from_secs(100), "{sum} of {RECORDS} were counted");
        sleep(Duration::from_millis(20)).await;
    }
    assert_eq!(counts(&cluster).await, [RECORDS / 5; 5]);
    cluster.end().await;
}
