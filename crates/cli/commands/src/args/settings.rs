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
In maintenance mode the leader does not move partitions to balance load or traffic, and not
because their worker is overloaded. Partitions of workers that are lost, drained or leave are
still granted to others.

Examples:
  quorate maintenance on --reason 'new switches in rack 4'
  quorate maintenance off";

const BALANCE_EXAMPLES: &str = "\
The leader does this automatically every balance_interval_ms. This command does it immediately, even
in maintenance mode, and includes partitions that were granted recently (balance_cooldown_ms).

Each owner is asked to release its partition, which is then granted to the new worker. The
command returns before that: `quorate partition list --watch` shows the progress.

Examples:
  quorate balance --dry-run
  quorate balance --dry-run --output json
  quorate balance --reason 'two workers were added'";
