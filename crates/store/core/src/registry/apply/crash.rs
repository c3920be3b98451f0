//! What the end of a session says about the partitions that it owned or followed.
//!
//! A dying worker takes all its partitions with it, so each counts a crash. The one that kills its owners is in every
//! such crash, and so comes to have the most.

use super::policy::Ending;
use crate::{
    base::{
        id::SessionId,
        key::{Key, PartitionId},
        level::{WITH_GATE, WITH_REPORTS},
    },
    registry::{
        policy::{PROBATION_CRASHES, Standing, WorkerName},
        standbys::{Replicas, standbys_of},
    },
    store::{
        apply::draft::Draft,
        record::{PartitionState, Worker, WorkerState},
    },
};

/// A crash that was counted against a partition.
struct Crash {
    id: PartitionId,
    /// The partition's crashes, including this one.
    crashes: u32,
    /// How long the owner lived after the grant.
    lifetime_ms: Option<u64>,
}

/// Records the end of a session's workers, and counts a crash for its partitions. Call it before they are released.
pub(crate) fn session_ended(draft: &mut Draft<'_>, session: SessionId, ending: Ending) {
    let state = draft.state();
    let keys = draft.bound_to(session);
    let now_ms = state.time_ms();
    let ttl_ms = state.session(session).map_or(0, |session| session.ttl_ms);
    // The holder of an expired session was last seen a whole TTL ago.
    let unnoticed_ms = if ending == Ending::Expired { ttl_ms } else { 0 };
    let seen_ms = now_ms.saturating_sub(unnoticed_ms);

    for name in keys.iter().filter_map(Key::id::<Worker>) {
        draft.remember_since(WITH_REPORTS, &WorkerName(&name), |facts| {
            facts.died_ms = Some(seen_ms.max(facts.registered_ms));
        });
    }
    draft.forget(&session);
    if !ending.is_crash() {
        return;
    }

    for name in keys.iter().filter_map(Key::id::<Worker>) {
        for id in state.expected_at(&name).filter_map(Key::id::<Replicas>) {
            let standbys = standbys_of(state, &id);
            if let Some(standby) = standbys.iter().find(|standby| standby.worker == name) {
                draft.remember_since(WITH_GATE, &id, |facts| {
                    facts.standby_crashes.add(standby.is_ready, unnoticed_ms, now_ms);
                });
            }
        }
    }

    let mut suspects = 0;
    let mut counted = Vec::new();
    for id in keys.iter().filter_map(Key::as_partition) {
        if !may_be_blamed(draft, &id) {
            continue;
        }
        suspects += 1;
        draft.remember(&id, |record| {
            let lifetime_ms = record.granted_ms.map(|at_ms| seen_ms.saturating_sub(at_ms));
            let is_counted = record.crashed((ttl_ms, unnoticed_ms), now_ms);
            if is_counted {
                counted.push(Crash { id: id.clone(), crashes: record.crashes, lifetime_ms });
            }
        });
    }

    let is_alone = suspects == 1;
    rank(draft, counted, is_alone);
}

/// Returns whether the death of a partition's owner counts against the partition. It does not if
/// the partition was deleted, or if the owner was draining.
fn may_be_blamed(draft: &Draft<'_>, id: &PartitionId) -> bool {
    let state = draft.state();
    let Some(partition) = state.partition(id) else { return false };
    let Some(owner) = &partition.owner else { return false };
    let Some(worker) = state.worker(&owner.worker) else { return false };
    partition.state != PartitionState::Deleted && worker.state != WorkerState::Draining
}

/// Records how each partition stands out among those that crashed together.
fn rank(draft: &mut Draft<'_>, counted: Vec<Crash>, is_alone: bool) {
    let most = counted.iter().map(|crash| crash.crashes).max().unwrap_or(0);
    let tied = counted.iter().filter(|crash| crash.crashes == most).count();
    let top = if most < PROBATION_CRASHES {
        Standing::Unremarkable
    } else if tied == 1 {
        Standing::Sole
    } else if tied <= counted.len() / 2 {
        Standing::Shared
    } else {
        Standing::Unremarkable
    };

    for Crash { id, crashes, lifetime_ms } in counted {
        draft.remember_since(WITH_REPORTS, &id, |record| {
            let evidence = &mut record.evidence;
            if crashes == 1 {
                *evidence = Default::default();
                return;
            }

            if is_alone && evidence.standing == Standing::Sole {
                evidence.died_alone(lifetime_ms);
            }
            evidence.standing = if crashes == most { top } else { Standing::Unremarkable };
            let before_ms = evidence.lifetimes_ms.last().copied();
            evidence.lifetimes_ms = before_ms.into_iter().chain(lifetime_ms).collect();
        });
    }
}
