//! The commands with which a script starts and ends workers, and waits for the result. They mean the same on Quorate and on etcd.

use std::{
    collections::VecDeque,
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, anyhow, ensure};
use clap::Parser;
use quorate_core::{
    PartitionId, ShardSetOptions,
    internal::shard_set::{ShardSet, worker_name},
};
use serde_json::{Value, json};
use tokio::{
    sync::{mpsc, oneshot},
    task::JoinHandle,
    time::{sleep, timeout},
};

use crate::{
    Kind, Options, heartbeats,
    ledger::{Ledger, Records, Totals, WorkerId},
    library,
    observer::{Observer, Store},
    recipe,
    worker::{Exit, Worker},
};

const CONFIRM_EVERY: Duration = Duration::from_millis(500);

/// One line of the input.
#[derive(Debug, Clone, Copy, Parser)]
#[command(no_binary_name = true)]
pub(crate) enum Command {
    /// Begins a measurement
    Begin,
    /// Returns the figures since `begin`. The time ends with the last change that a worker has seen
    End,
    /// Creates the sets
    Create,
    /// Starts workers, and waits until they have registered
    Start { count: usize, spacing_ms: u64 },
    /// Stops the oldest worker gracefully, and waits until it has left
    Stop,
    /// Lets the oldest workers die. They belong to the sets in turn
    Kill { count: usize },
    /// Lets the oldest worker die, and returns the time from its expiry until all partitions are served
    FailOver,
    /// Moves a shard of the first set from its fullest worker to its emptiest, and returns the time of each step
    Move,
    /// Waits until all partitions are served
    Served,
    /// Waits until all partitions are served, and each worker has about its fair share
    Balanced,
    /// Waits until all partitions are served, and none has moved for this time
    Rest { ms: u64 },
    /// Waits until the cluster, too, counts all partitions as served
    Confirm,
    /// Returns the index of the last entry in Quorate's log
    LogIndex,
}

pub(crate) struct Fleet {
    options: Arc<Options>,
    sets: Vec<ShardSet>,
    ledger: Ledger,
    observer: Observer,
    /// Oldest first.
    living: VecDeque<Running>,
    began: Instant,
    failure_sender: mpsc::Sender<anyhow::Error>,
    /// Has the first failure of a worker. It is taken out while a command runs.
    failures: Option<mpsc::Receiver<anyhow::Error>>,
}

struct Running {
    id: WorkerId,
    exit: oneshot::Sender<Exit>,
    task: JoinHandle<()>,
}

impl Fleet {
    pub(crate) fn new(options: Options) -> Result<Self> {
        ensure!(options.kind != Kind::Recipe || options.sets == 1, "the recipe has one set");
        let define = |number| ShardSet::new(&format!("set{number}"), options.shards);
        let (failure_sender, failures) = mpsc::channel(1);
        Ok(Self {
            sets: (0..options.sets).map(define).collect::<Result<_, _>>()?,
            ledger: Ledger::new(options.sets, options.shards),
            observer: Observer::new(&options)?,
            options: Arc::new(options),
            living: VecDeque::new(),
            began: Instant::now(),
            failure_sender,
            failures: Some(failures),
        })
    }

    /// Carries out a command, unless a worker fails or the time runs out.
    pub(crate) async fn run(&mut self, command: Command) -> Result<Value> {
        let limit = Duration::from_secs(self.options.timeout_seconds);
        let mut failures = self.failures.take().context("an earlier command was cancelled")?;
        let outcome = tokio::select! {
            biased;
            Some(failure) = failures.recv() => Ok(Err(failure)),
            outcome = timeout(limit, self.execute(command)) => outcome,
        };
        self.failures = Some(failures);
        outcome.map_err(|_| anyhow!("{command:?} has timed out: {}", self.describe()))?
    }

    async fn execute(&mut self, command: Command) -> Result<Value> {
        match command {
            Command::Begin => self.begin().await?,
            Command::End => return Ok(self.figures()),
            Command::Create => self.create_sets().await?,
            Command::Start { count, spacing_ms } => {
                self.start(count, Duration::from_millis(spacing_ms)).await;
            }
            Command::Stop => self.end_oldest(Exit::Stop).await?,
            Command::Kill { count } => {
                for _ in 0..count {
                    self.end_oldest(Exit::Die).await?;
                }
            }
            Command::FailOver => return self.fail_over().await,
            Command::Move => return self.move_one().await,
            Command::Served => _ = self.served().await,
            Command::Balanced => self.ledger.until(Records::is_balanced).await,
            Command::Rest { ms } => self.rest(Duration::from_millis(ms)).await,
            Command::Confirm => self.confirm().await?,
            Command::LogIndex => {
                let header = self.observer.store.quorate()?.get("none").await?.header;
                return Ok(json!({ "log_index": header.log_index.0 }));
            }
        }
        Ok(json!({}))
    }

    async fn begin(&mut self) -> Result<()> {
        self.observer.begin().await?;
        self.ledger.with(|records| records.totals = Totals::default());
        self.began = Instant::now();
        Ok(())
    }

