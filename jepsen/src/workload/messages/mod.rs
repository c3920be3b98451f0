//! Messages through a network whose workers are struck, whose partitions move, and which is cut anew and changed.
//!
//! Owns the workers, which are those of the worker library, each on a thread of its own, or those of the Python package: they stand still for longer than their
//! session lives, are gone from one moment to the next, or leave, and come back under the same name. What their processes do is
//! written down. Must not know the rules.
//!
//! ```text
//!   numbers (a source) -> work (refuses some) -> [detour1] -> count (saves state) -> sink
//!   posts (an HTTP source) -> [detour2] -> tally (saves state) -> store (refuses all, for a long time)
//! ```
//!
//! The detours are inserted and removed while messages flow. Sources and dead-letter queues have their default settings.

mod posts;
mod python;
mod worker;

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use quorate_client::{Client as Library, entries};
use quorate_core::{
    Name, NetworkSpec, Parallelism, PartitionId, PartitionPolicy, Process, ProcessEdge, Record,
};
use quorate_worker::failed_prefix;
use rand::{RngExt, SeedableRng, rngs::StdRng};
use tokio::{task::JoinSet, time::sleep};
use tokio_util::sync::CancellationToken;

use super::{
    Load, Patience, Settling,
    bench::{Bench, apart},
    register::Registers,
};
use crate::history::{
    What,
    message::{KEYS, MessageEvent, Rest, key_of},
};
use posts::Posts;
use python::PythonWorker;
use worker::Worker;

const NETWORK: &str = "flow";
const CHAINS: [&[&str]; 2] =
    [&["numbers", "work", "detour1", "count", "sink"], &["posts", "detour2", "tally", "store"]];
const WORKERS: usize = 3;
/// How often something is done to the network.
const CHANGE_EVERY: Duration = Duration::from_secs(4);
/// How often a condition is looked at again.
const LOOK_EVERY: Duration = Duration::from_millis(200);

/// How far the source is, whoever runs it.
#[derive(Debug, Default)]
struct Supply {
    /// The highest number that was handed in.
    handed_in: AtomicU64,
    /// No number after this one is handed in; 0: there is no end.
    last: AtomicU64,
}

/// See the module.
pub(crate) struct Messages {
    bench: Arc<Bench>,
    registers: Arc<Registers>,
    supply: Arc<Supply>,
    /// They work until everything has settled.
    workers: JoinSet<()>,
    stop_workers: CancellationToken,
}

impl Messages {
    /// Nobody works yet.
    pub(crate) fn new(registers: Arc<Registers>, bench: Arc<Bench>) -> Self {
        let (workers, stop_workers) = (JoinSet::new(), CancellationToken::new());
        Self { bench, registers, supply: Arc::default(), workers, stop_workers }
    }
}

impl Load for Messages {
    fn start(&mut self, clients: &mut JoinSet<()>, stop: &CancellationToken) {
        self.registers.start(clients, stop);
        let posts = Arc::new(Posts::new(WORKERS).expect("the loopback address has free ports"));
        for (number, (habit, address)) in
            self.bench.habits.iter().zip(posts.addresses()).enumerate()
        {
            let (bench, supply) = (self.bench.clone(), self.supply.clone());
            let (name, seed) = (name(&format!("w{}", number + 1)), habit.seed);
            let (calm, stop) = (stop.clone(), self.stop_workers.clone());
            if bench.python.is_some() {
                let worker = PythonWorker { bench, name, address, seed, supply, calm, stop };
                self.workers.spawn(worker.live());
            } else {
                let worker = Worker::new(bench, name, address, seed, supply, calm, stop);
                self.workers.spawn(apart(move || worker.live()));
            }
        }
        for _ in 0..posts::CLIENTS {
            clients.spawn(posts.clone().post(self.bench.clone(), stop.clone()));
        }
        let operator = posts::operate(self.bench.clone(), self.stop_workers.clone());
        self.workers.spawn(async move {
            operator.await;
            // The ports stay reserved while workers run.
            drop(posts);
        });
        let seed = self.bench.habits.first().map_or(0, |habit| habit.seed);
        clients.spawn(changes(self.bench.clone(), seed, stop.clone()));
    }

