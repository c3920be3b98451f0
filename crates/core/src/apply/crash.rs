//! What the end of a session says about the partitions that it owned or followed.
//!
//! A dying worker takes all its partitions with it, so each counts a crash. The one that kills its owners is in every
//! such crash, and so comes to have the most.

use super::{draft::Draft, policy::Ending};
use crate::{
    id::SessionId,
    key::{Key, PartitionId},
    level::{WITH_GATE, WITH_REPORTS},
    policy::{PROBATION_CRASHES, Standing, WorkerName},
    record::{PartitionState, Worker, WorkerState},
    replicas::{Replicas, standbys_of},
};

/// Records the end of a session's workers, and counts a crash for its partitions. Call it before they are released.
pub(super) fn session_ended(draft: &mut Draft<'_>, session: SessionId, ending: Ending) {
    let (state, keys) = (draft.state(), draft.bound_to(session));
    let (now_ms, ttl_ms) = (state.time_ms(), state.session(session).map_or(0, |it| it.ttl_ms));
    let unnoticed_ms = if ending == Ending::Expired { ttl_ms } else { 0 };
    let seen_ms = now_ms.saturating_sub(unnoticed_ms);
    for name in keys.iter().filter_map(Key::id::<Worker>) {
        draft.remember_since(WITH_REPORTS, &WorkerName(&name), |it| {
            it.died_ms = Some(seen_ms.max(it.registered_ms));
        });
    }
    draft.forget(&session);
    if !ending.is_crash() {
        return;
    }
    for name in keys.iter().filter_map(Key::id::<Worker>) {
        for id in state.expected_at(&name).filter_map(Key::id::<Replicas>) {
            if let Some(standby) = standbys_of(state, &id).iter().find(|it| it.worker == name) {
                draft.remember_since(WITH_GATE, &id, |it| {
                    it.standby_crashes.add(standby.is_ready, unnoticed_ms, now_ms);
                });
            }
        }
    }

    let counts = |id: &PartitionId| {
        let partition = state.partition(id).filter(|it| it.state != PartitionState::Deleted);
        let worker = partition.and_then(|it| state.worker(&it.owner.as_ref()?.worker));
        worker.is_some_and(|it| it.state != WorkerState::Draining)
    };
    let owned: Vec<_> = keys.iter().filter_map(Key::as_partition).filter(counts).collect();
    let (is_alone, mut counted) = (owned.len() == 1, Vec::new());
    for id in owned {
        draft.remember(&id, |record| {
            let lifetime_ms = record.granted_ms.map(|at_ms| seen_ms.saturating_sub(at_ms));
            if record.crashed((ttl_ms, unnoticed_ms), now_ms) {
                counted.push((id.clone(), record.crashes, lifetime_ms));
            }
        });
    }
    rank(draft, counted, is_alone);
}

/// Records how each partition stands out. Each comes with its crashes, and its owner's lifetime.
fn rank(draft: &mut Draft<'_>, counted: Vec<(PartitionId, u32, Option<u64>)>, is_alone: bool) {
    let most = counted.iter().map(|(_, crashes, _)| *crashes).max().unwrap_or(0);
    let top = match counted.iter().filter(|(_, crashes, _)| *crashes == most).count() {
        _ if most < PROBATION_CRASHES => Standing::Unremarkable,
        1 => Standing::Sole,
        tied if tied <= counted.len() / 2 => Standing::Shared,
        _ => Standing::Unremarkable,
    };
    for (id, crashes, lifetime_ms) in counted {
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
