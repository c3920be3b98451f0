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
    /// Show only keys that begin with this prefix, or with KEY if the option has no value
    #[arg(long, value_name = "PREFIX")]
    #[expect(clippy::option_option, reason = "clap's type for an option whose value is optional")]
    pub(crate) prefix: Option<Option<String>>,
    /// Show only these kinds of records, such as entry, worker, set, network, partition, connection,
    /// link, allocation or alert
    #[arg(long, value_name = "KIND", value_delimiter = ',', value_parser = values::kind)]
    pub(crate) kind: Vec<Kind>,
    /// Show only this shard set or network, its partitions and their connections. To see the
    /// partitions' allocations too, name that kind in --kind
    #[arg(long, value_name = "NAME", value_parser = values::name)]
    pub(crate) network: Option<Name>,
    /// Show only this partition, such as net/0 or ingest/acme, and its connections. To see its
    /// allocations too, name that kind in --kind
    #[arg(long, value_name = "ID", value_parser = values::partition)]
    pub(crate) partition: Option<PartitionId>,
    /// Show only this worker, its links, and the partitions that it owns or owned before the
    /// change, with their statuses. To see the partitions' allocations, connections, loads or
    /// throughput too, name those kinds in --kind
    #[arg(long, value_name = "NAME", value_parser = values::name)]
    pub(crate) worker: Option<Name>,
    /// Also show the keys below networks/, in which networks and shard sets store their internal
    /// data. JSON output always includes these keys
    #[arg(long)]
    pub(crate) internal: bool,
    /// Print the previous value of each record, too
    #[arg(long)]
    pub(crate) previous: bool,
    /// If the next changes are no longer in the history, or a change of your roles changes which
    /// records you may see, restart from a snapshot of all current records instead of failing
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
    /// After the list, keep printing each row that changes, until Ctrl-C. A row is marked + if it
    /// is new, ~ if it has changed, and - if it was deleted
    #[arg(long)]
    pub(crate) watch: bool,
}

const EXAMPLES: &str = "\
Runs until Ctrl-C. If the coordinator fails, the watch continues at another one without missing
or repeating a change. If you give several filters, a change must match all of them.

When the watch ends, it prints a resume token on standard error. To continue with the next change,
pass that token to --resume, with the same filters. A token is safer than a revision, because any
other cluster refuses the token.

JSON output has one line per revision. It also has progress lines, which say that all matching
changes up to a given revision have been printed.

Examples:
  quorate watch
  quorate watch config/mode
  quorate watch --snapshot --kind network,partition
  quorate watch --from 1 --prefix config/ --output json
  quorate watch --resume 11a792ad3fc54a-0-5 --prefix config/
  quorate watch --network pipeline --previous
  quorate watch --snapshot --worker w1 --kind partition,allocation,connection,link";
