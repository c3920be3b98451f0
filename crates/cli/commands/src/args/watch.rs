//! Arguments of `watch`.

use clap::Args;
use quorate_client::ResumeToken;
use quorate_core::{Kind, Name, PartitionId, Revision};

use super::{Selection, values};
use crate::failure::Failure;

/// Follows changes.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Watch {
    /// Show only this key
    #[arg(value_name = "KEY")]
    pub(crate) key: Option<String>,
    /// Start with the changes of this revision [default: only new changes]
    #[arg(long, value_name = "REV", value_parser = values::revision, conflicts_with = "snapshot")]
    pub(crate) from: Option<Revision>,
    /// Continue where an earlier watch ended, with the resume token that it printed
    #[arg(long, value_name = "TOKEN", value_parser = resume_token, conflicts_with_all = ["from", "snapshot"])]
    pub(crate) resume: Option<ResumeToken>,
    /// Print all current records first, then new changes
    #[arg(long)]
    pub(crate) snapshot: bool,
    /// Show only keys that begin with this prefix, or with KEY
    #[arg(long, value_name = "PREFIX")]
    #[expect(clippy::option_option, reason = "clap's type for an option whose value is optional")]
    pub(crate) prefix: Option<Option<String>>,
    /// Show only these kinds of records, such as entry, worker, set, network, partition, connection,
    /// link, allocation or alert
    #[arg(long, value_name = "KIND", value_delimiter = ',', value_parser = values::kind)]
    pub(crate) kind: Vec<Kind>,
    /// Show only this shard set or network, its partitions and their connections, and their allocations if --kind names them
    #[arg(long, value_name = "NAME", value_parser = values::name)]
    pub(crate) network: Option<Name>,
    /// Show only this partition, such as net/0 or ingest/acme, its connections, and its allocations if --kind names them
    #[arg(long, value_name = "ID", value_parser = values::partition)]
    pub(crate) partition: Option<PartitionId>,
    /// Show only this worker, its links, and the partitions that it owns or owned before the change, with their statuses.
    /// If --kind names them, also their allocations, connections, loads and throughput
    #[arg(long, value_name = "NAME", value_parser = values::name)]
    pub(crate) worker: Option<Name>,
    /// Also show the keys below networks/, which networks and shard sets keep for themselves. JSON output always has them
    #[arg(long)]
    pub(crate) internal: bool,
    /// Print the previous value of each record, too
    #[arg(long)]
    pub(crate) previous: bool,
    /// If the next changes are no longer in the history, or new roles change which records match, restart
    /// from a snapshot of all current records instead of failing
    #[arg(long)]
    pub(crate) resync: bool,
    /// Stop after this number of revisions with matching changes
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) count: Option<u64>,
}

impl Watch {
    pub(crate) fn selection(&self) -> Result<Selection<'_>, Failure> {
        Selection::of(self.key.as_deref(), self.prefix.as_ref().map(Option::as_deref))
    }
}

fn resume_token(text: &str) -> Result<ResumeToken, String> {
    ResumeToken::parse(text).ok_or_else(|| {
        "expected the resume token that a watch printed when it ended, such as 11a792ad3fc54a-0-5".to_owned()
    })
}

/// Whether a list is followed.
#[derive(Debug, Clone, Copy, Args)]
pub(crate) struct Follow {
    /// After the list, print each row that changes until Ctrl-C: + new, ~ changed, - deleted
    #[arg(long)]
    pub(crate) watch: bool,
}

const EXAMPLES: &str = "\
Runs until Ctrl-C. If the coordinator fails, the watch continues at another one without missing
or repeating a change. If you give several filters, a change must match all of them.

When it ends, it prints a resume token on standard error. With that and the same filters, --resume
continues with the next change. Unlike a revision, the token is refused by any other cluster.

JSON output has one line per revision, and progress lines: all matching changes up to their
revision were printed.

Examples:
  quorate watch
  quorate watch config/mode
  quorate watch --snapshot --kind network,partition
  quorate watch --from 1 --prefix config/ --output json
  quorate watch --resume 11a792ad3fc54a-0-5 --prefix config/
  quorate watch --network pipeline --previous
  quorate watch --snapshot --worker w1 --kind partition,allocation,connection,link";
