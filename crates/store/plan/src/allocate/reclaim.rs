//! Finds the grants to reclaim: their owner has ended, their grace period is over, or they are
//! idle.

use std::collections::BTreeSet;

use super::input::{GrantId, GrantOwner, StandingGrant};

/// A snapshot of a pool's grants, as input for reclaiming.
#[derive(Debug, Clone, Copy)]
pub struct Reclaim<'a> {
    /// The grants.
    pub grants: &'a [StandingGrant],
    /// The owners that have ended.
    pub ended: &'a BTreeSet<GrantOwner>,
    /// How long a grant may be idle, in milliseconds. `None` means no limit.
    pub idle_timeout_ms: Option<u64>,
    /// The current time, in milliseconds.
    pub now_ms: u64,
}

/// A grant that ends immediately.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReclaimedGrant {
    /// The grant.
    pub grant: GrantId,
    /// Why the grant ends. If several reasons apply, the first in the order of [`ReclaimReason`].
    pub reason: ReclaimReason,
}

/// The reason why a grant is reclaimed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum ReclaimReason {
    /// The grant's session has ended, or its partition has another owner.
    OwnerEnded,
    /// The grant was revoked and its grace period is over.
    GraceOver,
    /// The grant has been idle for the idle timeout.
    Idle,
}

/// Returns the grants to reclaim, in input order.
#[must_use]
pub fn reclaim(view: &Reclaim<'_>) -> Vec<ReclaimedGrant> {
    let falls = |grant: &StandingGrant| {
        reason(view, grant).map(|reason| ReclaimedGrant { grant: grant.id, reason })
    };
    view.grants.iter().filter_map(falls).collect()
}

fn reason(view: &Reclaim<'_>, grant: &StandingGrant) -> Option<ReclaimReason> {
    let idle = || {
        let idle_ms = view.now_ms.checked_sub(grant.idle_since_ms?)?;
        (idle_ms >= view.idle_timeout_ms?).then_some(ReclaimReason::Idle)
    };
    if view.ended.contains(&grant.owner) {
        Some(ReclaimReason::OwnerEnded)
    } else if grant.grace_end_ms.is_some_and(|end| end <= view.now_ms) {
        Some(ReclaimReason::GraceOver)
    } else {
        idle()
    }
}
