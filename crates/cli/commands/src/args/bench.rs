//! Arguments of `bench`.

use std::time::Duration;

use clap::{Args, Subcommand};
use quorate_client::Consistency;

use super::values;

/// What to measure.
#[derive(Debug, Subcommand)]
pub(crate) enum BenchCommand {
    /// Measure writes
    Put(BenchPut),
    /// Measure reads
    Get(BenchGet),
    /// Measure how fast changes reach many watchers
    Watch(BenchWatch),
    /// Measure messages from one worker to another
    Messages(BenchMessages),
    /// Measure how long partitions have no owner after workers are lost
    Failover(BenchFailover),
}

/// The load that all measurements share.
#[derive(Debug, Clone, Args)]
pub(crate) struct BenchLoad {
    /// Number of concurrent clients; each sends one request at a time
    #[arg(long, value_name = "N", default_value_t = 64, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub(crate) clients: u32,
    /// Total number of requests
    #[arg(long, value_name = "N", default_value_t = 10_000, value_parser = clap::value_parser!(u64).range(1..=100_000_000))]
    pub(crate) total: u64,
    /// Number of warm-up requests, which are not measured [default: a tenth of the total, at most 2000]
    #[arg(long, value_name = "N")]
    pub(crate) warmup: Option<u64>,
    /// Number of connections, shared by the clients [default: one per client, at most 16]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub(crate) connections: Option<u32>,
    /// Number of distinct keys
    #[arg(long, value_name = "N", default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    pub(crate) keys: u32,
    /// Use the keys below bench/NAME/, even if they already exist. Without --keep, these keys are
    /// deleted at the end [default: a new name]
    #[arg(long, value_name = "NAME")]
    pub(crate) key_set: Option<quorate_core::Name>,
    /// Do not delete the written keys at the end
    #[arg(long)]
    pub(crate) keep: bool,
    /// Write without sessions. This is cheaper, but a write whose response is lost cannot be
    /// retried safely
    #[arg(long)]
    pub(crate) no_sessions: bool,
}

/// Measures writes.
#[derive(Debug, Args)]
#[command(after_help = PUT_EXAMPLES)]
pub(crate) struct BenchPut {
    /// The load
    #[command(flatten)]
    pub(crate) load: BenchLoad,
    /// Size of each value, in bytes
    #[arg(long, value_name = "B", default_value_t = 256, value_parser = super::values::size::<0, { u32::MAX }>)]
    pub(crate) value_size: u32,
}

const PUT_EXAMPLES: &str = "\
Checks that every write gets its own revision and that revisions grow. Exit code 1 on any error.

Examples:
  quorate bench put --clients 64 --total 50000
  quorate bench put --clients 1 --total 2000 --value-size 1024 --output json";

/// Measures reads.
#[derive(Debug, Args)]
#[command(after_help = GET_EXAMPLES)]
pub(crate) struct BenchGet {
    /// The load
    #[command(flatten)]
    pub(crate) load: BenchLoad,
    /// Size of each value, in bytes
    #[arg(long, value_name = "B", default_value_t = 256, value_parser = super::values::size::<0, { u32::MAX }>)]
    pub(crate) value_size: u32,
    /// Read consistency: linearizable, local, or at-least=REV
    #[arg(long, value_name = "LEVEL", default_value = "linearizable", value_parser = values::consistency)]
    pub(crate) consistency: Consistency,
}

const GET_EXAMPLES: &str = "\
Writes the keys first, then checks that every read returns the written value. Exit code 1 on any
error.

Examples:
  quorate bench get --clients 256 --total 100000
  quorate bench get --clients 64 --total 50000 --consistency local";

/// Measures deliveries.
#[derive(Debug, Args)]
#[command(after_help = WATCH_EXAMPLES)]
pub(crate) struct BenchWatch {
    /// The load: writes
    #[command(flatten)]
    pub(crate) load: BenchLoad,
    /// Size of each value, in bytes, at least 16
    #[arg(long, value_name = "B", default_value_t = 256, value_parser = super::values::size::<16, { u32::MAX }>)]
    pub(crate) value_size: u32,
    /// Number of watchers; each receives every write
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub(crate) watchers: u32,
}

