//! Arguments of `history`.

use clap::Args;
use quorate_core::Revision;

use super::values;

/// Shows changes.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct History {
    /// Show only changes of this key or partition [default: every change]
    #[arg(value_name = "KEY", conflicts_with = "prefix")]
    pub(crate) key: Option<String>,
    /// Show only changes of keys that begin with this prefix
    #[arg(long, value_name = "PREFIX")]
    pub(crate) prefix: Option<String>,
    /// Start at this revision [default: the oldest in the history]
    #[arg(long, value_name = "REV", value_parser = values::revision)]
    pub(crate) from: Option<Revision>,
    /// Also show the keys below networks/, which networks and shard sets keep for themselves. JSON output always has them
    #[arg(long)]
    pub(crate) internal: bool,
}

const EXAMPLES: &str = "\
Prints one line per revision, oldest first: the first change, the number of further changes, who
made them and why. JSON output has all changes, in the format of `quorate watch`. The settings
history_age_ms_max and history_bytes_max limit how far the history goes back; a note on standard
error says where it is cut. The history of a partition outlives that of keys.

With KEY or --prefix, a deletion shows the deleted value. JSON output has it in full.

Examples:
  quorate history greeting
  quorate history carts/0
  quorate history --prefix config/ --from 120
  quorate history --output json | jq 'select(.reason)'";
