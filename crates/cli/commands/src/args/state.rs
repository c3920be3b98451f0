//! Arguments of the commands that change the saved state of processes.

use clap::Args;
use quorate_core::Name;

use super::values;

/// Deletes the saved state of processes.
#[derive(Debug, Args)]
#[command(after_help = RESET_EXAMPLES)]
pub(crate) struct NetworkReset {
    /// Name of the network
    #[arg(value_name = "NETWORK", value_parser = values::name)]
    pub(crate) network: Name,
    /// Processes to reset; they need not be in the network any more
    #[arg(value_name = "PROCESS", value_parser = values::name, required_unless_present = "all")]
    pub(crate) processes: Vec<Name>,
    /// Reset every process
    #[arg(long, conflicts_with = "processes")]
    pub(crate) all: bool,
    /// Continue even if the messages in flight do not finish. Those messages then affect the new
    /// state
    #[arg(long)]
    pub(crate) force: bool,
    /// Show what would be deleted; changes nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
}

/// Sets the offset of a source.
#[derive(Debug, Args)]
#[command(after_help = REWIND_EXAMPLES)]
pub(crate) struct NetworkRewind {
    /// Name of the network
    #[arg(value_name = "NETWORK", value_parser = values::name)]
    pub(crate) network: Name,
    /// The source
    #[arg(value_name = "SOURCE", value_parser = values::name)]
    pub(crate) source: Name,
    /// Make the source continue reading after this offset [default: start at the beginning]
    #[arg(long, value_name = "OFFSET", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub(crate) to: Option<String>,
    /// Also reset these processes, in the same step
    #[arg(long, value_name = "PROCESS", value_parser = values::name, value_delimiter = ',')]
    pub(crate) reset: Vec<Name>,
    /// Continue even if the messages in flight do not finish, and do not check the offset
    #[arg(long)]
    pub(crate) force: bool,
    /// Show the current offset and what would change; changes nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
}

/// Renames a process.
#[derive(Debug, Args)]
#[command(after_help = RENAME_EXAMPLES)]
pub(crate) struct NetworkRename {
    /// Name of the network
    #[arg(value_name = "NETWORK", value_parser = values::name)]
    pub(crate) network: Name,
    /// Current id of the process
    #[arg(value_name = "OLD", value_parser = values::name)]
    pub(crate) old: Name,
    /// New id of the process
    #[arg(value_name = "NEW", value_parser = values::name)]
    pub(crate) new: Name,
    /// Delete what is already stored under the new id
    #[arg(long)]
    pub(crate) replace: bool,
    /// Continue even if the messages in flight do not finish; downstream state may count them twice
    #[arg(long)]
    pub(crate) force: bool,
    /// Show what would be moved; changes nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
}

const RESET_EXAMPLES: &str = "\
Deletes saved state, timers, deduplication records and dead letters. A source starts again at its
beginning. The whole network is suspended meanwhile. If the command is interrupted, run it again.

Examples:
  quorate network reset words count
  quorate network reset words --all --dry-run";

const REWIND_EXAMPLES: &str = "\
Replayed messages get new ids, so they are not recognized as duplicates, and saved state counts them
again. The form of OFFSET depends on the source. For a file, it is a byte offset at the end of a
line. For a directory, it is 'BYTES NAME': a byte offset and a file name. For a JetStream stream, it
is a sequence number, and for your own source, it is the offset of a record. The whole network is
suspended meanwhile. Exit code 1 if the source refuses the offset.

Examples:
  quorate network rewind words lines
  quorate network rewind words lines --to 4096
  quorate network rewind words lines --reset count";

const RENAME_EXAMPLES: &str = "\
Moves saved state, timers, offset and dead letters to the new id, and renames the process in the
network if the network still has a process with the old id. Change your network file too. The whole
network is suspended meanwhile. If the command is interrupted, run it again, or swap OLD and NEW to
undo it.

Examples:
  quorate network rename words count tally
  quorate network rename words count tally --replace";
