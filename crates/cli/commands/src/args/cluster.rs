//! Arguments of `status`.

use std::time::Duration;

use clap::Args;

use super::values;

/// Shows the coordinators.
#[derive(Debug, Args)]
#[command(after_help = STATUS_EXAMPLES)]
pub(crate) struct Status {
    /// Wait until a leader has a quorum, at most this long [default without a value: 1m]
    #[arg(
        long,
        value_name = "DURATION",
        num_args = 0..=1,
        default_missing_value = "1m",
        hide_default_value = true,
        value_parser = values::duration
    )]
    pub(crate) wait: Option<Duration>,
}

const STATUS_EXAMPLES: &str = "\
Asks the coordinators in --endpoints for the membership, and then each coordinator for its status.
One reachable address is enough, and no quorum is needed. Exit code 0 while a leader has a quorum,
even if other coordinators are down; 4 otherwise.

Roles: leader, follower, learner (has no vote), candidate (seeks election), forming (waits for
other coordinators before there is a cluster), unreachable.

Examples:
  quorate status
  quorate status --endpoints 10.0.0.1:7101 --output json
  quorate status --wait 30s && ./start-workers.sh";
