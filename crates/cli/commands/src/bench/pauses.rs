//! `bench messages --pauses`: measures the gap in deliveries while the receiving partition moves or
//! fails over to another worker.

use std::{
    collections::BTreeSet,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use anyhow::{Result, ensure};
use hdrhistogram::Histogram;
use quorate_client::{Client, ClientConfig, Error, SessionOptions, access::security::Security};
use quorate_core::{Name, PartitionId, internal::network_key};
use quorate_worker::{Components, Failure, Message, Output, Process, Record, Source, Worker};
use tokio::{
    sync::oneshot,
    time::{Instant, sleep, sleep_until},
};

use super::{
    Finished,
    messages::{spec, worker_options},
};
use crate::{
    args::{BenchMessages, Pauses},
    context::Context,
    output::bench::{BenchMore, BenchReport},
};

/// The interval between messages.
const EVERY: Duration = Duration::from_millis(1);
/// The number of messages that must arrive between two pauses.
const BETWEEN: u64 = 300;
/// The number of rounds with a partition move and, below, with a killed worker.
const MOVES: u32 = 20;
const KILLS: u32 = 3;
/// The workers' session TTL.
const TTL: Duration = Duration::from_secs(2);
/// How long the benchmark waits without an arrival before it fails.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);

/// Tracks the sent and received messages, and the longest gap between arrivals.
#[derive(Debug)]
struct Meter {
    began: Instant,
    sent: AtomicU64,
    is_over: AtomicBool,
    arrived: Mutex<BTreeSet<u64>>,
    last_us: AtomicU64,
    longest_us: AtomicU64,
}

/// A worker on its own thread and runtime, so that it can be killed without a graceful shutdown.
/// Dropping this value kills it.
#[derive(Debug)]
struct Running {
    name: Name,
    _kill: oneshot::Sender<()>,
}

/// Measures pauses.
///
/// # Errors
/// Fails if the cluster is unreachable or deliveries stall.
pub(crate) async fn pauses(
    context: &Context,
    args: &BenchMessages,
    what: Pauses,
) -> Result<Finished> {
    let client = context.client()?;
    let network = Name::new(&format!("bench-{:08x}", std::process::id()))?;
    let meter = Arc::new(Meter {
        began: Instant::now(),
        sent: AtomicU64::new(0),
        is_over: AtomicBool::new(false),
        arrived: Mutex::default(),
        last_us: AtomicU64::new(0),
        longest_us: AtomicU64::new(0),
    });
    let access = (context.client_config(), context.security.clone());
    let mut workers = Vec::new();
    for (number, end) in ["from", "to", "to"].into_iter().enumerate() {
        workers.push(start(&access, &network, number, end, &meter)?);
    }
    let applied = client.apply_network(&network, spec(args)).await;
    applied.map_err(|error| context.explain(&error))?;
    let mut times = Histogram::<u64>::new(3)?;
    let rounds = if what == Pauses::Move { MOVES } else { KILLS };
    for round in 0..rounds {
        meter.wait_for_more().await?;
        let (id, owner) = receiver(&client, &network).await?;
        meter.longest_us.store(0, Ordering::Relaxed);
        match what {
            Pauses::Move => {
                client.move_partitions(vec![id], None).await?;
            }
            Pauses::Kill => {
                workers.retain(|worker| worker.name != owner);
                let number = usize::try_from(round)? + 3;
                workers.push(start(&access, &network, number, "to", &meter)?);
            }
        }
        while receiver(&client, &network).await?.1 == owner {
            sleep(EVERY).await;
        }
        meter.wait_for_more().await?;
        times.record(meter.longest_us.load(Ordering::Relaxed))?;
    }
    let lost = meter.end().await;
    drop(workers);
    client.delete_network(&network).await.map_err(|error| context.explain(&error))?;
    let left = quorate_client::entries(network_key(&network, ""));
    client.delete(left).await.map_err(|error| context.explain(&error))?;
    let first_error = (lost > 0).then(|| format!("{lost} messages never arrived"));
    Ok(Finished { report: meter.report(args, what, rounds, lost, &times), first_error })
}

/// Waits until the sink's partition has an owner, and returns both.
async fn receiver(client: &Client, network: &Name) -> Result<(PartitionId, Name)> {
    let began = Instant::now();
    while began.elapsed() < STALL_TIMEOUT {
        let partitions = client.list_partitions(Some(network)).await?.value;
        let found = partitions.into_iter().find(|(_, partition)| {
            partition.value.processes.iter().any(|process| process.id.as_str() == "sink")
        });
        if let Some((id, partition)) = found
            && let Some(owner) = &partition.value.owner
        {
            return Ok((id, owner.worker.clone()));
        }
        sleep(EVERY).await;
    }
    anyhow::bail!("the receiving partition has no owner")
}

fn start(
    access: &(ClientConfig, Security),
    network: &Name,
    number: usize,
    end: &str,
    meter: &Arc<Meter>,
) -> Result<Running> {
    let name = Name::new(&format!("{network}-{number}"))?;
    let mut options = worker_options(end, &access.1);
    options.session = SessionOptions::new(TTL);
    let (source, sink) = (meter.clone(), meter.clone());
    let open = move |position: Option<&[u8]>| {
        let last = position.map_or(Ok(0), |it| it.try_into().map(u64::from_le_bytes))?;
        Ok(Steady { last, due: Instant::now(), meter: source.clone() })
    };
    let components = Components::default()
        .source("bench-source", open)
        .process("bench-sink", move || Sink(sink.clone()));
    let (kill, killed) = oneshot::channel::<()>();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let ((config, security), own_name) = (access.clone(), name.clone());
    std::thread::Builder::new().name("worker".into()).spawn(move || {
        let mut life = runtime.block_on(async {
            let client = Client::secured(config, security)?;
            let worker = Worker::new(client, own_name, options, components);
            Ok::<_, Error>(Box::pin(worker.run(std::future::pending(), |_| {})))
        });
        if let Ok(life) = &mut life {
            runtime.block_on(async {
                tokio::select! {
                    _ = life => {}
                    _ = killed => {}
                }
            });
        }
        runtime.shutdown_background();
        // Dropped after the runtime has shut down, so the worker releases nothing.
        drop(life);
    })?;
    Ok(Running { name, _kill: kill })
}

impl Meter {
    fn count(&self) -> u64 {
        self.arrived.lock().unwrap_or_else(PoisonError::into_inner).len() as u64
    }

    async fn wait_for_more(&self) -> Result<()> {
        let (wanted, began) = (self.count() + BETWEEN, Instant::now());
        while self.count() < wanted {
            ensure!(
                began.elapsed() < STALL_TIMEOUT,
                "nothing arrives after {} messages",
                self.count()
            );
            sleep(EVERY).await;
        }
        Ok(())
    }

    /// Stops the source and waits for the messages in flight. Returns how many never arrived.
    async fn end(&self) -> u64 {
        self.is_over.store(true, Ordering::SeqCst);
        let began = Instant::now();
        let left = || self.sent.load(Ordering::SeqCst) - self.count();
        while left() > 0 && began.elapsed() < STALL_TIMEOUT {
            sleep(EVERY).await;
        }
        left()
    }

    #[expect(clippy::cast_precision_loss, reason = "a rate, for people")]
    fn report(
        &self,
        args: &BenchMessages,
        what: Pauses,
        rounds: u32,
        errors: u64,
        times: &Histogram<u64>,
    ) -> BenchReport {
        let seconds = self.began.elapsed().as_secs_f64();
        BenchReport {
            op: if what == Pauses::Move { "pauses by moves" } else { "pauses by kills" },
            clients: 1,
            total: rounds.into(),
            errors,
            ops_per_second: self.count() as f64 / seconds,
            p50_us: times.value_at_quantile(0.5),
            p99_us: times.value_at_quantile(0.99),
            deliveries_per_second: None,
            more: BenchMore {
                connections: 1,
                watchers: None,
                value_size: args.value_size,
                seconds,
                p999_us: times.value_at_quantile(0.999),
                max_us: times.max(),
            },
        }
    }
}

/// A source that emits consecutive numbers until the benchmark ends.
struct Steady {
    last: u64,
    /// Kept here, so that a cancelled call does not restart the wait.
    due: Instant,
    meter: Arc<Meter>,
}

impl Source for Steady {
    async fn next(&mut self) -> Result<Option<Record>, Failure> {
        sleep_until(self.due).await;
        self.due = Instant::now() + EVERY;
        if self.meter.is_over.load(Ordering::SeqCst) {
            return Ok(None);
        }
        self.last += 1;
        self.meter.sent.fetch_max(self.last, Ordering::SeqCst);
        let number = self.last.to_le_bytes().to_vec();
        Ok(Some(Record::new(number.clone()).position(number)))
    }
}

/// Records each received number and the gap since the previous arrival.
struct Sink(Arc<Meter>);

impl Process for Sink {
    async fn handle(&mut self, message: &Message, _: &mut Output) -> Result<(), Failure> {
        let meter = &self.0;
        let number = u64::from_le_bytes(message.data[..].try_into()?);
        meter.arrived.lock().unwrap_or_else(PoisonError::into_inner).insert(number);
        let now_us = u64::try_from(meter.began.elapsed().as_micros()).unwrap_or(u64::MAX);
        let before = meter.last_us.swap(now_us, Ordering::Relaxed);
        meter.longest_us.fetch_max(now_us.saturating_sub(before), Ordering::Relaxed);
        Ok(())
    }
}
