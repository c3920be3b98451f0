//! Which members respond to this leader, according to openraft's metrics.

use std::time::Duration;

use openraft::Instant as _;
use quorate_storage::TypeConfig;

pub(super) type Metrics = openraft::RaftMetrics<TypeConfig>;

/// Whether a member has responded to this leader within `limit`.
pub(crate) fn in_contact(metrics: &Metrics, id: u64, limit: Duration) -> bool {
    if metrics.id == id {
        return true;
    }
    let heard = metrics.heartbeat.as_ref().and_then(|heard| heard.get(&id).cloned().flatten());
    heard.is_some_and(|at| at.elapsed() <= limit)
}

/// Whether this leader has never heard from a member, perhaps because it was only just elected.
pub(crate) fn never_heard(metrics: &Metrics, id: u64) -> bool {
    metrics.id != id
        && metrics.heartbeat.as_ref().is_none_or(|heard| heard.get(&id).is_none_or(Option::is_none))
}
