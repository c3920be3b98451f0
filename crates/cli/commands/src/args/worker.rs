//! Arguments of `worker`.

use std::{collections::BTreeMap, net::SocketAddr, path::PathBuf, time::Duration};

use clap::{Args, Subcommand, ValueEnum};
use quorate_core::{Name, Resources};
use quorate_worker::WorkerLimits;

use super::{Follow, node::Logging, values};
use crate::failure::Failure;

/// What to do with workers.
#[derive(Debug, Subcommand)]
pub(crate) enum WorkerCommand {
    /// Run a worker that executes the processes of dataflow networks, until Ctrl-C
    Run(WorkerRun),
    /// Register a worker that owns partitions but runs no processes, until Ctrl-C
    Register(WorkerRegister),
    /// List workers
    #[command(after_help = LIST_EXAMPLES)]
    List(Follow),
    /// Take workers out of service: their partitions move gracefully to other workers
    #[command(after_help = DRAIN_EXAMPLES)]
    Drain {
        #[command(flatten)]
        workers: WorkerSelector,
        #[command(flatten)]
        options: DrainOptions,
    },
    /// Put drained workers back into service
    #[command(after_help = UNDRAIN_EXAMPLES)]
    Undrain(WorkerSelector),
    /// Drain a worker, and keep it drained through restarts. This also works for a worker that is
    /// down
    #[command(after_help = CORDON_EXAMPLES)]
    Cordon {
        /// Name of the worker
        #[arg(value_name = "NAME", value_parser = values::name)]
        name: Name,
        #[command(flatten)]
        options: DrainOptions,
    },
    /// Put a cordoned worker back into service
    #[command(after_help = UNCORDON_EXAMPLES)]
    Uncordon {
        /// Name of the worker
        #[arg(value_name = "NAME", value_parser = values::name)]
        name: Name,
    },
    /// List the names of cordoned workers, including workers that have left
    #[command(after_help = CORDONS_EXAMPLES)]
    Cordons,
    /// Take the partitions from a worker that does not release them, by letting its session expire
    #[command(after_help = EVICT_EXAMPLES)]
    Evict {
        /// Name of the worker
        #[arg(value_name = "NAME", value_parser = values::name)]
        name: Name,
    },
    /// Preview where the partitions of workers would go if those workers were lost; changes nothing
    #[command(after_help = LOST_EXAMPLES)]
    WhatIfLost {
        /// Names of the workers that are lost together
        #[arg(value_name = "NAME", value_parser = values::name, required = true)]
        names: Vec<Name>,
        /// Exit with 1 if a partition is at risk
        #[arg(long)]
        check: bool,
    },
    /// Remove a worker that is down
    #[command(after_help = LEAVE_EXAMPLES)]
    Leave {
        /// Name of the worker
        #[arg(value_name = "NAME", value_parser = values::name)]
        name: Name,
    },
}

/// One worker, or all that have some labels.
#[derive(Debug, Args)]
pub(crate) struct WorkerSelector {
    /// Name of the worker
    #[arg(value_name = "NAME", value_parser = values::name, required_unless_present = "label")]
    pub(crate) name: Option<Name>,
    /// Without NAME, select all running workers that have these labels, such as host=m7. With NAME,
    /// this option gives the author of the change, as it does in other commands
    // It replaces the global option, whose id and type it must therefore have.
    #[arg(long, value_name = "NAME=VALUE,...")]
    label: Vec<String>,
}

impl WorkerSelector {
    /// Returns the labels that select the workers if no name is given.
    pub(crate) fn labels(&self) -> Result<BTreeMap<String, String>, Failure> {
        let pairs = self.label.iter().flat_map(|list| list.split(',')).map(values::label);
        let pairs: Result<Vec<_>, _> = pairs.collect();
        let pairs = pairs.map_err(|rule| Failure::usage(format!("--label: {rule}")))?;
        values::distinct("--label", &pairs)
    }
}

/// How workers are taken out of service.
#[derive(Debug, Args)]
pub(crate) struct DrainOptions {
    /// Also release the partitions that fit on no other worker; they stay unowned
    #[arg(long, conflicts_with = "keep_serving")]
    pub(crate) force: bool,
    /// Exit with 0 even if the worker keeps serving partitions that fit on no other worker
    #[arg(long)]
    pub(crate) keep_serving: bool,
    /// Wait until other workers serve all of the worker's partitions, for at most --timeout (10
    /// minutes by default)
    #[arg(long)]
    pub(crate) wait: bool,
}

