//! Arguments of `network` and `partition`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use quorate_core::{Name, PartitionId};

use super::{
    Follow, NetworkFailed, NetworkRename, NetworkRequest, NetworkReset, NetworkRewind, NetworkSend,
    values,
};

/// What to do with networks.
#[derive(Debug, Subcommand)]
pub(crate) enum NetworkCommand {
    /// Create or update a network from a file
    Apply(NetworkApply),
    /// Show one network: its processes, edges and policy
    #[command(after_help = GET_EXAMPLES)]
    Get {
        /// Name of the network
        #[arg(value_name = "NAME", value_parser = values::name)]
        name: Name,
    },
    /// Preview what `apply` would do with a file; changes nothing
    Plan(NetworkPlan),
    /// Show how a network is partitioned: load and traffic of each partition
    #[command(after_help = EXPLAIN_EXAMPLES)]
    Explain {
        /// Name of the network
        #[arg(value_name = "NAME", value_parser = values::name)]
        name: Name,
    },
    /// Print a graph of a network, colored by partition
    Graph(NetworkGraph),
    /// List the dataflow networks
    #[command(after_help = LIST_EXAMPLES)]
    List(Follow),
    /// Autoscale now: adjust the number of instances of processes to their observed load
    #[command(after_help = SCALE_EXAMPLES)]
    Scale {
        /// Name of the network
        #[arg(value_name = "NAME", value_parser = values::name)]
        name: Name,
        /// Show what would change and why; changes nothing
        #[arg(long)]
        dry_run: bool,
    },
    /// Grow a running shard set, and wait until its shards are served
    #[command(after_help = RESIZE_EXAMPLES)]
    Resize {
        /// Name of the shard set
        #[arg(value_name = "NAME", value_parser = values::name)]
        name: Name,
        /// New number of shards: a multiple of the present one, at most 100000
        #[arg(value_name = "COUNT")]
        count: u32,
    },
    /// Show the load and backpressure of processes, busiest first
    #[command(after_help = TOP_EXAMPLES)]
    Top {
        /// Name of the network
        #[arg(value_name = "NAME", value_parser = values::name)]
        name: Name,
        /// Print the table once [default: on a terminal, the table is kept up to date until Ctrl-C]
        #[arg(long)]
        once: bool,
    },
    /// Send lines to a network as messages
    Send(NetworkSend),
    /// Send one message to a network and print the response
    Request(NetworkRequest),
    /// List, retry or drop failed messages (the dead-letter queue)
    Failed(NetworkFailed),
    /// Pause the sources, timers and callers of a network, and wait until no message is in flight
    #[command(after_help = PAUSE_EXAMPLES)]
    Pause {
        /// Name of the network
        #[arg(value_name = "NAME", value_parser = values::name)]
        name: Name,
    },
    /// Let a paused network run again
    #[command(after_help = RESUME_EXAMPLES)]
    Resume {
        /// Name of the network
        #[arg(value_name = "NAME", value_parser = values::name)]
        name: Name,
    },
    /// Make a source read its input again, from the beginning or from an offset
    Rewind(NetworkRewind),
    /// Delete the state of processes, so that they start with empty state
    Reset(NetworkReset),
    /// Rename a process and keep its state
    Rename(NetworkRename),
    /// Delete a network with its partitions and connections
    #[command(after_help = DELETE_EXAMPLES)]
    Delete {
        /// Name of the network
        #[arg(value_name = "NAME", value_parser = values::name)]
        name: Name,
        /// Also delete its saved state, offsets and dead letters, even if the network is already gone
        #[arg(long)]
        with_state: bool,
    },
}

impl NetworkCommand {
    /// Returns the dataflow network that the command names, unless it takes the name from a file.
    pub(crate) fn network(&self) -> Option<&Name> {
        match self {
            Self::Get { name }
            | Self::Explain { name }
            | Self::Graph(NetworkGraph { name, .. })
            | Self::Scale { name, .. }
            | Self::Top { name, .. }
            | Self::Pause { name }
            | Self::Resume { name }
            | Self::Delete { name, .. } => Some(name),
            Self::Send(NetworkSend { network, .. })
            | Self::Request(NetworkRequest { network, .. })
            | Self::Failed(NetworkFailed { network, .. })
            | Self::Rewind(NetworkRewind { network, .. })
            | Self::Reset(NetworkReset { network, .. })
            | Self::Rename(NetworkRename { network, .. }) => Some(network),
            Self::Apply(_) | Self::Plan(_) | Self::List(_) | Self::Resize { .. } => None,
        }
    }
}

