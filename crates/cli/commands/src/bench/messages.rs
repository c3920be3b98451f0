//! `bench messages`: measures messages between two workers in this process, over a dedicated link.
//! Each message must arrive exactly once.

use std::{
    net::{Ipv4Addr, SocketAddr},
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use anyhow::{Context as _, Result};
use bytes::Bytes;
use hdrhistogram::Histogram;
use quorate_client::{Client, access::security::Security};
use quorate_core::{
    ConnectionPolicy, Name, NetworkSpec, PartitionPolicy, Process as Described, ProcessEdge,
    internal::network_key,
};
use quorate_worker::{
    Components, Failure, Message, Output, Process, Record, Source, Worker, WorkerOptions,
};
use tokio::{
    sync::{Notify, oneshot},
    task::JoinHandle,
    time::{Instant, sleep_until, timeout},
};

use super::{Finished, pauses::pauses};
use crate::{
    args::BenchMessages,
    context::Context,
    output::bench::{BenchMore, BenchReport},
};

/// How long the benchmark waits without an arrival before it fails.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// The tolerated timer delay, in microseconds.
const TIMER_US: u64 = 2_000;
/// The label that pins the sources and the sink to different workers.
pub(super) const LABEL: &str = "bench";

/// Statistics of the messages that the sink has received.
#[derive(Debug)]
struct Arrivals {
    /// The origin of all timestamps.
    began: Instant,
    total: u64,
    count: AtomicU64,
    /// The sum of the received sequence numbers.
    sum: AtomicU64,
    /// The send time of the first message in microseconds, plus one. 0 until it is sent.
    first_us: AtomicU64,
    last_us: AtomicU64,
    latencies: Mutex<Histogram<u64>>,
    done: Notify,
}

/// Measures messages.
///
/// # Errors
/// Fails if the cluster is unreachable. A stall of deliveries is reported in `first_error`.
pub(crate) async fn messages(context: &Context, args: &BenchMessages) -> Result<Finished> {
    if let Some(what) = args.pauses {
        return pauses(context, args, what).await;
    }
    let client = context.client()?;
    let name = Name::new(&format!("bench-{:08x}", std::process::id()))?;
    let arrivals = Arc::new(Arrivals {
        began: Instant::now(),
        total: args.total,
        count: AtomicU64::new(0),
        sum: AtomicU64::new(0),
        first_us: AtomicU64::new(0),
        last_us: AtomicU64::new(0),
        latencies: Mutex::new(Histogram::new(3).context("three digits are possible")?),
        done: Notify::new(),
    });
    let workers: Vec<_> =
        ["from", "to"].map(|end| start(&client, &name, end, args, &arrivals)).into();
    let spec = spec(args);
    let applied = client.apply_network(&name, spec).await;
    applied.map_err(|error| context.explain(&error))?;
    let mut first_error = None;
    let mut before = 0;
    while timeout(STALL_TIMEOUT, arrivals.done.notified()).await.is_err() {
        let count = arrivals.count.load(Ordering::Relaxed);
        if count == before {
            first_error = Some(format!("nothing arrives after {count} messages"));
            break;
        }
        before = count;
    }
    for (end, task) in workers {
        let _ = end.send(());
        task.await.context("a worker panicked")??;
    }
    client.delete_network(&name).await.map_err(|error| context.explain(&error))?;
    let left = quorate_client::entries(network_key(&name, ""));
    client.delete(left).await.map_err(|error| context.explain(&error))?;
    Ok(Finished { report: arrivals.report(args), first_error })
}

type Running = (oneshot::Sender<()>, JoinHandle<Result<(), quorate_worker::WorkerError>>);

/// Returns the options of the worker for one end of the benchmark's network. All its workers run in
/// this process, and have only the benchmark's components.
pub(super) fn worker_options(end: &str, security: &Security) -> WorkerOptions {
    let listen = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
    let credentials = security.certificates().map(|certificates| certificates.now());
    let can_serve = credentials.is_some_and(|it| it.certificate().is_some_and(|own| own.is_server));
    WorkerOptions {
        address: Some(listen.to_string()),
        labels: [(LABEL.to_owned(), end.to_owned())].into(),
        secures_links: Some(can_serve),
        ..WorkerOptions::new(listen)
    }
}

fn start(
    client: &Client,
    network: &Name,
    end: &str,
    args: &BenchMessages,
    arrivals: &Arc<Arrivals>,
) -> Running {
    let name = Name::new(&format!("{network}-{end}")).expect("a name with a suffix is one");
    let options = worker_options(end, client.security());
    let (data, sink) = (Bytes::from(vec![b'x'; args.value_size as usize]), arrivals.clone());
    let mut components = Components::default().process("bench-sink", move || Sink(sink.clone()));
    for client in 0..args.clients {
        let (data, arrivals, args) = (data.clone(), arrivals.clone(), args.clone());
        let open = move |position: Option<&[u8]>| {
            let next =
                position.map_or(Ok(client.into()), |it| it.try_into().map(u64::from_le_bytes))?;
            let (data, arrivals, args) = (data.clone(), arrivals.clone(), args.clone());
            Ok(Flood { next, args, data, arrivals })
        };
        components = components.source(source_component(client), open);
    }
    let (stop, stopped) = oneshot::channel();
    let worker = Worker::new(client.clone(), name, options, components);
    let run = worker.run(async { drop(stopped.await) }, |_| {});
    (stop, tokio::spawn(run))
}

/// Returns the component name of a client's source process.
fn source_component(client: u32) -> String {
    match client {
        0 => "bench-source".to_owned(),
        other => format!("bench-source-{other}"),
    }
}

/// Builds a network with one source per client and a sink on another worker.
pub(super) fn spec(args: &BenchMessages) -> NetworkSpec {
    let name = |text: &str| Name::new(text).expect("a fixed text is a valid name");
    let process = |id: &str, component: &str, end: &str| Described {
        requires: [(LABEL.to_owned(), end.to_owned())].into(),
        ..Described::new(name(id), component)
    };
    let source = |client| Described {
        affinity: Some(name("sources")),
        ..process(&format!("source-{client}"), &source_component(client), "from")
    };
    let sources: Vec<_> = (0..args.clients).map(source).collect();
    let edge = |from: &Described| ProcessEdge { from: from.id.clone(), to: name("sink"), rate: 1 };
    NetworkSpec {
        connections: sources.iter().map(edge).collect(),
        processes: sources.into_iter().chain([process("sink", "bench-sink", "to")]).collect(),
        policy: PartitionPolicy { partitions: 2, ..PartitionPolicy::default() },
        connection: ConnectionPolicy {
            messages_in_flight_max: args.window.into(),
            bytes_in_flight_max: 64 << 20,
            ..ConnectionPolicy::default()
        },
    }
}

impl Arrivals {
    fn now_us(&self) -> u64 {
        u64::try_from(self.began.elapsed().as_micros()).unwrap_or(u64::MAX)
    }

    #[expect(clippy::cast_precision_loss, reason = "a rate, for people")]
    fn report(&self, args: &BenchMessages) -> BenchReport {
        let count = self.count.load(Ordering::Relaxed);
        let sum = u128::from(self.sum.load(Ordering::Relaxed));
        // The count alone would not detect a lost message offset by a duplicate, so check the sum
        // too.
        let expected = u128::from(count) * u128::from(count.saturating_sub(1)) / 2;
        let is_whole = count == self.total && sum == expected;
        let first_us = self.first_us.load(Ordering::Relaxed).saturating_sub(1);
        let took_us = self.last_us.load(Ordering::Relaxed).saturating_sub(first_us).max(1);
        let seconds = took_us as f64 / 1e6;
        let latencies = self.latencies.lock().unwrap_or_else(PoisonError::into_inner);
        BenchReport {
            op: "messages",
            clients: args.clients,
            total: self.total,
            errors: if is_whole { 0 } else { self.total.abs_diff(count).max(1) },
            ops_per_second: count as f64 / seconds,
            p50_us: latencies.value_at_quantile(0.5),
            p99_us: latencies.value_at_quantile(0.99),
            deliveries_per_second: None,
            more: BenchMore {
                connections: 1,
                watchers: None,
                value_size: args.value_size,
                seconds,
                p999_us: latencies.value_at_quantile(0.999),
                max_us: latencies.max(),
            },
        }
    }
}

/// A source that emits one client's messages, at `--rate` or as fast as backpressure allows.
struct Flood {
    /// The next sequence number. Each client sends the numbers that equal its index modulo the
    /// number of clients.
    next: u64,
    args: BenchMessages,
    data: Bytes,
    arrivals: Arc<Arrivals>,
}

impl Flood {
    /// Waits until the next message is due and returns its send time in microseconds. A late
    /// message gets its scheduled time, which avoids coordinated omission.
    async fn send_time_us(&self) -> u64 {
        let Some(rate) = self.args.rate else { return self.arrivals.now_us() };
        // The schedule starts when the first message is sent.
        let begins_us = match self.arrivals.first_us.load(Ordering::Relaxed) {
            0 => self.arrivals.now_us(),
            first_us => first_us - 1,
        };
        let due_us = begins_us + self.next * 1_000_000 / u64::from(rate);
        sleep_until(self.arrivals.began + Duration::from_micros(due_us)).await;
        let now_us = self.arrivals.now_us();
        if now_us - due_us > TIMER_US { due_us } else { now_us }
    }
}

impl Source for Flood {
    async fn next(&mut self) -> Result<Option<Record>, Failure> {
        if self.next >= self.args.total {
            return Ok(None);
        }
        let send_time_us = self.send_time_us().await;
        let first = &self.arrivals.first_us;
        // Only the first message sets the start time.
        let _ = first.compare_exchange(0, send_time_us + 1, Ordering::Relaxed, Ordering::Relaxed);
        let key = [send_time_us.to_le_bytes(), self.next.to_le_bytes()].concat();
        self.next += u64::from(self.args.clients);
        let position = self.next.to_le_bytes().to_vec();
        Ok(Some(Record::new(self.data.clone()).key(key).position(position)))
    }
}

/// Counts the received messages and records their latencies.
struct Sink(Arc<Arrivals>);

impl Process for Sink {
    async fn handle(&mut self, message: &Message, _: &mut Output) -> Result<(), Failure> {
        let arrivals = &self.0;
        let (sent_us, number) = message.key.split_at_checked(8).unwrap_or_default();
        let (sent_us, number) = (sent_us.try_into()?, number.try_into()?);
        let (sent_us, number) = (u64::from_le_bytes(sent_us), u64::from_le_bytes(number));
        arrivals.sum.fetch_add(number, Ordering::Relaxed);
        let now_us = arrivals.now_us();
        let mut latencies = arrivals.latencies.lock().unwrap_or_else(PoisonError::into_inner);
        latencies.record(now_us.saturating_sub(sent_us))?;
        drop(latencies);
        arrivals.last_us.fetch_max(now_us, Ordering::Relaxed);
        if arrivals.count.fetch_add(1, Ordering::Relaxed) + 1 == arrivals.total {
            arrivals.done.notify_one();
        }
        Ok(())
    }
}
