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
    /// Also show the keys below networks/, in which networks and shard sets store their internal
    /// data. JSON output always includes these keys
    #[arg(long)]
    pub(crate) internal: bool,
}

const EXAMPLES: &str = "\
Prints one line per revision, oldest first. The line shows the revision's first change, the number
of further changes, who made them and why. JSON output has all changes, in the format of
`quorate watch`. The settings history_age_ms_max and history_bytes_max limit how far the history
goes back. If older changes are no longer available, a note on standard error says so. When the
history is full, changes of partitions are kept longer than changes of keys.

With KEY or --prefix, a deletion shows the deleted value. JSON output has the whole value.

Examples:
  quorate history greeting
  quorate history carts/0
  quorate history --prefix config/ --from 120
  quorate history --output json | jq 'select(.reason)'";
