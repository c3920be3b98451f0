//! Arguments of `recover`.

use std::path::PathBuf;

use clap::Args;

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
}

const EXAMPLES: &str = "\
Use it when a majority of the voters is permanently lost, like etcd's --force-new-cluster. Stop
the survivor with the highest revision, and run this as its user, on that member only. It becomes
the only member of a new cluster with all its data, including log entries that it did not know to
be committed. Writes that only the lost members had are lost.

The new cluster has its own cluster id and a higher restore epoch. Sessions end, the history
starts empty, and workers register again. The old data moves to the subdirectory removed-N. After
a crash, the data directory has either the old data or the new.

Then start the member as usual. With seeds, the others join when they start with empty data
directories. With node.id, run `quorate member rejoin --config FILE` for each of them. A former
member that starts with its old data stops with an error.

Examples:
  quorate recover --config /etc/quorate/node.toml
  quorate recover --data-dir /var/lib/shop/quorate --yes";
