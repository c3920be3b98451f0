//! Arguments of `snapshot`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use quorate_client::Consistency;
use quorate_core::{ClusterId, RestoreEpoch};

use super::{Overrides, values};

/// What to do with backups.
#[derive(Debug, Subcommand)]
pub(crate) enum SnapshotCommand {
    /// Save a consistent backup of the cluster, or of a stopped coordinator, to a file or pipe
    Save(SnapshotSave),
    /// Check a backup file and show what it contains; needs no cluster
    #[command(after_help = INSPECT_EXAMPLES)]
    Inspect {
        /// Backup file; - for standard input
        #[arg(value_name = "FILE")]
        file: PathBuf,
    },
    /// Create a new cluster from a backup; needs no running cluster
    Restore(SnapshotRestore),
}

/// Saves a backup.
#[derive(Debug, Args)]
#[command(after_help = SAVE_EXAMPLES)]
pub(crate) struct SnapshotSave {
    /// File to create; - for standard output
    #[arg(value_name = "FILE")]
    pub(crate) file: PathBuf,
    /// Replace the file if it exists
    #[arg(long)]
    pub(crate) force: bool,
    /// Consistency of the backup: linearizable, at-least=REV, or local (needs no quorum)
    #[arg(long, value_name = "LEVEL", default_value = "linearizable", value_parser = values::consistency)]
    pub(crate) consistency: Consistency,
    /// Read the data directory of a stopped coordinator instead of asking the cluster
    #[arg(long, value_name = "DIR", conflicts_with = "consistency")]
    pub(crate) data_dir: Option<PathBuf>,
}

const SAVE_EXAMPLES: &str = "\
The cluster keeps serving reads and writes. The backup contains all records at one revision: keys,
networks, workers, settings and so on, but not the history of changes. The file appears under its
final name only after it is complete, checked and synced to disk. A pipe gets the bytes as they
arrive, so its output is a complete backup only if the exit code is 0. If FILE is -, the command's
report goes to standard error.

With --data-dir, run the command as the user that the coordinator runs as. The backup then also
includes log entries that the coordinator did not know to be committed.

Examples:
  quorate snapshot save backup.quorate
  quorate snapshot save backup.quorate --force --output json
  quorate snapshot save - | gzip > backup.quorate.gz
  quorate snapshot save backup.quorate --data-dir /var/lib/quorate
  quorate snapshot save last.quorate --consistency local --endpoints 10.0.0.2:7101
                          save what one coordinator has, after the quorum was lost";

const INSPECT_EXAMPLES: &str = "\
Verifies all checksums and the consistency of the records. Exit code 1 if the file is corrupt,
truncated, not a backup, or has a format that this version cannot read.

Examples:
  quorate snapshot inspect backup.quorate
  quorate snapshot inspect backup.quorate --output json | jq .revision";

/// Restores a cluster.
#[derive(Debug, Args)]
#[command(
    after_help = RESTORE_EXAMPLES,
    override_usage = "quorate snapshot restore [OPTIONS] <FILE> <--config <FILE>...|--data-dir <DIR>>"
)]
pub(crate) struct SnapshotRestore {
    /// Backup file; - for standard input
    #[arg(value_name = "FILE")]
    pub(crate) file: PathBuf,
    /// Configuration file of a coordinator of the new cluster; repeat the option for each
    /// coordinator
    #[arg(long, value_name = "FILE", required_unless_present = "data_dir")]
    pub(crate) config: Vec<PathBuf>,
    /// Data directory of the coordinator in --config; overrides node.data_dir. For several
    /// coordinators, repeat this option in the same order as --config
    #[arg(long, value_name = "DIR")]
    pub(crate) data_dir: Vec<PathBuf>,
    /// Make this coordinator the only one of the new cluster, whatever cluster.initial_members says
    #[arg(long)]
    pub(crate) alone: bool,
    /// Cluster id that the first restore printed. Give it only when you restore further
    /// coordinators of the same cluster on other machines
    #[arg(long, value_name = "ID", value_parser = values::cluster_id, requires = "restore_epoch")]
    pub(crate) cluster_id: Option<ClusterId>,
    /// Restore epoch that the first restore printed; only together with --cluster-id
    #[arg(long, value_name = "N", value_parser = values::restore_epoch, requires = "cluster_id")]
    pub(crate) restore_epoch: Option<RestoreEpoch>,
    #[command(flatten)]
    pub(crate) overrides: Overrides,
}

const RESTORE_EXAMPLES: &str = "\
Writes the backup's data into a data directory. If the directory already holds a coordinator's data,
the old data moves to the subdirectory removed-N, and other files stay. Run the command as the user
that the coordinator runs as, then start the coordinator as usual.

Stop all coordinators of the former cluster first. The command refuses to run if any that still run
have a quorum or newer data. If the restored cluster has not served yet and finds that they have a
quorum, its coordinators normally stop, unless you restored with --force. If only one coordinator of
a cluster has lost its disk, you need no backup, because it can rejoin the cluster.

With seeds, restore one coordinator only, and start it. For each of the others, run
`quorate member rejoin --config FILE`, which sets its data aside, and then start it. An embedded
coordinator has no configuration file: give only --data-dir.

With cluster.initial_members, restore every coordinator. Or restore one with --alone, start it, and
run `quorate member rejoin --config FILE` for each of the others.

The new cluster has its own id. Its revisions and fencing tokens are higher than all earlier ones,
because they are derived from the current time. Sessions of the old cluster have ended, and clients
cannot resume its watches. Locks and partitions are granted once the former clients' sessions have
expired.

The new cluster has the accounts and access tokens of the backup, including any that were revoked
after the backup was made. The command lists the restored accounts and tokens.

To restore the coordinators of cluster.initial_members that are on other machines, run the command
there with the same backup and with the --cluster-id and --restore-epoch that the first restore
printed.

Examples:
  quorate snapshot restore backup.quorate --config node1.toml --data-dir /var/lib/quorate
  zcat backup.quorate.gz | quorate snapshot restore - --config seeds.toml
  quorate snapshot restore backup.quorate \\
      --config node1.toml --config node2.toml --config node3.toml";
