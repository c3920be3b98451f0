//! The reports of owners, and the status records that follow from them.
//!
//! Invariants: an outdated report changes nothing, and a repeated one only shows that an error persists. A report ends only its sender's own ownership.

use std::{collections::BTreeMap, sync::Arc};

use super::{
    blame, handoff,
    ownership::{self, cancel_move, partition},
    policy::{self, Ending},
    standbys,
};
use crate::{
    base::{
        id::{Epoch, Revision, SessionId},
        key::{Key, PartitionId},
        level::{WITH_BREAKERS, WITH_POSTPONED_MOVES, WITH_SETS},
        name::Name,
    },
    registry::{
        policy::{StateLoss, has_announced_stop, timing::QUICK_MS},
        status::{
            Abilities, ERROR_BYTES_MAX, OwnerState, PartitionStatus, REPORTS_MAX, Report,
            is_release_known,
        },
    },
    sessions::apply::{eviction::is_evicted, session},
    store::{
        apply::draft::Draft,
        kind::RecordValue as _,
        record::{Owner, Partition, PartitionState, Record, Worker, WorkerState},
        rejection::Rejection,
        reply::Reply,
    },
};

/// Records what a session's worker can do.
pub(crate) fn declare(
    draft: &mut Draft<'_>,
    session: SessionId,
    abilities: &Abilities,
) -> Result<Reply, Rejection> {
    /// Bounds the memory of a session.
    const RUN_LOCK_BYTES_MAX: usize = 256;
    if abilities.run_lock.len() > RUN_LOCK_BYTES_MAX {
        return Err(Rejection::invalid("run_lock", format!("at most {RUN_LOCK_BYTES_MAX} bytes")));
    }
    session::require(draft, session)?;
    let is_new = draft.remember(&session, |facts| {
        if !abilities.run_lock.is_empty() {
            facts.run_lock.clone_from(&abilities.run_lock);
        }
        facts.loads.is_reported |= abilities.reports_loads;
        facts.keeps_standbys |= abilities.keeps_standbys;
        facts.keeps_state |= abilities.keeps_state;
    });
    Ok(Reply::Changed { changed: is_new.into() })
}

/// Applies a session's reports in order, and counts those that were news.
pub(crate) fn report(
    draft: &mut Draft<'_>,
    session: SessionId,
    reports: &[(PartitionId, Report)],
) -> Result<Reply, Rejection> {
    if reports.len() > REPORTS_MAX {
        return Err(Rejection::invalid("reports", format!("at most {REPORTS_MAX}")));
    }
    let is_valid =
        |error: &str| error.len() <= ERROR_BYTES_MAX && !error.contains(char::is_control);
    if let Some(at) = reports.iter().position(|(_, report)| !is_valid(report.error())) {
        let rule = format!("at most {ERROR_BYTES_MAX} bytes, without control characters");
        return Err(Rejection::invalid(format!("reports[{at}].error"), rule));
    }
    session::require(draft, session)?;

    draft.reserve(reports.len());
    let mut changed = 0;
    let mut failed_tasks = BTreeMap::<&Name, (Vec<&PartitionId>, &str)>::new();
    for (id, report) in reports {
        let is_news = apply(draft, session, id, report);
        changed += u32::from(is_news);
        if is_news && let Report::TaskFailed(_, error) = report {
            failed_tasks.entry(&id.network).or_insert((Vec::new(), error)).0.push(id);
        }
    }
    for (ids, error) in failed_tasks.into_values() {
        blame::tasks_failed(draft, session, &ids, error);
    }
    Ok(Reply::Changed { changed })
}

