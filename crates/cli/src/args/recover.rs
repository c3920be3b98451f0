//! Arguments of `recover`.

use std::{path::PathBuf, time::Duration};

use clap::Args;

use super::values;

/// Makes a survivor a new cluster.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Recover {
    /// Configuration file of the surviving member
    #[arg(
        long,
        value_name = "FILE",
        env = "QUORATE_CONFIG",
        hide_env_values = true,
        required_unless_present = "data_dir"
    )]
    pub(crate) config: Option<PathBuf>,
    /// Its data directory; overrides node.data_dir. For an embedded node, give only this
    #[arg(long, value_name = "DIR", env = "QUORATE_DATA_DIR", hide_env_values = true)]
    pub(crate) data_dir: Option<PathBuf>,
    /// Do not ask for confirmation
    #[arg(long)]
    pub(crate) yes: bool,
    /// Continue a billion revisions later, for etcd's clients; listen.etcd implies it
    #[arg(long)]
    pub(crate) raise_revision: bool,
    #[command(flatten)]
    pub(crate) overrides: Overrides,
}

/// The safeguards of a new cluster that an operator can override.
#[derive(Debug, Clone, Copy, Args)]
pub(crate) struct Overrides {
    /// Replace the former cluster even if it has a quorum or newer data; its members then stop
    #[arg(long)]
    pub(crate) force: bool,
    /// Grant no locks and partitions for this long after the start: the longest TTL of a holder
    /// that may still run, or 0 if none does [default: from the known sessions]
    #[arg(long, value_name = "DURATION", value_parser = values::wait)]
    pub(crate) lease_wait: Option<Duration>,
}

const EXAMPLES: &str = "\
Use it when a majority of the voters is permanently lost, like etcd's --force-new-cluster. Stop
the survivor with the newest log, which `quorate status` names, and run this as its user, on that
member only. Leave the other survivors running: it refuses if they have a quorum or a newer log.
It becomes the only member of a new cluster with all its data, including log entries that it did
not know to be committed. Writes that only the lost members had are lost.

The new cluster has its own cluster id and a higher restore epoch. Sessions end, the history
starts empty, and workers register again. Locks and partitions are granted once the former
holders' leases have expired. The old data moves to the subdirectory removed-N. After a crash,
the data directory has either the old data or the new.

Then start the member as usual. With seeds, the others join when they start with empty data
directories. With node.id, run `quorate member rejoin --config FILE` for each of them. A former
member that starts with its old data stops with an error. If the former cluster turns out to
have kept its quorum, the recovered member stops instead.

Examples:
  quorate recover --config /etc/quorate/node.toml
  quorate recover --data-dir /var/lib/shop/quorate --yes";
