//! Arguments of `recover` and `choose`.

use std::{path::PathBuf, time::Duration};

use clap::Args;
use quorate_core::ClusterId;

use super::values;

/// Makes a survivor a new cluster.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Recover {
    /// Configuration file of the surviving coordinator
    #[arg(
        long,
        value_name = "FILE",
        env = "QUORATE_CONFIG",
        hide_env_values = true,
        required_unless_present = "data_dir"
    )]
    pub(crate) config: Option<PathBuf>,
    /// Data directory of the surviving coordinator; overrides node.data_dir. For an embedded
    /// coordinator, give this option without --config
    #[arg(long, value_name = "DIR", env = "QUORATE_DATA_DIR", hide_env_values = true)]
    pub(crate) data_dir: Option<PathBuf>,
    /// Do not ask for confirmation
    #[arg(long)]
    pub(crate) yes: bool,
    #[command(flatten)]
    pub(crate) overrides: Overrides,
}

/// The safeguards of a new cluster that an operator can override.
#[derive(Debug, Clone, Copy, Args)]
pub(crate) struct Overrides {
    /// Replace the former cluster even if it has a quorum or newer data. The former cluster's
    /// coordinators then stop
    #[arg(long)]
    pub(crate) force: bool,
    /// Grant no locks or partitions for this long after the new cluster starts. Give the longest
    /// session TTL among the former cluster's clients that may still be running, or 0 if all have
    /// stopped [default: computed from the sessions in the data]
    #[arg(long, value_name = "DURATION", value_parser = values::wait)]
    pub(crate) lease_wait: Option<Duration>,
    /// Has no effect: the revision is always raised
    #[arg(long = "raise-revision", hide = true)]
    _raise_revision: bool,
}

/// Chooses between rival clusters.
#[derive(Debug, Args)]
#[command(after_help = CHOOSE_EXAMPLES)]
pub(crate) struct Choose {
    /// Id of the cluster that continues, as `quorate status` or the alert rival_cluster names it
    #[arg(value_name = "CLUSTER", value_parser = values::cluster_id)]
    pub(crate) cluster: ClusterId,
    /// Confirm that the other cluster and its clients are stopped. This is needed if no coordinator
    /// of the other cluster responds
    #[arg(long)]
    pub(crate) rival_stopped: bool,
    /// Configuration file of any coordinator, from which the command takes the peer addresses and
    /// the certificate
    #[arg(
        long,
        value_name = "FILE",
        env = "QUORATE_CONFIG",
        hide_env_values = true,
        required_unless_present = "peer"
    )]
    pub(crate) config: Option<PathBuf>,
    /// Peer address of a coordinator, which may be an embedded one. The option can be repeated
    #[arg(long, value_name = "HOST:PORT", value_parser = values::endpoint)]
    pub(crate) peer: Vec<String>,
}

const CHOOSE_EXAMPLES: &str = "\
When a restored or recovered cluster can reach the cluster that it replaces, only one of the two
clusters serves clients. If each cluster has writes that the other lacks, the new cluster serves.
This command overrides that choice while the coordinators are running. It needs a quorum of the
chosen cluster. It deletes nothing, and you can choose again.

The coordinators of the cluster that does not serve normally wait. They exit instead if their
cluster was replaced with --force, or if it is a new cluster that has never served and the former
cluster continues automatically.

The chosen cluster ends its sessions, and grants no lock, partition or allocation until the other
cluster's sessions have expired. The chosen cluster's revisions and fencing tokens continue above
those of the other cluster.

Examples:
  quorate choose 000d83d1a126edaa --config /etc/quorate/node.toml
  quorate choose 000d83d1a126edaa --peer 10.0.0.1:7201";

const EXAMPLES: &str = "\
Use this command when a majority of the voters is permanently lost. It corresponds to etcd's
--force-new-cluster. Stop the surviving coordinator that has the newest log, which `quorate status`
names. Run the command for that coordinator only, as the user that the coordinator runs as. Leave
the other survivors running, so that the command can check them: it refuses to run if they have a
quorum or a newer log. The stopped coordinator becomes the only member of a new cluster. It keeps
all its data, including log entries that it did not know to be committed. Writes that only the lost
coordinators had are lost.

The new cluster has its own id, and higher revisions and fencing tokens. Sessions end, the history
starts empty, and workers register again. Locks and partitions are granted once the former clients'
sessions have expired. The old data moves to the subdirectory removed-N. If the command crashes, the
data directory has either the old data or the new data.

Then start the coordinator as usual. If the other coordinators are configured with seeds, they join
when they start with empty data directories. If they are configured with node.id, run
`quorate member rejoin --config FILE` for each of them. A former coordinator that starts with its
old data waits, and says why. If the former cluster turns out to have a quorum, only one of the two
clusters serves, depending on which has writes that the other lacks: see `quorate choose --help`.

Examples:
  quorate recover --config /etc/quorate/node.toml
  quorate recover --data-dir /var/lib/shop/quorate --yes";