/// Applies one report, unless it is outdated. Returns whether it has changed anything.
fn apply(draft: &mut Draft<'_>, session: SessionId, id: &PartitionId, report: &Report) -> bool {
    if let Some(is_news) = standbys::report(draft, session, id, report) {
        return is_news;
    }

    let Some(found) = partition(draft, &Key::partition(id)) else { return false };
    let counts_if_deleted = match report {
        Report::Released(..) | Report::Stopped(_) => true,
        // A removal keeps the epoch, so the owner may give the partition back before it has noticed that.
        Report::Failed(..) => draft.state().level() >= WITH_SETS,
        Report::SaveFailed(..) => draft.policy(id).must_release,
        _ => false,
    };
    if found.state == PartitionState::Deleted && !counts_if_deleted {
        return false;
    }
    if let Report::StateLost(cause) = report {
        return state_lost(draft, id, session, cause);
    }
    let Some(owner) = &found.owner else { return false };

    // The epoch fence: only the current owner reports on an ownership. The session alone does not
    // prove that, because one session can own the same partition again in a later epoch.
    if let Some(epoch) = claimed_epoch(report) {
        let is_from_owner = owner.session == session;
        let is_current = found.epoch == Some(epoch);
        if !is_from_owner || !is_current {
            return false;
        }
    }

    match report {
        // The sender is not a standby any more, or `standbys::report` would have taken this.
        Report::Standby(..) => false,
        Report::StateLost(_) => unreachable!("it needs no owner"),
        Report::Lagging(_, who) => standbys::lagging(draft, id, who),
        Report::Serving(_) => {
            let is_news = serving(draft, id, owner);
            if is_news {
                blame::loaded(draft, id, owner);
            }
            is_news
        }
        Report::Kept(_) => kept(draft, id, owner),
        Report::TaskFailed(_, error) => task_failed(draft, id, owner, error),
        Report::Released(_, seen) => released(draft, id, &found, *seen),
        Report::Stopped(epoch) => ownership::release(draft, id, *epoch).is_ok(),
        // If its name has returned, that is a new partition, which has not failed.
        Report::Failed(..)
            if found.state == PartitionState::Deleted || draft.policy(id).must_release =>
        {
            ownership::relinquish(draft, &Key::partition(id), Ending::Released);
            true
        }
        Report::Failed(_, error) => failed(draft, id, owner, error),
        Report::SaveFailed(_, error) => save_failed(draft, id, &found, owner, error),
        Report::PreloadFailed(error) => {
            // The target of a move has no epoch yet. Its report counts only during its warm-up.
            let Some(name) = &found.target else { return false };
            let is_from_target =
                draft.state().worker(name).is_some_and(|target| target.session == Some(session));
            if !is_from_target || found.state != PartitionState::Assigned {
                return false;
            }
            preload_failed(
                draft,
                id,
                &found,
                owner,
                &Owner { worker: name.clone(), session },
                error,
            )
        }
    }
}

/// Returns the epoch in which the sender claims to own the partition. `None` for the reports of
/// standbys and targets, which own nothing.
fn claimed_epoch(report: &Report) -> Option<Epoch> {
    match report {
        Report::Lagging(epoch, _)
        | Report::Serving(epoch)
        | Report::Kept(epoch)
        | Report::TaskFailed(epoch, _)
        | Report::Released(epoch, _)
        | Report::Stopped(epoch)
        | Report::Failed(epoch, _)
        | Report::SaveFailed(epoch, _) => Some(*epoch),
        Report::Standby(..) | Report::PreloadFailed(_) | Report::StateLost(_) => None,
    }
}

fn serving(draft: &mut Draft<'_>, id: &PartitionId, owner: &Owner) -> bool {
    let known = status(draft, id);
    if known.as_ref().is_some_and(|known| known.state == OwnerState::Serving) {
        return false;
    }

    // The move is complete, so another member of the partition's anti-affinity groups may move.
    if let Some(partition) = draft.state().partition(id)
        && partition.state == PartitionState::Assigned
        && !partition.apart.is_empty()
    {
        draft.remember(id, |facts| facts.moved_ms = None);
    }

    let state = OwnerState::Serving;
    let worker = Some(owner.worker.clone());
    put(draft, id, PartitionStatus { state, worker, ..known.unwrap_or_default() });
    forget_error(draft, id);
    handoff::end_if_served(draft, id);
    true
}

/// The owner's process has survived the end of its last session, so neither a loss nor a crash has happened.
fn kept(draft: &mut Draft<'_>, id: &PartitionId, owner: &Owner) -> bool {
    let is_news = draft.remember(id, |facts| {
        if facts.previous_epoch.take().is_some() {
            facts.state_loss.take_if(|loss| !loss.is_final);
            facts.forget_crashes();
        }
    });
    let is_loading = status(draft, id).is_some_and(|known| known.state == OwnerState::Loading);
    (is_loading && serving(draft, id, owner)) || is_news
}