    fn figures(&mut self) -> Value {
        let mut figures = self.observer.summary();
        self.ledger.with(|records| {
            figures["ms"] = json!(millis(records.changed_at - self.began));
            figures["grants"] = json!(records.totals.grants);
            figures["sessions_lost"] = json!(records.totals.sessions_lost);
            figures["unserved_ms_max"] = json!(millis(records.totals.unserved_max));
        });
        figures
    }

    fn describe(&self) -> String {
        self.ledger.with(|records| {
            let counts = self.living.iter().map(|worker| records.workers[worker.id.0].partitions);
            format!(
                "{} partitions are unserved, {} workers are unregistered, {} sessions were lost, and workers have {} to {} partitions",
                records.unserved,
                records.starting,
                records.totals.sessions_lost,
                counts.clone().min().unwrap_or(0),
                counts.max().unwrap_or(0),
            )
        })
    }

    async fn create_sets(&self) -> Result<()> {
        for set in &self.sets {
            match &self.observer.store {
                Store::Etcd(etcd) => recipe::create_set(etcd, set.count).await?,
                Store::Quorate(client) => {
                    let options = ShardSetOptions::default();
                    let creation = client.create_shard_set(&set.name, set.count, options);
                    creation.timeout(Duration::from_secs(60)).await?;
                }
            }
        }
        Ok(())
    }

    async fn start(&mut self, count: usize, spacing: Duration) {
        for _ in 0..count {
            self.start_one();
            if !spacing.is_zero() {
                sleep(spacing).await;
            }
        }
        self.ledger.until(|records| records.starting == 0).await;
    }

    fn start_one(&mut self) {
        let id = self.ledger.with(Records::add_worker);
        let set = self.ledger.with(|records| self.sets[records.workers[id.0].set].clone());
        let worker = Worker { id, set, options: self.options.clone(), ledger: self.ledger.clone() };
        let (exit, exited) = oneshot::channel();
        let failures = self.failure_sender.clone();

        let task = tokio::spawn(async move {
            let outcome = match worker.options.kind {
                Kind::Library => library::run(worker, exited).await,
                Kind::Heartbeats => heartbeats::run(worker, exited).await,
                Kind::Recipe => recipe::work(worker, exited).await,
            };
            if let Err(error) = outcome {
                drop(failures.try_send(error.context(format!("{} has failed", id.identity()))));
            }
        });
        self.living.push_back(Running { id, exit, task });
    }

    async fn end_oldest(&mut self, how: Exit) -> Result<()> {
        let oldest = self.living.pop_front().context("no worker is left")?;
        oldest.exit.send(how).map_err(|_| anyhow!("{} has ended early", oldest.id.identity()))?;
        Ok(oldest.task.await?)
    }

    /// Waits until all partitions are served, and returns the time of the last change.
    async fn served(&self) -> Instant {
        self.ledger.until(|records| records.unserved == 0).await;
        self.ledger.with(|records| records.changed_at)
    }

    async fn rest(&self, duration: Duration) {
        loop {
            let remaining = duration.saturating_sub(self.served().await.elapsed());
            if remaining.is_zero() {
                return;
            }
            sleep(remaining).await;
        }
    }

    async fn confirm(&self) -> Result<()> {
        for set in &self.sets {
            loop {
                let served = match &self.observer.store {
                    Store::Etcd(etcd) => recipe::count_assignments(etcd).await?,
                    Store::Quorate(client) => client.get_shard_set(&set.name).await?.value.serving,
                };
                if served == set.count {
                    break;
                }
                sleep(CONFIRM_EVERY).await;
            }
        }
        Ok(())
    }

    async fn fail_over(&mut self) -> Result<Value> {
        let victim = self.living.front().context("no worker is left")?.id;
        let expiry = self.observer.watch_expiry(&self.ledger, victim).await?;
        self.end_oldest(Exit::Die).await?;
        let served_at = self.served().await;
        Ok(json!({ "ms": millis(served_at - expiry.await??) }))
    }

    async fn move_one(&self) -> Result<Value> {
        let set = &self.sets[0];
        let chosen = self.ledger.with(|records| {
            let living = self.living.iter().map(|worker| worker.id);
            let workers = living.filter(|id| records.workers[id.0].set == 0);
            let source = workers.clone().max_by_key(|id| records.workers[id.0].partitions)?;
            let target = workers.min_by_key(|id| records.workers[id.0].partitions)?;
            let shard = records.sets[0].iter().position(|shard| shard.owner == Some(source))?;
            records.totals = Totals::default();
            Some((shard, target))
        });
        let (shard, target) = chosen.context("the first set has no owner")?;
        let partition = PartitionId::new(set.name.clone(), shard.try_into()?);
        let name = worker_name(&set.name, &target.identity(), &self.options.of_workers())?;

        let began = Instant::now();
        self.observer.store.quorate()?.move_partitions(vec![partition], Some(&name)).await?;
        self.ledger.until(|records| records.totals.grants > 0).await;
        self.ledger.with(|records| {
            let has_arrived = records.sets[0][shard].owner == Some(target);
            ensure!(has_arrived && records.totals.grants == 1, "the wrong shard has moved");
            let unserved = records.totals.unserved_max;
            let asked = records.changed_at - began - unserved;
            Ok(json!({ "asked_ms": millis(asked), "granted_ms": millis(unserved) }))
        })
    }
}

fn millis(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1e3
}