    /// Ends the source, and waits until everything is finished.
    fn settle(&mut self, patience: Patience) -> Settling<'_> {
        Box::pin(async move {
            self.registers.settle(patience.clone()).await;
            // Some more, so that whoever is about to hand one in is below it.
            let last = self.supply.handed_in.load(Ordering::SeqCst) + 100;
            self.supply.last.store(last, Ordering::SeqCst);
            if let Ok(client) = self.bench.library() {
                while patience.is_left() && position(&client).await != Some(last) {
                    sleep(LOOK_EVERY).await;
                }
                if posts::list_failed(&self.bench, &client).await.is_some()
                    && let Some(rest) = rest(&client, last).await
                {
                    self.bench.recorder.add(What::Message(MessageEvent::Rest(rest)));
                }
            }
            self.stop_workers.cancel();
            while self.workers.join_next().await.is_some() {}
        })
    }
}

/// The stored position of the source.
async fn position(client: &Library) -> Option<u64> {
    number(client, format!("networks/{NETWORK}/position/numbers")).await
}

/// The number that an entry begins with.
async fn number(client: &Library, key: String) -> Option<u64> {
    let found = client.get(key).await.ok()?.value?;
    let Record::Entry(entry) = &found.value else { return None };
    std::str::from_utf8(&entry.value).ok()?.split(' ').next()?.parse().ok()
}

async fn rest(client: &Library, handed_in: u64) -> Option<Rest> {
    let position = position(client).await?;
    let mut counts = std::collections::BTreeMap::new();
    for key in (0..KEYS).map(key_of) {
        if let Some(count) = number(client, format!("networks/{NETWORK}/state/count/{key}")).await {
            counts.insert(key, count);
        }
    }
    let failed = entries(failed_prefix(&name(NETWORK), Some(&name("work"))).into_bytes());
    let failed = client.count(failed).await.ok()?.value;
    Some(Rest { handed_in, position, counts, failed, posts: posts::counts(client).await? })
}

fn name(text: &str) -> Name {
    Name::new(text).expect("letters and digits make a name")
}

/// Makes the network, and then moves its partitions, cuts it anew, scales it and changes its paths. What is refused, or has no answer, is another
/// one's turn.
async fn changes(bench: Arc<Bench>, seed: u64, stop: CancellationToken) {
    let (Ok(client), mut rng) = (bench.library(), StdRng::seed_from_u64(seed)) else { return };
    let mut has_detours = false;
    while !stop.is_cancelled()
        && client.apply_network(&name(NETWORK), spec(3, 1, has_detours)).await.is_err()
    {
        sleep(LOOK_EVERY).await;
    }
    while !stop.is_cancelled() {
        tokio::select! {
            () = sleep(CHANGE_EVERY) => {}
            () = stop.cancelled() => break,
        }
        match rng.random_range(0..4) {
            choice @ (0 | 1) => {
                has_detours ^= choice == 1;
                let (partitions, instances) = (rng.random_range(1..=4), rng.random_range(1..=3));
                let apply =
                    client.apply_network(&name(NETWORK), spec(partitions, instances, has_detours));
                // The cluster completes a pending change without its client.
                let _ = stop.run_until_cancelled(apply.into_future()).await;
            }
            _ => {
                let index = rng.random_range(0..3);
                let partition = PartitionId::new(name(NETWORK), index);
                let _ = client.move_partitions(vec![partition], None).await;
            }
        }
    }
    client.close().await;
}

fn spec(partitions: u32, instances: u32, has_detours: bool) -> NetworkSpec {
    let is_present = |id: &&str| has_detours || !id.starts_with("detour");
    let chains = CHAINS.map(|chain| chain.iter().copied().filter(is_present).collect::<Vec<_>>());
    let process = |id: &str| {
        let parallelism = match id {
            "work" | "count" => Parallelism { min: instances, max: instances },
            _ => Parallelism { min: 1, max: 1 },
        };
        Process { parallelism, ..Process::new(name(id), id.trim_end_matches(char::is_numeric)) }
    };
    let edge = |pair: &[&str]| ProcessEdge { from: name(pair[0]), to: name(pair[1]), rate: 1 };
    let strategy = name("round-robin");
    NetworkSpec {
        processes: chains.iter().flatten().map(|id| process(id)).collect(),
        connections: chains.iter().flat_map(|chain| chain.windows(2)).map(edge).collect(),
        policy: PartitionPolicy { partitions, strategy, ..PartitionPolicy::default() },
        connection: quorate_core::ConnectionPolicy::default(),
    }
}