fn state_lost(draft: &mut Draft<'_>, id: &PartitionId, session: SessionId, cause: &str) -> bool {
    let state = draft.state();
    let worker = state.bound_to(session).into_iter().flatten().find_map(Key::id::<Worker>);
    let loss = StateLoss {
        worker,
        cause: cause.to_owned(),
        at_ms: state.time_ms(),
        is_final: true,
        was_loading: false,
    };
    draft.remember(id, |facts| facts.state_loss = Some(loss))
}

/// The owner goes on serving. Whether the partition should move is decided once for all that the command reports.
fn task_failed(draft: &mut Draft<'_>, id: &PartitionId, owner: &Owner, error: &str) -> bool {
    let now_ms = draft.state().time_ms();
    draft.remember(id, |facts| {
        facts.failures.is_task_failing = true;
        facts.failures.last_ms = now_ms;
    });

    // An error that differs each time must not take a revision each time.
    let known = status(draft, id).unwrap_or_default();
    if known.error.is_empty() {
        let worker = Some(owner.worker.clone());
        put(draft, id, PartitionStatus { worker, error: error.to_owned(), ..known });
    }
    true
}

fn released(
    draft: &mut Draft<'_>,
    id: &PartitionId,
    partition: &Partition,
    seen: Revision,
) -> bool {
    let key = Key::partition(id);
    let is_known =
        draft.get(&key).is_some_and(|record| is_release_known(partition, record.modified, seen));
    if is_known {
        blame::released(draft, id);
        ownership::relinquish(draft, &key, Ending::Released);
    }
    is_known
}

fn failed(draft: &mut Draft<'_>, id: &PartitionId, owner: &Owner, error: &str) -> bool {
    let was_loading = status(draft, id).is_some_and(|known| known.state == OwnerState::Loading);
    if was_loading {
        blame::load_failed(draft, id, owner, error);
    }

    let now_ms = draft.state().time_ms();
    let key = Key::partition(id);
    draft.remember(id, |facts| {
        facts.failures.add(owner.session, now_ms);
        facts.failures.count = facts.failures.count.saturating_add(1);
    });
    let failures = draft.policy(id).failures.count;

    ownership::relinquish(draft, &key, Ending::Released);
    draft.remember(id, |facts| facts.fallback = None);
    handoff::fail(draft, id);
    let state = OwnerState::Failed;
    let worker = Some(owner.worker.clone());
    put(draft, id, PartitionStatus { state, worker, error: error.to_owned(), failures });
    true
}

/// Cancels a split or an optional move, and postpones any other. A move that is planned again all the same is mandatory.
fn save_failed(
    draft: &mut Draft<'_>,
    id: &PartitionId,
    partition: &Partition,
    owner: &Owner,
    error: &str,
) -> bool {
    let is_releasing = partition.state == PartitionState::Releasing;
    if !is_releasing && draft.state().level() < WITH_POSTPONED_MOVES {
        return false;
    }

    let facts = draft.policy(id);
    let is_split = is_releasing
        && partition.target.is_none()
        && facts.is_splitting()
        && facts.may_split(draft.state());
    let is_first = !facts.failures.is_unsaved;
    let is_optional = (is_first || is_split) && is_active(draft, &owner.worker);
    let now_ms = draft.state().time_ms();
    // A report that follows the last one closely is a duplicate, or adds nothing to it.
    let persists =
        draft.state().level() >= WITH_BREAKERS && now_ms >= facts.failures.last_ms + QUICK_MS;
    let is_news = is_first || is_optional || persists;
    if is_news {
        draft.remember(id, |facts| {
            facts.failures.is_unsaved = true;
            facts.failures.last_ms = now_ms;
        });
    }

    let known = status(draft, id).unwrap_or_default();
    let worker = Some(owner.worker.clone());
    let is_new = put(draft, id, PartitionStatus { worker, error: error.to_owned(), ..known });
    if !is_releasing {
        return is_new;
    }

    if is_news {
        blame::save_failed(draft, id);
    }
    let stays = if is_optional {
        cancel_move(draft, &Key::partition(id), partition)
    } else {
        postpone(draft, id, partition, owner)
    };
    stays || is_new
}