/// Registers or updates a network.
#[derive(Debug, Args)]
#[command(after_help = APPLY_EXAMPLES)]
pub(crate) struct NetworkApply {
    /// What is applied.
    #[command(flatten)]
    pub(crate) file: NetworkFile,
    /// Apply the file even if saved state or a source's offset would be left without its process.
    /// Also do not wait for the messages in flight, so saved state may count those messages twice,
    /// unless the network is paused
    #[arg(long)]
    pub(crate) force: bool,
}

/// A file that describes a network, and what it does not say.
#[derive(Debug, Args)]
pub(crate) struct NetworkFile {
    /// File that describes the network: TOML, or a workflow in WfFormat (.json)
    #[arg(value_name = "FILE")]
    pub(crate) file: PathBuf,
    /// Name of the network [default: the file's name without its extension]
    #[arg(long, value_name = "NAME", value_parser = values::name)]
    pub(crate) name: Option<Name>,
    /// Number of partitions [default: policy.partitions of the file, else the network's current
    /// number, else 4]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) partitions: Option<u32>,
}

/// Shows what applying would do.
#[derive(Debug, Args)]
#[command(after_help = PLAN_EXAMPLES)]
pub(crate) struct NetworkPlan {
    /// What would be applied.
    #[command(flatten)]
    pub(crate) apply: NetworkFile,
    /// Plan for the hypothetical workers in this TOML file, which run nothing else [default: the
    /// cluster's workers]
    #[arg(long, value_name = "FILE")]
    pub(crate) workers: Option<PathBuf>,
}

/// Draws a network.
#[derive(Debug, Args)]
#[command(after_help = GRAPH_EXAMPLES)]
pub(crate) struct NetworkGraph {
    /// Name of the network
    #[arg(value_name = "NAME", value_parser = values::name)]
    pub(crate) name: Name,
    /// Print Graphviz source (the default)
    #[arg(long)]
    pub(crate) dot: bool,
    /// Print an SVG image
    #[arg(long, conflicts_with = "dot")]
    pub(crate) svg: bool,
}

const PLAN_EXAMPLES: &str = "\
Shows the load of each partition before and after, which processes would move to another
partition and why, and which workers the partitions would go to. config/workers.toml is an
example of a file for --workers.

Examples:
  quorate network plan config/networks/clickstream.toml --partitions 3
  quorate network plan config/networks/clickstream.toml --workers config/workers.toml
  quorate network plan config/networks/clickstream.toml --output json";

const EXPLAIN_EXAMPLES: &str = "\
Examples:
  quorate network explain pipeline
  quorate network explain pipeline --output json";

const GRAPH_EXAMPLES: &str = "\
Examples:
  quorate network graph pipeline --svg > pipeline.svg
  quorate network graph pipeline --dot | dot -Tpdf > pipeline.pdf";

const PAUSE_EXAMPLES: &str = "\
While the network is paused, programs that send to it wait, and its HTTP sources do not listen. The
network stays paused through restarts of workers and coordinators. A paused network can be changed,
rewound and reset.

Examples:
  quorate network pause words";

const RESUME_EXAMPLES: &str = "\
Examples:
  quorate network resume words";

const APPLY_EXAMPLES: &str = "\
If the change affects messages in flight, the cluster pauses the sources until those messages are
finished, and then switches to the new definition. The cluster completes the change even if this
command is interrupted. To cancel a pending change, apply the former file.

Exit code 1 if the change would leave saved state or a source's offset without its process. That
happens if you give a process a new id, so use `network rename` to change an id. Without --name, the
exit code is also 1 if an unrelated network has the same name as the file.

The network, its partitions and their connections are created or updated together, at one revision.
Applying an unchanged file changes nothing. A changed file increases the network's generation (its
version number), and processes stay in their partitions where possible.

Examples:
  quorate network apply config/networks/clickstream.toml
  quorate network apply config/networks/survey.json --name survey --partitions 8";

const GET_EXAMPLES: &str = "\
With --output toml, the command prints a network file that you can pass to `network apply`.

