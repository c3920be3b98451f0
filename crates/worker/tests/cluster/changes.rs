//! Messages flow while everything about their network changes: none is lost, and each counts once.

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use quorate_core::{
    ConnectionPolicy, NetworkSpec, Parallelism, PartitionId, PartitionPolicy, Process as Described,
    ProcessEdge, Record as Stored,
};
use quorate_testkit::internal::DEADLINE;
use quorate_worker::{Components, Failure, Message, Output, Process, Record, Source};
use tokio::time::{Instant, sleep};

use crate::{Cluster, name};

const KEYS: u64 = 50;
/// One message in so many is refused.
const REFUSED: u64 = 1_000;
const MOVES: usize = 20;
/// How often messages were looked at.
static SEEN: AtomicU64 = AtomicU64::new(0);
/// How many messages the source may have handed in by now.
static ALLOWED: AtomicU64 = AtomicU64::new(0);

/// How many messages there are.
fn records() -> u64 {
    if std::env::var_os("QUORATE_LONG").is_some() { 1_000_000 } else { 20_000 }
}

struct Numbers(u64);

impl Source for Numbers {
    async fn next(&mut self) -> Result<Option<Record>, Failure> {
        while self.0 >= ALLOWED.load(Ordering::Relaxed) {
            if self.0 >= records() {
                return Ok(None);
            }
            sleep(Duration::from_millis(5)).await;
        }
        self.0 += 1;
        let (number, key) = (self.0.to_string(), format!("k{}", self.0 % KEYS));
        Ok(Some(Record::new(number.clone()).key(key).position(number)))
    }
}

/// Refuses some.
struct Check;

impl Process for Check {
    async fn handle(&mut self, message: &Message, output: &mut Output) -> Result<(), Failure> {
        SEEN.fetch_add(1, Ordering::Relaxed);
        let number: u64 = std::str::from_utf8(&message.data)?.parse()?;
        if number.is_multiple_of(REFUSED) {
            return Err(Failure::refuse("it is one of those"));
        }
        output.send("out", message.data.clone()).key(message.key.clone());
        Ok(())
    }
}

/// Counts the messages of each key.
struct Count;

impl Process for Count {
    const KEEPS_STATE: bool = true;

    async fn handle(&mut self, message: &Message, output: &mut Output) -> Result<(), Failure> {
        let before = output.parsed_state::<u64>()?.unwrap_or(0);
        output.save((before + 1).to_string());
        output.send("out", message.data.clone()).key(message.key.clone());
        Ok(())
    }
}

struct End;

impl Process for End {
    async fn handle(&mut self, _: &Message, _: &mut Output) -> Result<(), Failure> {
        Ok(())
    }
}

fn components() -> Components {
    let open = |position: Option<&[u8]>| match position {
        Some(position) => Ok(Numbers(std::str::from_utf8(position)?.parse()?)),
        None => Ok(Numbers(0)),
    };
    Components::default()
        .source("numbers", open)
        .process("check", || Check)
        .process("count", || Count)
        .process("end", || End)
}

/// The network in two partitions, with so many instances of what can have several.
fn network(instances: u32) -> NetworkSpec {
    let process = |id: &str| Described::new(name(id), id);
    let several = Parallelism { min: instances, max: instances };
    let scaled = |id: &str| Described { parallelism: several, ..process(id) };
    let edge = |from, to| ProcessEdge { from: name(from), to: name(to), rate: 1 };
    NetworkSpec {
        processes: vec![scaled("check"), scaled("count"), process("end"), process("numbers")],
        connections: vec![edge("check", "count"), edge("count", "end"), edge("numbers", "check")],
        policy: PartitionPolicy { partitions: 2, ..PartitionPolicy::default() },
        connection: ConnectionPolicy::default(),
    }
}

/// The number that an entry begins with.
async fn number(cluster: &Cluster, key: &str) -> u64 {
    let found = cluster.client.get(format!("networks/net/{key}")).await.unwrap().value;
    let Some(Stored::Entry(entry)) = found.map(|found| found.value.clone()) else { return 0 };
    let text = String::from_utf8(entry.value.to_vec()).unwrap();
    text.split(' ').next().unwrap().parse().unwrap()
}

/// What is done to the network while messages flow.
#[derive(Debug, Clone, Copy)]
enum Change {
    Kill,
    Start,
    Move(usize),
    Split,
    Merge,
    Instances(u32),
}

impl Cluster {
    async fn change(&mut self, change: Change) {
        let client = self.client.clone();
        let partition = |index| PartitionId::new(name("net"), index);
        match change {
            Change::Kill => self.kill("w1").await,
            Change::Start => self.worker("w4", components()),
            Change::Move(turn) => {
                let all = client.list_partitions(Some(&name("net"))).await.unwrap().value;
                let id = all[turn % all.len()].0.clone();
                client.move_partitions(vec![id], None).await.unwrap();
            }
            Change::Split => drop(client.split_partition(&partition(0), 2).await.unwrap()),
            Change::Merge => {
                drop(client.merge_partitions(vec![partition(0), partition(2)]).await.unwrap());
            }
            Change::Instances(count) => {
                drop(client.apply_network(&name("net"), network(count)).await.unwrap());
            }
        }
    }
}

/// Waits until so many messages are finished. The deadline restarts at any progress.
async fn finished(cluster: &Cluster, wanted: u64) {
    let (mut last, mut last_at) = (0, Instant::now());
    while last < wanted {
        let now = number(cluster, "position/numbers").await;
        if now > last {
            (last, last_at) = (now, Instant::now());
        }
        if last_at.elapsed() > DEADLINE {
            panic!("{last} of {wanted} are finished\n{}", cluster.describe().await);
        }
        sleep(Duration::from_millis(10)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn nothing_is_lost_while_a_network_changes() {
    let mut cluster = Cluster::start().await;
    cluster.client.apply_network(&name("net"), network(1)).await.unwrap();
    for worker in ["w1", "w2", "w3"] {
        cluster.worker(worker, components());
    }
    let mut changes = vec![Change::Kill, Change::Start];
    changes.extend((0..MOVES / 2).map(Change::Move));
    changes.extend([Change::Split, Change::Merge, Change::Instances(3), Change::Instances(2)]);
    changes.extend((MOVES / 2..MOVES).map(Change::Move));
    let (records, count, began) = (records(), changes.len() as u64, Instant::now());
    for (turn, change) in (0..).zip(changes) {
        // So that messages flow while it happens.
        ALLOWED.store(records * (turn + 1) / count, Ordering::Relaxed);
        finished(&cluster, records * (2 * turn + 1) / (2 * count)).await;
        cluster.change(change).await;
    }
    finished(&cluster, records).await;
    let mut counted = 0;
    for key in 0..KEYS {
        counted += number(&cluster, &format!("state/count/k{key}")).await;
    }
    let failed = records / REFUSED;
    let seen = SEEN.load(Ordering::Relaxed);
    let report = format!(
        "{records} messages handed in: {counted} counted, {failed} refused, {} handled again, in {:.0?}",
        seen - records,
        began.elapsed()
    );
    assert_eq!(counted + failed, records, "{report}");
    // The runner shows it when it is asked for.
    std::io::Write::write_all(&mut std::io::stdout(), (report + "\n").as_bytes()).unwrap();
    cluster.end().await;
}