/// Withdraws the request to release for a while, so that the owner serves meanwhile. Returns false if somebody insists
/// on the release, or if nothing would request it again.
fn postpone(draft: &mut Draft<'_>, id: &PartitionId, partition: &Partition, owner: &Owner) -> bool {
    let state = draft.state();
    let is_insisted =
        state.worker(&owner.worker).is_some_and(|worker| has_announced_stop(state, worker))
            || is_evicted(state, owner.session)
            || ownership::is_release_final(draft, id)
            || draft.options(&id.network).release_deadline_ms.is_some();
    let continues = partition.target.is_some() || !is_active(draft, &owner.worker);
    if state.level() < WITH_POSTPONED_MOVES || is_insisted || !continues {
        return false;
    }

    let waiting = Partition { state: PartitionState::Assigned, ..partition.clone() };
    ownership::put(draft, &Key::partition(id), waiting);
    handoff::fail(draft, id);
    draft.remember(id, |facts| facts.moving_ms = Some(state.time_ms()));
    true
}

/// Cancels the move, unless the owner must leave or the target has failed before. Then it goes on without a warm-up.
fn preload_failed(
    draft: &mut Draft<'_>,
    id: &PartitionId,
    partition: &Partition,
    owner: &Owner,
    target: &Owner,
    error: &str,
) -> bool {
    let key = Key::partition(id);
    let now_ms = draft.state().time_ms();
    let has_failed = draft.policy(id).failures.sessions.contains(&target.session);

    blame::load_failed(draft, id, target, error);
    draft.remember(id, |facts| facts.failures.add(target.session, now_ms));

    if is_active(draft, &owner.worker) && !has_failed {
        cancel_move(draft, &key, partition)
    } else {
        policy::warmed_up(draft, id, partition)
    }
}

/// Writes the status of a partition that has just been granted.
pub(crate) fn granted(draft: &mut Draft<'_>, id: &PartitionId, owner: &Owner) {
    let record = draft.state().policy(&owner.session);
    let known = status(draft, id);
    let is_reported = record.is_some_and(|facts| facts.loads.is_reported);
    if is_reported || known.is_some() {
        let state = if is_reported { OwnerState::Loading } else { OwnerState::Serving };
        let worker = Some(owner.worker.clone());
        put(draft, id, PartitionStatus { state, worker, ..known.unwrap_or_default() });
        forget_error(draft, id);
    }
}

/// Removes the status of a partition that has lost its owner, or its place in the network.
pub(crate) fn remove(draft: &mut Draft<'_>, id: &PartitionId) {
    draft.delete_if_present(&Key::of::<PartitionStatus>(id));
}

/// Clears the error of a served partition once the policies have forgotten it.
pub(crate) fn forget_error(draft: &mut Draft<'_>, id: &PartitionId) {
    let Some(status) = status(draft, id) else { return };
    if status.state != OwnerState::Serving || status.error.is_empty() && status.failures == 0 {
        return;
    }

    let failures = draft.policy(id).failures;
    if failures.count == 0 && !failures.is_unsaved && !failures.is_task_failing {
        put(draft, id, PartitionStatus { error: String::new(), failures: 0, ..status });
    }
}

fn is_active(draft: &Draft<'_>, worker: &Name) -> bool {
    draft.state().worker(worker).is_some_and(|worker| worker.state == WorkerState::Active)
}

pub(crate) fn status(draft: &Draft<'_>, id: &PartitionId) -> Option<PartitionStatus> {
    PartitionStatus::of(&draft.get(&Key::of::<PartitionStatus>(id))?.value).cloned()
}

/// Returns whether the status has changed.
fn put(draft: &mut Draft<'_>, id: &PartitionId, new: PartitionStatus) -> bool {
    debug_assert!(
        partition(draft, &Key::partition(id))
            .is_some_and(|found| found.owner.is_none() == (new.state == OwnerState::Failed)),
        "a status has its partition, and is failed exactly when that has no owner"
    );

    let differs = status(draft, id).as_ref() != Some(&new);
    if differs {
        draft.put(&Key::of::<PartitionStatus>(id), Record::PartitionStatus(Arc::new(new)));
    }
    differs
}