/// What every worker says of itself.
#[derive(Debug, Args)]
pub(crate) struct DeclaredWorker {
    /// Name of the worker; must be unique among live workers
    #[arg(long, value_name = "NAME", value_parser = values::name)]
    pub(crate) name: Name,
    /// Capacity of the worker. Give cpu in cores, memory in bytes or with a unit, such as 8GiB, and
    /// other resources as whole numbers. Omitted resources are unlimited
    #[arg(long, value_name = "RESOURCE=AMOUNT,...", default_value = "", hide_default_value = true,
        value_parser = values::resources)]
    pub(crate) capacity: Resources,
    /// Labels of the worker, such as zone=a. A network can use `requires` to run only on workers
    /// with certain labels
    #[arg(long, value_name = "NAME=VALUE,...", value_delimiter = ',', value_parser = values::label)]
    pub(crate) labels: Vec<(String, String)>,
    /// Networks that the worker serves [default: any]
    #[arg(long, value_name = "NAME,...", value_delimiter = ',', value_parser = values::name)]
    pub(crate) networks: Vec<Name>,
    /// TTL of the worker's session: how long the worker keeps its partitions after its last
    /// heartbeat
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = values::duration)]
    pub(crate) ttl: Duration,
}

/// Runs processes of networks.
#[derive(Debug, Args)]
#[command(after_help = run_help())]
pub(crate) struct WorkerRun {
    /// What every worker says of itself.
    #[command(flatten)]
    pub(crate) declared: DeclaredWorker,
    /// File with the components that the worker can run: commands, sources and sinks
    #[arg(long, value_name = "FILE")]
    pub(crate) components: Option<PathBuf>,
    /// Address to listen on for other workers and callers; port 0 picks a free one
    #[arg(long, value_name = "IP:PORT", default_value = "127.0.0.1:7400")]
    pub(crate) listen: SocketAddr,
    /// Address at which other workers and callers reach this worker [default: the address that it
    /// listens on]
    #[arg(long, value_name = "HOST:PORT", value_parser = values::endpoint)]
    pub(crate) address: Option<String>,
    /// Serve metrics for Prometheus at http://IP:PORT/metrics [default: they are not served]
    #[arg(long, value_name = "IP:PORT")]
    pub(crate) metrics: Option<SocketAddr>,
    /// Limit the CPU and memory of each command to the needs that its dataflow process declares.
    /// The worker does this by creating control groups (cgroups) below the given group, such as
    /// system.slice/quorate-worker.service (Linux) [default: they are not limited]
    #[arg(long, value_name = "GROUP")]
    pub(crate) control_group: Option<PathBuf>,
    /// Whether other workers and callers must connect with TLS [default: true if --cert is a server
    /// certificate, such as one from `certificate worker`]
    #[arg(long, value_name = "true|false")]
    pub(crate) secure_links: Option<bool>,
    /// Ports that accept anyone who can reach them, without TLS or authentication. Without this
    /// option, the worker refuses to open an unprotected port on an address other than loopback, or
    /// in a cluster that uses TLS
    #[arg(long, value_name = "PORT,...", value_delimiter = ',')]
    pub(crate) plain: Vec<WorkerPort>,
    /// Limits, such as memory_bytes_max=1GiB; all are listed below
    #[arg(long, value_name = "NAME=VALUE,...", value_delimiter = ',', value_parser = values::label)]
    pub(crate) limits: Vec<(String, String)>,
    /// Include the components of the sample network
    #[arg(long, hide = true)]
    pub(crate) sample: bool,
    /// Stop when standard input closes, so that this process exits with its parent
    #[arg(long, hide = true)]
    pub(crate) stop_with_stdin: bool,
    /// What is logged
    #[command(flatten)]
    pub(crate) logging: Logging,
}

/// A port of a worker.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum WorkerPort {
    Messages,
    Metrics,
}

/// Registers a worker and holds it.
#[derive(Debug, Args)]
#[command(after_help = REGISTER_EXAMPLES)]
pub(crate) struct WorkerRegister {
    /// What every worker says of itself.
    #[command(flatten)]
    pub(crate) declared: DeclaredWorker,
    /// Address at which other workers reach this worker
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:7400",
        value_parser = values::endpoint)]
    pub(crate) address: String,
    /// How long to wait if another session, such as the session of a killed worker, still holds the
    /// name. With 0, the command does not wait [default: 1.5 times the TTL]
    #[arg(long, value_name = "DURATION", value_parser = values::wait)]
    pub(crate) wait: Option<Duration>,
}

/// Builds the help of `worker run`: the limits with their defaults, and examples.
fn run_help() -> String {
    let row = |(name, default, what): &(&str, &str, &str)| {
        format!("  {name:<20} {}\n  {:<20} [default: {default}]\n", what.trim(), "")
    };
    let limits: String = WorkerLimits::ALL.iter().map(row).collect();
    format!("Limits:\n{limits}\n{RUN_EXAMPLES}")
}

