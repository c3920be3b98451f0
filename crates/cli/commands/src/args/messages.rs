//! Arguments of the commands that submit messages to networks.

use std::path::PathBuf;

use clap::Args;
use quorate_core::Name;

use super::values;

/// Hands lines into a network.
#[derive(Debug, Args)]
#[command(after_help = SEND_EXAMPLES)]
pub(crate) struct NetworkSend {
    /// Name of the network
    #[arg(value_name = "NETWORK", value_parser = values::name)]
    pub(crate) network: Name,
    /// Process that receives the messages
    #[arg(value_name = "PROCESS", value_parser = values::name)]
    pub(crate) process: Name,
    /// File with one message per line (UTF-8 or UTF-16, may be gzipped); - reads standard input
    #[arg(value_name = "FILE", default_value = "-")]
    pub(crate) file: PathBuf,
    /// Each line begins with the message's key and a tab. Messages with equal keys stay in order
    #[arg(long)]
    pub(crate) keyed: bool,
    /// Print the response to each message instead of a count of the messages. For a message without
    /// a response, print an empty line
    #[arg(long)]
    pub(crate) answers: bool,
}

/// Hands one message into a network and waits for its answer.
#[derive(Debug, Args)]
#[command(after_help = REQUEST_EXAMPLES)]
pub(crate) struct NetworkRequest {
    /// Name of the network
    #[arg(value_name = "NETWORK", value_parser = values::name)]
    pub(crate) network: Name,
    /// Process that receives the message
    #[arg(value_name = "PROCESS", value_parser = values::name)]
    pub(crate) process: Name,
    /// The message
    #[arg(value_name = "DATA")]
    pub(crate) data: String,
    /// Key of the message
    #[arg(
        long = "message-key",
        value_name = "TEXT",
        default_value = "",
        hide_default_value = true
    )]
    pub(crate) key: String,
}

/// Shows messages that failed, and what to do with them.
#[derive(Debug, Args)]
#[command(after_help = FAILED_EXAMPLES)]
pub(crate) struct NetworkFailed {
    /// Name of the network
    #[arg(value_name = "NETWORK", value_parser = values::name)]
    pub(crate) network: Name,
    /// Select only the messages that failed at this process
    #[arg(long, value_name = "PROCESS", value_parser = values::name)]
    pub(crate) process: Option<Name>,
    /// Resend the failed messages, in their order, to the process where they failed. Messages that
    /// fail again stay in the dead-letter queue
    #[arg(long, conflicts_with = "drop")]
    pub(crate) retry: bool,
    /// Resend the messages to this process instead, for example after you have renamed their
    /// process
    #[arg(long, value_name = "PROCESS", value_parser = values::name, requires_all = ["retry", "process"])]
    pub(crate) to: Option<Name>,
    /// Delete the failed messages
    #[arg(long)]
    pub(crate) drop: bool,
}

const SEND_EXAMPLES: &str = "\
Returns when every message and all its downstream messages are processed. Exit code 1 if any message
failed. Messages that are in flight when this command is killed may be lost.

Examples:
  quorate network send orders parse orders.jsonl
  tail -F app.log | quorate network send logs parse
  quorate network send orders parse --answers < orders.jsonl";

const REQUEST_EXAMPLES: &str = "\
Any process of the network may respond; the first response counts. --timeout sets how long to wait.

Examples:
  quorate network request orders check '{\"order\": 17}'
  quorate network request orders check 17 --timeout 30s";

const FAILED_EXAMPLES: &str = "\
A message fails when a process rejects it, or crashes on it several times. The message then goes to
the dead-letter queue, which keeps up to 1,000 messages for each process.

Examples:
  quorate network failed orders
  quorate network failed orders --process parse --output json
  quorate network failed orders --retry";