Examples:
  quorate network get pipeline
  quorate network get pipeline --output json
  quorate network get pipeline --output toml > pipeline.toml";

const LIST_EXAMPLES: &str = "\
Examples:
  quorate network list
  quorate network list --output json
  quorate network list --watch";

const RESIZE_EXAMPLES: &str = "\
Every running worker must have the option `resizable`. A resize cannot be undone. The resize
continues if this command is interrupted. Run the command again to wait for the resize to finish.
`quorate shards resize NAME COUNT` does the same, and has --dry-run.

Examples:
  quorate network resize carts 128";

const TOP_EXAMPLES: &str = "\
BUSY is a process's utilization, over all its instances. WAITING counts the messages in the
process's queue. UNFINISHED counts the messages that the process has sent and that are still in
flight, and OLDEST is the age of the oldest of them. The number of messages in flight to another
partition is limited, and WINDOW shows how much of that limit is used. A process that WAITS FOR
another is under backpressure: it starts no message until the other process accepts more. The
bottleneck is the last process in a chain of such waits, or a process whose BUSY is near 100%.

Examples:
  quorate network top orders
  quorate network top orders --once --output json";

const SCALE_EXAMPLES: &str = "\
The leader scales processes automatically, at the interval in the setting scale_interval_ms. This
command scales them immediately, even in maintenance mode, and does not wait until a load has been
low for scale_down_stabilisation_ms. Processes with a fixed parallelism are not listed.

Examples:
  quorate network scale pipeline --dry-run
  quorate network scale pipeline --reason 'evening peak is over'";

const DELETE_EXAMPLES: &str = "\
Exit code 3 if the network does not exist.

Examples:
  quorate network delete pipeline
  quorate network delete pipeline --with-state";

/// What to do with partitions.
#[derive(Debug, Subcommand)]
pub(crate) enum PartitionCommand {
    /// List partitions
    #[command(after_help = PARTITION_EXAMPLES)]
    List {
        /// Show only partitions of this shard set or network
        #[arg(long, value_name = "NAME", value_parser = values::name)]
        network: Option<Name>,
        /// Follow changes
        #[command(flatten)]
        follow: Follow,
    },
    /// Show why a partition is on its worker, and how the other workers compare as owners
    #[command(after_help = EXPLAIN_PARTITION_EXAMPLES)]
    Explain {
        /// Partition, such as net/0 or ingest/acme
        #[arg(value_name = "ID", value_parser = values::partition)]
        id: PartitionId,
        /// Compare with this worker only
        #[arg(long, value_name = "NAME", value_parser = values::name)]
        not_on: Option<Name>,
    },
    /// Move partitions to another worker
    #[command(after_help = MOVE_EXAMPLES)]
    Move {
        /// Partitions, such as net/0 or ingest/acme; either all of them are moved or none
        #[arg(value_name = "ID", required = true, value_parser = values::partition)]
        ids: Vec<PartitionId>,
        /// Worker to move them to [default: the leader chooses]
        #[arg(long, value_name = "NAME", value_parser = values::name)]
        to: Option<Name>,
    },
    /// Keep partitions on a worker; they still fail over, and return afterwards
    #[command(after_help = PIN_EXAMPLES)]
    Pin {
        /// Partitions, such as net/0 or ingest/acme
        #[arg(value_name = "ID", required = true, value_parser = values::partition)]
        ids: Vec<PartitionId>,
        /// Worker to move them to [default: each stays with its owner]
        #[arg(long, value_name = "NAME", value_parser = values::name)]
        to: Option<Name>,
        /// Reserve the worker for this one partition: its other partitions move away
        #[arg(long)]
        alone: bool,
    },
    /// Let the balancer move pinned partitions again
    #[command(after_help = UNPIN_EXAMPLES)]
    Unpin {
        /// Partitions, such as net/0 or ingest/acme
        #[arg(value_name = "ID", required = true, value_parser = values::partition)]
        ids: Vec<PartitionId>,
    },
    /// List what partitions wait for, and until when
    #[command(after_help = HOLDS_EXAMPLES)]
    Holds {
        /// Show only partitions of this shard set or network
        #[arg(long, value_name = "NAME", value_parser = values::name)]
        network: Option<Name>,
    },
    /// End the holds (waits) of partitions now, forget their failures, and let the moves that are
    /// queued behind them begin
    #[command(after_help = RESUME_PARTITION_EXAMPLES)]
    Resume {
        /// Partitions, such as net/0 or ingest/acme
        #[arg(value_name = "ID", required = true, value_parser = values::partition)]
        ids: Vec<PartitionId>,
    },
    /// Split a partition of a dataflow network into several
    #[command(after_help = SPLIT_EXAMPLES)]
    Split {
        /// Partition, such as net/0
        #[arg(value_name = "ID", value_parser = values::partition)]
        id: PartitionId,
        /// Number of partitions to split it into
        #[arg(long, value_name = "N", default_value_t = 2,
            value_parser = clap::value_parser!(u32).range(2..))]
        into: u32,
        /// Show what would change; changes nothing
        #[arg(long)]
        dry_run: bool,
    },
    /// Merge several partitions of a dataflow network into one
    #[command(after_help = MERGE_EXAMPLES)]
    Merge {
        /// Partitions of the same network, such as net/0 net/1
        #[arg(value_name = "ID", required = true, num_args = 2.., value_parser = values::partition)]
        ids: Vec<PartitionId>,
        /// Show what would change; changes nothing
        #[arg(long)]
        dry_run: bool,
    },
}