const RUN_EXAMPLES: &str = "\
The file of --components names a command, a source or a sink for each component:

  [score]                                 # one JSON object per line in, one per line out
  command = [\"python3\", \"score.py\"]
  [users]                                 # any program: a batch of lines in, lines out
  command = [\"jq\", \"-c\", \".user\"]
  batch = { messages = 1000, wait_ms = 50 }
  [orders]
  source = { follow = \"orders.log\" }

On Ctrl-C, the worker shuts down gracefully: it finishes the messages in flight, and its partitions
move to other workers.

Examples:
  quorate worker run --name w1 --components components.toml
  quorate worker run --name w2 --components components.toml --listen 10.0.0.7:7400 --capacity cpu=4 \\
    --ca ca.pem --cert w2.pem --key w2.key
  quorate worker run --name w3 --components components.toml --listen 10.0.0.8:7400 --plain messages";

const REGISTER_EXAMPLES: &str = "\
The worker does not run any processes: it prints the partitions that it is granted, and releases a
partition as soon as it is asked to. This is useful for trying things out and for testing. This
worker gets no partition whose components another worker has declared that it can run.

On Ctrl-C, the worker leaves, and its partitions are assigned to other workers immediately. If the
worker is killed, they are assigned after the TTL. If the worker loses its session, the command ends
with an error. JSON output also has lines that say until when the worker may act as the owner of its
partitions. That time is in milliseconds since the machine booted.

Examples:
  quorate worker register --name w1
  quorate worker register --name w2 --address 10.0.0.7:7400 --capacity cpu=4,memory=8GiB
  quorate worker register --name w3 --labels zone=a,rack=a1 --ttl 3s --output json";

const LIST_EXAMPLES: &str = "\
LOAD is a worker's load as a percentage of its fair share. The fair share is the worker's part of
the total load of its fleet: the workers of its set, or the workers that can run the same
partitions. At 100%, the worker has exactly its fair share. LOAD does not say how busy the machine
is.

Examples:
  quorate worker list
  quorate worker list --output json
  quorate worker list --watch";

const DRAIN_EXAMPLES: &str = "\
The worker keeps serving each partition until another worker has room for it. If no other worker has
room for some partitions now, the command names those partitions and exits with 1. The drain
continues nevertheless.

With --wait, exit code 0 means that the worker can be stopped. Exit code 1 means either that the
worker was put back into service, or that the time ran out. If the time ran out, the drain
continues.

With --label, the workers are drained together, so no partition moves from one of them to another.
A worker that starts later is not drained. Exit code 3 if no worker has the labels.

Examples:
  quorate worker drain w1 --reason 'new disks'
  quorate worker drain --label host=m7 --wait
  quorate worker drain w1 --wait
  quorate worker drain w1 --force";

const UNDRAIN_EXAMPLES: &str = "\
Examples:
  quorate worker undrain w1
  quorate worker undrain --label host=m7";

const CORDON_EXAMPLES: &str = "\
A drain ends when the worker's session ends. A cordon applies to the worker's name, and lasts until
you run `worker uncordon`. The options and exit codes are those of `worker drain`.

Examples:
  quorate worker cordon w1 --reason 'faulty memory'";

const UNCORDON_EXAMPLES: &str = "\
Examples:
  quorate worker uncordon w1";

const CORDONS_EXAMPLES: &str = "\
Examples:
  quorate worker cordons";

const EVICT_EXAMPLES: &str = "\
The worker's partitions move when the worker releases them or when its TTL expires, so they never
have two owners. The worker can register again, unless you revoke its access.

Examples:
  quorate worker evict w1 --reason 'hangs while draining'";

const LOST_EXAMPLES: &str = "\
The preview considers what partitions need, what workers have, and the traffic between partitions. A
partition is at risk in three cases. First, its network has standbys, but neither its owner nor a
ready standby would be left. Second, it is in an anti-affinity group (partitions that must not share
a worker), and no partition of that group would be served. Third, it is in no such group, and fits
on no remaining worker.

Examples:
  quorate worker what-if-lost w1
  quorate worker what-if-lost w1 w2 --check
  quorate worker what-if-lost w1 --output json";

const LEAVE_EXAMPLES: &str = "\
The command is rejected while the worker is alive. Stop a live worker instead, and it leaves
automatically. Partitions that are waiting for the removed worker to restart are assigned to other
workers at once.

Examples:
  quorate worker leave w1";
