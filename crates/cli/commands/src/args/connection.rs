//! Arguments of `connection`.

use clap::{Args, Subcommand, ValueEnum};
use quorate_core::{
    ConnectionId, ConnectionState, Epoch, Name, PartitionId, SessionId, streams::view::PathId,
};

use super::{Follow, values};

/// What to do with connections.
#[derive(Debug, Subcommand)]
pub(crate) enum ConnectionCommand {
    /// List connections between partitions
    List(ConnectionList),
    /// Show which workers can reach each other
    Matrix(ConnectionMatrix),
    /// Show one connection: its state, its edges, its limits and timeouts
    #[command(after_help = SHOW_EXAMPLES)]
    Show {
        /// The connection, such as 'ingest/acme->totals/3' or 'net/0->net/1'
        #[arg(value_name = "ID", value_parser = path)]
        id: PathId,
    },
    /// Reconnect a broken or failed connection of a network now, and reset its retry count
    #[command(after_help = RETRY_EXAMPLES)]
    Retry {
        /// The connection, such as 'net/0->net/1'
        #[arg(value_name = "ID", value_parser = of_network)]
        id: ConnectionId,
    },
    /// Report a connection of a network as up or broken, on behalf of the worker at one end
    Report(ConnectionReport),
}

/// Lists connections.
#[derive(Debug, Args)]
#[command(after_help = LIST_EXAMPLES)]
pub(crate) struct ConnectionList {
    /// Show only connections from or to this shard set or network
    #[arg(long, visible_alias = "set", value_name = "NAME", value_parser = values::name)]
    pub(crate) network: Option<Name>,
    /// Show only connections from or to this partition, such as net/0
    #[arg(long, value_name = "ID", value_parser = values::partition)]
    pub(crate) partition: Option<PartitionId>,
    /// Show only connections in these states
    #[arg(long, value_name = "STATE", value_delimiter = ',')]
    pub(crate) state: Vec<State>,
    /// Follow changes
    #[command(flatten)]
    pub(crate) follow: Follow,
}

/// Shows the links between workers.
#[derive(Debug, Args)]
#[command(after_help = MATRIX_EXAMPLES)]
pub(crate) struct ConnectionMatrix {
    /// Show only the links from and to this worker, and list all of those links instead of the 20
    /// worst
    #[arg(long, value_name = "NAME", value_parser = values::name)]
    pub(crate) worker: Option<Name>,
    /// List every link, not only the 20 worst
    #[arg(long)]
    pub(crate) all: bool,
}

/// What a connection is doing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum State {
    // Described in the examples of `list`. Doc comments would switch clap to its long help format.
    Pending,
    Connecting,
    Up,
    Broken,
    Failed,
    Unknown,
}

impl From<State> for Option<ConnectionState> {
    fn from(state: State) -> Self {
        match state {
            State::Pending => None,
            State::Connecting => Some(ConnectionState::Connecting),
            State::Up => Some(ConnectionState::Up),
            State::Broken => Some(ConnectionState::Broken),
            State::Failed => Some(ConnectionState::Failed),
            State::Unknown => Some(ConnectionState::Unknown),
        }
    }
}

/// Reports a connection.
#[derive(Debug, Args)]
#[command(
    after_help = REPORT_EXAMPLES,
    override_usage = "quorate connection report [OPTIONS] <ID> <--up|--broken <TEXT>> --session <ID>"
)]
pub(crate) struct ConnectionReport {
    /// The connection, such as 'net/0->net/1'
    #[arg(value_name = "ID", value_parser = of_network)]
    pub(crate) id: ConnectionId,
    /// Report that the connection carries messages
    #[arg(long, required_unless_present = "broken")]
    pub(crate) up: bool,
    /// Report that the connection is broken, with this text of at most 128 bytes as the reason
    #[arg(long, value_name = "TEXT", conflicts_with = "up")]
    pub(crate) broken: Option<String>,
    /// Session of the worker that owns one of the two partitions; `worker list` shows it
    #[arg(long, value_name = "ID", value_parser = values::session)]
    pub(crate) session: SessionId,
    /// Epoch of the sending partition [default: its current epoch]
    #[arg(long, value_name = "EPOCH", value_parser = values::epoch)]
    pub(crate) from_epoch: Option<Epoch>,
    /// Epoch of the receiving partition [default: its current epoch]
    #[arg(long, value_name = "EPOCH", value_parser = values::epoch)]
    pub(crate) to_epoch: Option<Epoch>,
}

fn of_network(text: &str) -> Result<ConnectionId, String> {
    if ConnectionId::parse(text).is_none() && PathId::parse(text).is_some() {
        return Err(
            "this is only for networks; the workers of shard sets retry and report themselves"
                .into(),
        );
    }
    values::connection(text)
}

fn path(text: &str) -> Result<PathId, String> {
    PathId::parse(text).ok_or_else(|| "expected FROM->TO in quotes, such as 'net/0->net/1'".into())
}

const LIST_EXAMPLES: &str = "\
States:
  pending      one of the two partitions has no owner
  connecting   the owners are establishing the connection
  up           it carries messages
  broken       it carries no messages and is retried after a back-off
  failed       its retries are exhausted; see `quorate connection retry ID`
  unknown      the sender's worker has not reported on it (only for connections between shards)

At most 10,000 connections between shards are listed.

Examples:
  quorate connection list
  quorate connection list --set ingest --state broken
  quorate connection list --network pipeline --output json
  quorate connection list --partition pipeline/0 --state broken,failed
  quorate connection list --watch";

const MATRIX_EXAMPLES: &str = "\
Each row is a sending worker, and each column is a receiving worker. The matrix shows at most 16
workers, and prefers those whose links have the most problems. A dot means that the two workers
have no link. JSON output has one line for every link, with both ends.

Examples:
  quorate connection matrix
  quorate connection matrix --worker w2
  quorate connection matrix --output json";

const SHOW_EXAMPLES: &str = "\
Examples:
  quorate connection show 'ingest/acme->totals/3'
  quorate connection show 'pipeline/0->pipeline/1'
  quorate connection show 'pipeline/0->pipeline/1' --output json";

const RETRY_EXAMPLES: &str = "\
A connection stays failed until an owner reports it up, one of its partitions changes its owner, or
you run this command. The command does not change a connection that is connecting or up.

Examples:
  quorate connection retry 'pipeline/0->pipeline/1'";

const REPORT_EXAMPLES: &str = "\
This command is for scripts that act as a worker. A report is ignored if it names an epoch (a
fencing token) that is older than the connection's current epoch.

Examples:
  quorate connection report 'pipeline/0->pipeline/1' --up --session 0.7
  quorate connection report 'pipeline/0->pipeline/1' --broken 'reset by peer' --session 0.7";