const PIN_EXAMPLES: &str = "\
A pin ends with `partition unpin`, or with a `partition move` to another worker. Rejected if the
worker has no room for the partitions.

With --alone, the worker gets no other partitions until the pin ends. The worker's other partitions
move away as soon as other workers have room for them.

Examples:
  quorate partition pin pipeline/0 --to w1
  quorate partition pin ingest/acme --to ingest.w3 --alone";

const UNPIN_EXAMPLES: &str = "\
Examples:
  quorate partition unpin pipeline/0";

const HOLDS_EXAMPLES: &str = "\
Examples:
  quorate partition holds
  quorate partition holds --network pipeline --output json";

const RESUME_PARTITION_EXAMPLES: &str = "\
The cluster also forgets the former owners of these partitions, and how often those owners crashed.
A pinned partition stays pinned.

Examples:
  quorate partition resume pipeline/0 --reason 'the fix is deployed'";

const SPLIT_EXAMPLES: &str = "\
The network's partitioning strategy divides the partition's processes into parts, within the
network's constraints. The part with the highest load keeps the partition's number. The other parts
get new numbers and are assigned to workers. Other partitions do not change. The owner stops the
processes that left its partition.

Examples:
  quorate partition split pipeline/0 --dry-run
  quorate partition split pipeline/0 --into 3 --reason 'grew too large'";

const MERGE_EXAMPLES: &str = "\
The partition with the lowest number gets all processes. Other partitions keep their numbers. The
merge is rejected if the network's constraints forbid some of the processes to share a partition.

Examples:
  quorate partition merge pipeline/1 pipeline/3 --dry-run
  quorate partition merge pipeline/2 pipeline/3 --output json";

const EXPLAIN_PARTITION_EXAMPLES: &str = "\
The first line says why the partition is where it is. The following lines compare the other workers
of the partition's set or network.

A worker's load is shown as a percentage of its fair share, as in `worker list`. To compute the
traffic, the bytes per second of each connection are multiplied by the distance between its ends,
and the results are added up. The distance is 0 within a worker, 1 between workers, 2 between racks,
and 3 between zones. Racks and zones come from the workers' labels `rack` and `zone`.

Examples:
  quorate partition explain pipeline/0
  quorate partition explain pipeline/0 --not-on w2";

const MOVE_EXAMPLES: &str = "\
Each owner is asked to release its partition, and the partition is granted to the new worker when
the owner has released it. The command returns before that: `quorate partition list --watch` shows
the progress. The move is rejected if the worker in --to has no room, or, without --to, if no other
worker has room.

Examples:
  quorate partition move pipeline/0
  quorate partition move pipeline/0 pipeline/1 --to w2";

const PARTITION_EXAMPLES: &str = "\
If a partition is loading, has failed, or has had an error, the table says so in or below the
partition's row. OBSERVED is the load that the partition's owner has reported. For a shard, that
load is in whichever unit the workers of the set report.

Examples:
  quorate partition list
  quorate partition list --network pipeline --output json
  quorate partition list --watch";
