//! The load of `tests/benchmarks/run heartbeats`: a fleet of workers that use either the library or `PartitionService.Heartbeat`.
//!
//! It prints `idle` once all shards are owned, and waits for a line on its input. Then it moves shards one at a time, and prints the
//! times as JSON. It fails if anything was written while it was idle, or if a shard reaches the wrong worker or has no higher token.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use clap::Parser;
use quorate_client::{Client, ClientConfig, OwnershipEvent, SessionOptions, WorkerProfile};
use quorate_core::{
    Name, PartitionId, SessionId, ShardSetOptions,
    internal::shard_set::{ShardSet, WorkerOptions, worker_name},
};
use quorate_proto::v1::{
    HeartbeatRequest, ShardReport, ShardReportType,
    partition_service_client::PartitionServiceClient,
};
use tokio::{
    sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel},
    task::{JoinSet, spawn_blocking},
    time::{sleep, timeout},
};

const WORKERS_PER_SET: u32 = 40;
const SHARDS_PER_WORKER: u32 = 100;
/// A little more than the share of a worker. So the first workers do not take all shards, and some worker has room for a move.
const CAPACITY: u32 = SHARDS_PER_WORKER + 1;
const EVENT_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Parser)]
struct Args {
    #[arg(long, value_delimiter = ',', required = true)]
    endpoints: Vec<String>,
    /// The number of shard sets, each with 40 workers and 4,000 shards.
    #[arg(long)]
    sets: u32,
    #[arg(long)]
    heartbeats: bool,
    #[arg(long, default_value_t = 100)]
    moves: usize,
}

/// A worker, and where it reports what it learns.
struct Worker {
    set: ShardSet,
    identity: String,
    endpoints: Vec<String>,
    events: UnboundedSender<Event>,
}

enum Event {
    Granted { id: PartitionId, worker: Name, token: i64, at: Instant },
    AskedToRelease { at: Instant },
}

/// The owner and the token of each shard.
type Owners = BTreeMap<PartitionId, (Name, i64)>;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let args = Args::parse();
    let client = Client::new(ClientConfig::new(&args.endpoints).without_exactly_once())?;
    let (sender, events) = unbounded_channel();
    let mut workers = JoinSet::new();
    for number in 0..args.sets {
        let set = ShardSet::new(&format!("set{number}"), WORKERS_PER_SET * SHARDS_PER_WORKER)?;
        client.create_shard_set(&set.name, set.count, ShardSetOptions::default()).await?;
        for index in 0..WORKERS_PER_SET {
            let mut endpoints = args.endpoints.clone();
            endpoints.rotate_left(workers.len() % args.endpoints.len());
            let worker = Worker {
                set: set.clone(),
                identity: format!("w{index}"),
                endpoints,
                events: sender.clone(),
            };
            match args.heartbeats {
                true => workers.spawn(worker.send_heartbeats()),
                false => workers.spawn(worker.use_library()),
            };
            // Workers of a real fleet are not in step.
            sleep(Duration::from_millis(17)).await;
        }
    }

    tokio::select! {
        outcome = measure(&args, &client, events) => outcome,
        Some(ended) = workers.join_next() => ended?.context("a worker has failed"),
    }
}

async fn measure(args: &Args, client: &Client, mut events: UnboundedReceiver<Event>) -> Result<()> {
    let mut owners = Owners::new();
    while owners.len() < (args.sets * WORKERS_PER_SET * SHARDS_PER_WORKER) as usize {
        if let Event::Granted { id, worker, token, .. } = next(&mut events).await? {
            owners.insert(id, (worker, token));
        }
    }

    let log_index = async || anyhow::Ok(client.get("none").await?.header.log_index);
    let mut before = None;
    while before != Some(log_index().await?) {
        before = Some(log_index().await?);
        sleep(Duration::from_secs(10)).await;
    }
    println!("idle");
    spawn_blocking(|| std::io::stdin().read_line(&mut String::new())).await??;
    ensure!(before == Some(log_index().await?), "the log has grown while the fleet was idle");

    let mut times = Vec::new();
    for _ in 0..args.moves {
        sleep(Duration::from_millis(137)).await;
        times.push(move_one(client, &mut owners, &mut events).await?);
    }
    println!("{}", serde_json::to_string(&times)?);
    Ok(())
}