const WATCH_EXAMPLES: &str = "\
Checks that every watcher receives every write once and in order. Latency is measured from the
start of a write to its delivery. Exit code 1 on any error.

Examples:
  quorate bench watch --clients 16 --watchers 500 --total 20000
  quorate bench watch --clients 1 --watchers 10 --total 1000 --output json";

/// Measures messages.
#[derive(Debug, Clone, Args)]
#[command(after_help = MESSAGES_EXAMPLES)]
pub(crate) struct BenchMessages {
    /// Number of messages
    #[arg(long, value_name = "N", default_value_t = 1_000_000, value_parser = clap::value_parser!(u64).range(1..=1_000_000_000))]
    pub(crate) total: u64,
    /// Size of each message, in bytes
    #[arg(long, value_name = "B", default_value_t = 256, value_parser = super::values::size::<0, 1_000_000>)]
    pub(crate) value_size: u32,
    /// Maximum number of messages in flight
    #[arg(long, value_name = "N", default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    pub(crate) window: u32,
    /// Number of sending processes
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=256), conflicts_with = "pauses")]
    pub(crate) clients: u32,
    /// Messages per second [default: as many as possible]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..), conflicts_with = "pauses")]
    pub(crate) rate: Option<u32>,
    /// Instead of throughput, measure how long delivery pauses while the receiving partition moves,
    /// or after its worker is killed. The worker's session has a TTL of 2 s
    #[arg(long, value_name = "CAUSE")]
    pub(crate) pauses: Option<Pauses>,
}

/// What interrupts messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Pauses {
    /// Planned moves.
    Move,
    /// A worker crash.
    Kill,
}

const MESSAGES_EXAMPLES: &str = "\
Starts two workers in this process, and a network with a source on one worker and a sink on the
other. Checks that every message arrives once. Latency is measured from the source to the sink. Most
of the latency is time spent waiting behind the other messages in flight (see --window). Exit code 1
on any error.

Examples:
  quorate bench messages
  quorate bench messages --value-size 4096 --window 100 --output json
  quorate bench messages --pauses move";

/// Measures failover.
#[derive(Debug, Args)]
#[command(after_help = FAILOVER_EXAMPLES)]
pub(crate) struct BenchFailover {
    /// Number of workers; they own partitions but run nothing
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u32).range(2..=10_000))]
    pub(crate) workers: u32,
    /// Total number of partitions
    #[arg(long, value_name = "N", default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    pub(crate) partitions: u32,
    /// Number of workers that fail simultaneously; less than --workers
    #[arg(long, value_name = "N", default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub(crate) kill: u32,
    /// TTL of the workers' sessions: a lost worker's partitions are reassigned after this time
    #[arg(long, value_name = "DURATION", default_value = "5s", value_parser = values::duration)]
    pub(crate) ttl: Duration,
    /// Number of connections, shared by the workers. At least one connection is needed for every
    /// 800 workers
    #[arg(long, value_name = "N", default_value_t = 16, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub(crate) connections: u32,
    /// Number of workers that restart one after the other, before the failure
    #[arg(long, value_name = "N", default_value_t = 0)]
    pub(crate) restarts: u32,
    /// Pause this long after each phase of the benchmark, so that you can measure the cluster's
    /// background work
    #[arg(long, value_name = "DURATION", value_parser = values::duration)]
    pub(crate) pause: Option<Duration>,
}

const FAILOVER_EXAMPLES: &str = "\
Registers workers, creates networks and waits until every partition has an owner. Then some workers
stop renewing their sessions. Checks at every revision that no worker owns more than its capacity,
that owners are alive and that fencing tokens grow. Each worker has its own change stream, which
must deliver that worker's assignments. Exit code 1 on any error. The benchmark removes its networks
and workers at the end. Its workers serve only the networks that it has created, and your own
workers get no partitions of those networks.

Examples:
  quorate bench failover
  quorate bench failover --workers 1000 --connections 1000 --partitions 100000 --ttl 10s";
