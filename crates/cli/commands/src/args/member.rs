//! Arguments of `member`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::{Follow, values};

/// What to do with coordinators.
#[derive(Debug, Subcommand)]
pub(crate) enum MemberCommand {
    /// List the coordinators of the cluster
    #[command(after_help = LIST_EXAMPLES)]
    List(Follow),
    /// Transfer leadership to another coordinator, and wait until it is the leader
    #[command(after_help = TRANSFER_EXAMPLES)]
    Transfer {
        /// Id of the new leader [default: the most up-to-date follower]
        #[arg(value_name = "ID", value_parser = member_id())]
        id: Option<u64>,
    },
    /// Add a coordinator; it joins as a learner (without a vote) once you start it
    #[command(
        after_help = ADD_EXAMPLES,
        override_usage = "quorate member add [OPTIONS] [ID] --peer <HOST:PORT> --client <HOST:PORT>"
    )]
    Add {
        /// Id of the new coordinator; must never have been used [default: highest id ever used + 1]
        #[arg(value_name = "ID", value_parser = member_id())]
        id: Option<u64>,
        /// Its addresses
        #[command(flatten)]
        addresses: Addresses,
    },
    /// Make a learner a voter, once it has caught up with the leader
    #[command(after_help = PROMOTE_EXAMPLES)]
    Promote {
        /// Id of the learner
        #[arg(value_name = "ID", value_parser = member_id())]
        id: u64,
        /// Wait until the learner has caught up, for at most --timeout (10 minutes by default)
        #[arg(long)]
        wait: bool,
    },
    /// Remove a coordinator permanently; its id cannot be used again
    #[command(after_help = REMOVE_EXAMPLES)]
    Remove {
        /// Id of the coordinator
        #[arg(value_name = "ID", value_parser = member_id())]
        id: u64,
        /// Remove the coordinator even if too few of the remaining voters are reachable to form a
        /// quorum; the cluster then accepts no writes until enough of them are back
        #[arg(long)]
        force: bool,
    },
    /// Remove coordinators from a cluster with seeds, and keep them from joining again
    #[command(after_help = SHRINK_EXAMPLES)]
    Shrink {
        /// Ids of the coordinators to remove
        #[arg(value_name = "ID", required = true, value_parser = member_id())]
        ids: Vec<u64>,
    },
    /// Replace a coordinator with a new one on another machine
    #[command(
        after_help = REPLACE_EXAMPLES,
        override_usage = "quorate member replace [OPTIONS] <OLD> [NEW] --peer <HOST:PORT> --client \
                          <HOST:PORT>"
    )]
    Replace(Replace),
    /// Bring back a machine whose data was lost, as a new coordinator
    #[command(after_help = REJOIN_EXAMPLES)]
    Rejoin(Rejoin),
}

/// Where a coordinator is reached.
#[derive(Debug, Args)]
pub(crate) struct Addresses {
    /// Address at which other coordinators reach the new coordinator
    #[arg(long, value_name = "HOST:PORT", value_parser = values::endpoint)]
    pub(crate) peer: String,
    /// Address at which clients reach the new coordinator
    #[arg(long, value_name = "HOST:PORT", value_parser = values::endpoint)]
    pub(crate) client: String,
}

/// Replaces a coordinator.
#[derive(Debug, Args)]
pub(crate) struct Replace {
    /// Id of the coordinator to replace; it may be down
    #[arg(value_name = "OLD", value_parser = member_id())]
    pub(crate) old: u64,
    /// Id of the new coordinator; must never have been used [default: highest id ever used + 1]
    #[arg(value_name = "NEW", value_parser = member_id())]
    pub(crate) new: Option<u64>,
    /// Addresses of the new coordinator
    #[command(flatten)]
    pub(crate) addresses: Addresses,
    /// Remove the old coordinator even if too few of the remaining voters are reachable to form a
    /// quorum
    #[arg(long)]
    pub(crate) force: bool,
}

