//! Arguments of `settings`, `maintenance` and `balance`.

use clap::{Args, Subcommand, ValueEnum};
use quorate_core::Name;

use super::{Follow, values};

/// What to do with settings.
#[derive(Debug, Subcommand)]
pub(crate) enum SettingsCommand {
    /// List all settings with their values, defaults and bounds
    #[command(after_help = LIST_EXAMPLES)]
    List(Follow),
    /// Show one setting
    #[command(after_help = GET_EXAMPLES)]
    Get {
        /// Name of the setting; `quorate settings list` shows them all
        #[arg(value_name = "NAME", value_parser = values::name)]
        name: Name,
    },
    /// Change a setting of the whole cluster; takes effect immediately
    #[command(after_help = SET_EXAMPLES)]
    Set {
        /// Name of the setting; `quorate settings list` shows them all
        #[arg(value_name = "NAME", value_parser = values::name)]
        name: Name,
        /// New value: a whole number, a duration such as 60s, a size such as 64MiB, or true or false
        #[arg(value_name = "VALUE")]
        value: String,
    },
    /// Reset a setting to its default
    #[command(after_help = RESET_EXAMPLES)]
    Reset {
        /// Name of the setting; `quorate settings list` shows them all
        #[arg(value_name = "NAME", value_parser = values::name)]
        name: Name,
    },
}

/// Whether something is on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Switch {
    // The variants have no doc comments, because clap would list them in the help.
    #[value(alias = "true")]
    On,
    #[value(alias = "false")]
    Off,
}

/// Moves what should be elsewhere.
#[derive(Debug, Args)]
#[command(after_help = BALANCE_EXAMPLES)]
pub(crate) struct Balance {
    /// Show the moves without making them
    #[arg(long)]
    pub(crate) dry_run: bool,
}

const LIST_EXAMPLES: &str = "\
Settings are part of the replicated state: they are the same on every coordinator.

Examples:
  quorate settings list
  quorate settings list --output json
  quorate settings list --watch";

const GET_EXAMPLES: &str = "\
Examples:
  quorate settings get balance_cooldown_ms";

const SET_EXAMPLES: &str = "\
Examples:
  quorate settings set balance_cooldown_ms 60s --reason 'loads change quickly here'
  quorate settings set balance_enabled false";

const RESET_EXAMPLES: &str = "\
Examples:
  quorate settings reset balance_cooldown_ms";

pub(crate) const MAINTENANCE_EXAMPLES: &str = "\
In maintenance mode, the leader plans no new moves to balance load, to reduce traffic, or to relieve
an overloaded worker. It also pauses autoscaling, and the automatic splitting and merging of
partitions. Moves that are already queued or in progress continue. If a worker is lost, is drained
or leaves, its partitions are still assigned to other workers.

Examples:
  quorate maintenance on --reason 'new switches in rack 4'
  quorate maintenance off";

const BALANCE_EXAMPLES: &str = "\
The leader balances automatically, at the interval in the setting balance_interval_ms. This command
balances immediately, even in maintenance mode. Unlike automatic balancing, it also moves partitions
that were assigned less than balance_cooldown_ms ago.

Each owner is asked to release its partition, which is then granted to the new worker. The
command returns before that: `quorate partition list --watch` shows the progress.

Examples:
  quorate balance --dry-run
  quorate balance --dry-run --output json
  quorate balance --reason 'two workers were added'";
