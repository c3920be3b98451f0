//! Preconditions of membership changes, checked against the leader's replication metrics:
//! reachability, lag and the remaining quorum.

use std::{collections::BTreeSet, time::Duration};

use quorate_core::{MemberId, Reason, Rejection};
use quorate_storage::Membership;

use crate::consensus::responses::{Metrics, in_contact, never_heard};

/// Maximum lag, in entries, at which a learner may be promoted. A leader always has a few entries
/// in flight, so voters lag this much too.
const LAG_ENTRIES_MAX: u64 = 50;

/// Whether a member has stored the entry that made the current membership. The allowed lag alone
/// would let an empty learner of a young cluster count as caught up.
pub(super) fn has_membership_entry(metrics: &Metrics, id: MemberId) -> bool {
    let matched = metrics.replication.as_ref().and_then(|all| all.get(&id.get()).copied());
    matched.flatten() >= *metrics.membership_config.log_id()
}

/// Why a change must not be made.
pub(super) struct Objection {
    pub(super) rejection: Rejection,
    /// Whether the objection involves a member that this leader has never heard from. A new leader
    /// should wait and retry.
    pub(super) is_premature: bool,
}

/// Checks that a learner is reachable and has caught up enough to become a voter.
pub(super) fn promotable(
    metrics: &Metrics,
    id: MemberId,
    limit: Duration,
) -> Result<(), Objection> {
    let is_premature = never_heard(metrics, id.get());
    let refused = |message: String| {
        let mut rejection = Rejection::new(Reason::PreconditionFailed, message);
        rejection.field = "id".into();
        rejection.rule = "must be a learner that has caught up".into();
        Err(Objection { rejection, is_premature })
    };
    if !in_contact(metrics, id.get(), limit) {
        return refused(format!("member {id} is unreachable from the leader"));
    }
    let matched = metrics.replication.as_ref().and_then(|all| all.get(&id.get()).copied());
    let matched = matched.flatten().map_or(0, |at| at.index);
    let last = metrics.last_log_index.unwrap_or(0);
    if matched + LAG_ENTRIES_MAX < last {
        let behind = last - matched;
        return refused(format!(
            "member {id} has not caught up: it is {behind} log entries behind, and at most \
             {LAG_ENTRIES_MAX} are allowed"
        ));
    }
    Ok(())
}

/// Checks that the reachable voters still form a quorum without voter `id`.
pub(super) fn removable(
    metrics: &Metrics,
    membership: &Membership,
    id: MemberId,
    limit: Duration,
) -> Result<(), Objection> {
    let left: BTreeSet<u64> = membership.voter_ids().filter(|voter| *voter != id.get()).collect();
    let (alive, lost): (Vec<u64>, Vec<u64>) =
        left.iter().partition(|voter| in_contact(metrics, **voter, limit));
    let needed = left.len() / 2 + 1;
    if alive.len() >= needed {
        return Ok(());
    }
    let is_premature = lost.iter().any(|voter| never_heard(metrics, *voter));
    let lost: Vec<String> = lost.iter().map(ToString::to_string).collect();
    let mut rejection = Rejection::new(
        Reason::PreconditionFailed,
        format!(
            "without member {id}, a quorum needs {needed} of the {} remaining voters, but only {} \
             are reachable; bring member {} back first, or use force",
            left.len(),
            alive.len(),
            lost.join(", ")
        ),
    );
    rejection.field = "id".into();
    rejection.rule = "the remaining reachable voters must form a quorum".into();
    Err(Objection { rejection, is_premature })
}