/// Brings a machine back.
#[derive(Debug, Args)]
pub(crate) struct Rejoin {
    /// Configuration file of the coordinator that lost its data
    #[arg(long, value_name = "FILE", env = "QUORATE_CONFIG", hide_env_values = true)]
    pub(crate) config: PathBuf,
    /// Data directory of that coordinator; overrides node.data_dir of the configuration file
    #[arg(long, value_name = "DIR", env = "QUORATE_DATA_DIR", hide_env_values = true)]
    pub(crate) data_dir: Option<PathBuf>,
    /// Remove the lost coordinator even if too few of the remaining voters are reachable to form a
    /// quorum. In a cluster with seeds, move the old data aside even if no quorum responds
    #[arg(long)]
    pub(crate) force: bool,
}

fn member_id() -> clap::builder::RangedU64ValueParser {
    clap::value_parser!(u64).range(1..)
}

const LIST_EXAMPLES: &str = "\
Examples:
  quorate member list
  quorate member list --output json
  quorate member list --watch";

const TRANSFER_EXAMPLES: &str = "\
Examples:
  quorate member transfer        to the most up-to-date follower
  quorate member transfer 2      to coordinator 2";

const ADD_EXAMPLES: &str = "\
Start the new coordinator with a configuration file that has node.id = ID and, instead of
cluster.initial_members, cluster.join = [\"HOST:PORT\", ...] with the peer addresses of some
coordinators. `quorate member promote ID` then makes the new coordinator a voter.

A coordinator with cluster.seeds needs neither command: it joins when it starts.

Examples:
  quorate member add --peer 10.0.0.4:7204 --client 10.0.0.4:7104
  quorate member add 4 --peer 10.0.0.4:7204 --client 10.0.0.4:7104";

const PROMOTE_EXAMPLES: &str = "\
Without --wait, the command is rejected while the learner is unreachable or lags behind.

Examples:
  quorate member promote 4
  quorate member promote 4 --wait --timeout 2m";

const REMOVE_EXAMPLES: &str = "\
If the coordinator is the leader, it transfers leadership first. The removed coordinator stops
automatically. If it is configured with cluster.seeds and is started again, it joins as a new
coordinator. To prevent that, use `member shrink` instead.

Examples:
  quorate member remove 4
  quorate member remove 4 --force";

const SHRINK_EXAMPLES: &str = "\
The coordinators may be running or stopped. They are removed one at a time, and a removal that would
leave no quorum is refused. The other coordinators need no restart. A removed coordinator stops. If
it is started again, it waits without joining, and never reports that it is ready. To let it join
again, empty its data directory.

If the command is interrupted, run it again.

Examples:
  quorate member shrink 4 5";

const REPLACE_EXAMPLES: &str = "\
Adds the new coordinator, prints how to start it, waits until it has caught up (at most for
--timeout, default 10m), gives it a vote, and then removes the old coordinator. If the command is
interrupted, run it again: it continues where it stopped.

Examples:
  quorate member replace 3 --peer 10.0.0.4:7203 --client 10.0.0.4:7103
  quorate member replace 3 7 --peer 10.0.0.4:7203 --client 10.0.0.4:7103";

const REJOIN_EXAMPLES: &str = "\
Run this command on the machine whose data was lost, while that machine's coordinator is stopped.
The command removes the lost coordinator from the cluster, moves the old data to the subdirectory
removed-N (nothing is deleted), and adds a new coordinator at the same addresses. The configuration
file stays as it is: the new id is written to the data directory. After a recovery, the id
stays the same.

Start the coordinator when the command tells you to. The command waits until the coordinator has
caught up (at most for --timeout, default 10m), and then makes it a voter. If the command is
interrupted, run it again: it continues where it stopped.

Without --endpoints, the command contacts the other coordinators that are listed in the
configuration file.

With cluster.seeds, the command only checks that the other coordinators have a quorum, moves the old
data, and returns. The coordinator then joins when it starts.

Examples:
  quorate member rejoin --config /etc/quorate/node3.toml
  quorate member rejoin --config node3.toml --data-dir /var/lib/quorate/3 --timeout 30m";