/// Moves a shard of the first set from its fullest worker to its emptiest. Returns the milliseconds until the owner is asked for
/// it, and from then until the next owner has it.
async fn move_one(
    client: &Client,
    owners: &mut Owners,
    events: &mut UnboundedReceiver<Event>,
) -> Result<[f64; 2]> {
    let mut shards = BTreeMap::<&Name, Vec<&PartitionId>>::new();
    for (id, (worker, _)) in owners.iter().take_while(|(id, _)| id.network.as_str() == "set0") {
        shards.entry(worker).or_default().push(id);
    }
    let moved = shards.values().max_by_key(|ids| ids.len()).context("no owner")?[0].clone();
    let target = (*shards.iter().min_by_key(|(_, ids)| ids.len()).context("no owner")?.0).clone();

    let began = Instant::now();
    client.move_partitions(vec![moved.clone()], Some(&target)).await?;
    let mut asked = None;
    loop {
        match next(events).await? {
            Event::AskedToRelease { at } => asked = asked.or(Some(at)),
            Event::Granted { id, worker, token, at } => {
                ensure!(id == moved && worker == target, "{id} was granted to {worker}");
                ensure!(token > owners[&id].1, "the token of {id} has not grown");
                owners.insert(id, (worker, token));
                let asked =
                    asked.context("a shard was granted before its owner was asked for it")?;
                return Ok([asked - began, at - asked].map(|time| time.as_secs_f64() * 1e3));
            }
        }
    }
}

async fn next(events: &mut UnboundedReceiver<Event>) -> Result<Event> {
    timeout(EVENT_TIMEOUT, events.recv()).await?.context("all workers have ended")
}

impl Worker {
    async fn use_library(self) -> Result<()> {
        let worker =
            self.set.registration(&self.identity, &Self::options(), SessionId::default())?;
        let profile = WorkerProfile {
            address: worker.address,
            capacity: worker.capacity,
            labels: worker.labels,
        };
        let client = Client::new(ClientConfig::new(&self.endpoints).without_exactly_once())?;
        let mut ownership = client.own_partitions(&worker.name, profile, SessionOptions::default());
        loop {
            let event = match ownership.next().await? {
                OwnershipEvent::Assigned(shard) => Event::Granted {
                    id: shard.id().clone(),
                    worker: worker.name.clone(),
                    token: shard.epoch().token(),
                    at: Instant::now(),
                },
                OwnershipEvent::ReleaseRequested(shard) => {
                    ownership.release(&shard);
                    Event::AskedToRelease { at: Instant::now() }
                }
                OwnershipEvent::SessionLost(cause) => {
                    anyhow::bail!("a session was lost: {cause:?}")
                }
                _ => continue,
            };
            self.events.send(event)?;
        }
    }

    async fn send_heartbeats(self) -> Result<()> {
        let worker = worker_name(&self.set.name, &self.identity, &Self::options())?;
        let mut partitions =
            PartitionServiceClient::connect(format!("http://{}", self.endpoints[0])).await?;
        let mut request = HeartbeatRequest { set: self.set.name.to_string(), ..Default::default() };
        request.name.clone_from(&self.identity);
        request.capacity = CAPACITY;

        let mut newest_token = 0;
        loop {
            let response = partitions.heartbeat(request.clone()).await?.into_inner();
            let at = Instant::now();
            ensure!(!response.expired, "a session has expired");
            request.cursor = response.cursor;
            request.reports.clear();

            let known_token = newest_token;
            for shard in response.shards {
                newest_token = newest_token.max(shard.token);
                if shard.release {
                    let mut report = ShardReport {
                        partition: shard.partition,
                        token: shard.token,
                        release_id: shard.release_id,
                        ..Default::default()
                    };
                    report.set_type(ShardReportType::Released);
                    request.reports.push(report);
                    self.events.send(Event::AskedToRelease { at })?;
                } else if shard.token > known_token {
                    let id = PartitionId::new(self.set.name.clone(), shard.shard);
                    self.events.send(Event::Granted {
                        id,
                        worker: worker.clone(),
                        token: shard.token,
                        at,
                    })?;
                }
            }
        }
    }

    fn options() -> WorkerOptions {
        WorkerOptions { capacity: Some(CAPACITY), ..WorkerOptions::default() }
    }
}
