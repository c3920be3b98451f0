//! Arguments of `status`.

use std::time::Duration;

use clap::Args;

use super::values;

/// Shows the coordinators.
#[derive(Debug, Args)]
#[command(after_help = STATUS_EXAMPLES)]
pub(crate) struct Status {
    /// Wait at most this long until there is a leader with a quorum [default without a value: 1m]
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
One reachable address is enough, and no quorum is needed. The exit code is 0 if a leader has a
quorum, even if some coordinators are down. Otherwise it is 4.

Roles: leader, follower, learner (has no vote), candidate (seeks election), forming (waits for other
coordinators in order to form or join a cluster), unreachable.

Examples:
  quorate status
  quorate status --endpoints 10.0.0.1:7101 --output json
  quorate status --wait 30s && ./start-workers.sh";
