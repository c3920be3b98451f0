//! Arguments of `events` and `health`.

use clap::Args;
use quorate_core::{Name, NoticeKind, Revision};

use super::values;

/// Shows what happened.
#[derive(Debug, Args)]
#[command(after_help = EVENTS_EXAMPLES)]
pub(crate) struct Events {
    /// Start at this revision [default: the oldest in the history]
    #[arg(long, value_name = "REV", value_parser = values::revision)]
    pub(crate) from: Option<Revision>,
    /// Keep printing new events until Ctrl-C
    #[arg(long)]
    pub(crate) follow: bool,
    /// Show only these types, such as worker_lost or alert_raised
    #[arg(long = "type", value_name = "TYPE", value_delimiter = ',', value_parser = notice_kind)]
    pub(crate) kind: Vec<NoticeKind>,
    /// Show only events of this network and its partitions
    #[arg(long, value_name = "NAME", value_parser = values::name)]
    pub(crate) network: Option<Name>,
    /// Show only events of this worker and of the partitions that it gets or loses
    #[arg(long, value_name = "NAME", value_parser = values::name)]
    pub(crate) worker: Option<Name>,
}

fn notice_kind(text: &str) -> Result<NoticeKind, String> {
    NoticeKind::from_text(text).ok_or_else(|| {
        let all: Vec<_> = NoticeKind::ALL.iter().map(|kind| kind.as_str()).collect();
        format!("expected one of {}", all.join(", "))
    })
}

const EVENTS_EXAMPLES: &str = "\
Lists events, oldest first, with who caused them and why. There are events for workers and
coordinators that join or leave, partitions that change their owner, changes of networks and
settings, operators' actions, and alerts. Events are derived from the history of changes, so the
settings history_* limit how long they are kept. Writes of keys do not push events out of the
history. If older events are no longer available, a note on standard error says so. If you give
several filters, an event must match all of them.

Examples:
  quorate events
  quorate events --type worker_lost,partition_failed,partition_recovered
  quorate events --follow --network pipeline
  quorate events --from 120 --output json";

pub(crate) const HEALTH_EXAMPLES: &str = "\
The leader checks coordinators, workers, partitions, connections and pools; each coordinator checks
its own disk. A problem that persists raises an alert, and the alert is cleared when the problem is
gone. Exit code 1 if an alert of severity critical is raised, 0 otherwise. The settings health_*
hold the thresholds; `quorate events --type alert_raised,alert_cleared` lists past alerts.

Examples:
  quorate health
  quorate health --output json";
