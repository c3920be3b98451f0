//! Decides whom a failure counts against: a partition, a worker, or nobody because the whole network has it.
//!
//! Invariant: only what fails while its neighbours succeed counts against a partition or a worker.

use std::collections::BTreeMap;

use super::status::{forget_error, status};
use crate::{
    base::{id::SessionId, key::PartitionId, level::WITH_BREAKERS, name::Name},
    registry::{
        policy::{
            BreakerOf, WorkerName, active_in, is_served, lifetime, serves_any,
            timing::{PATIENCE_MS, QUICK_MS, TICK_MS},
        },
        status::OwnerState,
    },
    store::{
        apply::draft::Draft,
        record::{Owner, Partition, PartitionState},
    },
};

/// The partitions of one network on one worker.
struct Holdings<'a> {
    worker: &'a Name,
    count: usize,
    with_failing_tasks: Vec<PartitionId>,
}

/// Counts a failed standby against its worker, unless the partition has just failed elsewhere too. Returns whether it counts.
pub(crate) fn preparation_failed(
    draft: &mut Draft<'_>,
    id: &PartitionId,
    Owner { worker, session }: &Owner,
    error: &str,
) -> bool {
    let now_ms = draft.state().time_ms();
    let is_shared = draft.policy(&BreakerOf(&id.network)).is_open(now_ms);
    if is_shared || draft.policy(id).failures.count > 0 {
        return false;
    }

    draft.remember(session, |facts| facts.loads.failed(error, now_ms));
    // The suspicion ends when it has its share, even if that takes no further load.
    if draft.policy(session).loads.is_failing() {
        owe_share(draft, worker);
    }
    true
}

/// Like [`preparation_failed`], for a load or a warm-up. Earlier successes do not outweigh it, so two in a row make a suspect.
pub(crate) fn load_failed(draft: &mut Draft<'_>, id: &PartitionId, loader: &Owner, error: &str) {
    let state = draft.state();
    let serves_others = serves_any(state, &loader.worker);
    let is_proven = serves_others || draft.policy(&loader.session).loads.successes > 0;
    let counts = preparation_failed(draft, id, loader, error);
    if state.level() < WITH_BREAKERS {
        return;
    }

    if counts {
        draft.remember(&loader.session, |facts| facts.loads.successes = 0);
    }
    if !serves_others || draft.policy(&loader.session).loads.is_failing() {
        owe_share(draft, &loader.worker);
    }

    // New workers that fail alike may just run the same bad release, as long as older ones serve.
    let has_failed_elsewhere =
        draft.policy(id).failures.sessions.iter().any(|it| *it != loader.session);
    let breaker = BreakerOf(&id.network);
    let was_open = draft.policy(&breaker).fails_loads(state.time_ms());
    let is_all_down =
        || !state.all_in::<Partition>(&id.network).any(|(id, _)| is_served(state, &id));
    if has_failed_elsewhere && (is_proven || was_open || is_all_down()) {
        draft.remember(&breaker, |breaker| breaker.load_failed(id.fingerprint(), state.time_ms()));
        if !was_open && draft.policy(&breaker).fails_loads(state.time_ms()) {
            acquit_loaders(draft, &id.network);
        }
    }
}

/// Records a successful load. The partition's status must say so already.
pub(crate) fn loaded(draft: &mut Draft<'_>, id: &PartitionId, owner: &Owner) {
    let state = draft.state();
    let now_ms = state.time_ms();
    draft.remember(&owner.session, |facts| {
        facts.loads.succeeded(state.level(), now_ms);
        if facts.tasks.is_blamed && !serves_any(state, &owner.worker) {
            facts.tasks.tried_ms = now_ms;
        }
    });

    let subject = BreakerOf(&id.network);
    let before = draft.policy(&subject);
    let closes = before.fails_loads(now_ms);
    if closes || !before.unloaded.is_empty() {
        draft.remember_since(WITH_BREAKERS, &subject, |breaker| {
            breaker.unloaded.clear();
            if closes {
                breaker.closed_ms = now_ms;
            }
        });
    }

    // The partitions that are still unserved are acquitted when they load.
    if closes {
        for id in troubled(draft, &id.network) {
            if is_served(state, &id) {
                acquit_partition(draft, &id);
            }
        }
    }
    if closes || (before.closed_ms > 0 && draft.policy(id).failures.last_ms <= before.closed_ms) {
        acquit_partition(draft, id);
    }
}

/// Records that a handoff has failed to save a partition.
pub(crate) fn save_failed(draft: &mut Draft<'_>, id: &PartitionId) {
    let now_ms = draft.state().time_ms();
    draft.remember_since(WITH_BREAKERS, &BreakerOf(&id.network), |breaker| {
        breaker.save_failed(id.fingerprint(), now_ms);
    });
}

/// Records that an owner releases a partition. If it was serving and was asked to, it has saved the partition.
pub(crate) fn released(draft: &mut Draft<'_>, id: &PartitionId) {
    let subject = BreakerOf(&id.network);
    let before = draft.policy(&subject);
    if before.unsaved.is_empty() {
        return;
    }
    let state = draft.state();
    let was_asked = state.partition(id).is_some_and(|it| it.state == PartitionState::Releasing);
    if !was_asked || status(draft, id).is_some_and(|status| status.state != OwnerState::Serving) {
        return;
    }

    draft.remember(&subject, |breaker| breaker.unsaved.clear());
    if before.fails_saves(state.time_ms()) {
        for id in troubled(draft, &id.network) {
            draft.remember(&id, |facts| facts.failures.is_unsaved = false);
            forget_error(draft, &id);
        }
    }
}

/// Judges a session's report that the tasks of these partitions fail. All are of one network.
pub(crate) fn tasks_failed(
    draft: &mut Draft<'_>,
    session: SessionId,
    reported: &[&PartitionId],
    error: &str,
) {
    let state = draft.state();
    let now_ms = state.time_ms();
    draft.remember(&session, |facts| {
        if now_ms.saturating_sub(facts.tasks.last_failed_ms) >= PATIENCE_MS {
            facts.tasks.first_failed_ms = now_ms;
        }
        facts.tasks.last_failed_ms = now_ms;
        error.clone_into(&mut facts.tasks.error);
    });

    let fleet = holdings(draft, reported);
    let Some(own) = fleet.get(&session) else { return };
    let tasks = draft.policy(&session).tasks;
    // A worker proves that tasks can work once it has served for as long as this one took to fail.
    let lifetime_ms =
        tasks.first_failed_ms.saturating_sub(lifetime(state, own.worker).registered_ms);
    let proof_ms = (lifetime_ms + QUICK_MS).min(PATIENCE_MS);
    let is_witness = |(session, holdings): (&SessionId, &Holdings<'_>)| {
        let lifetime = lifetime(state, holdings.worker);
        let since_ms = if lifetime.is_owed {
            lifetime.registered_ms + PATIENCE_MS
        } else {
            lifetime.settled_ms
        };
        // Tasks notice a shared failure one by one, so a worker where some have just begun to fail proves nothing.
        let is_affected = !holdings.with_failing_tasks.is_empty()
            && now_ms < draft.policy(session).tasks.first_failed_ms + PATIENCE_MS;
        !holdings.fails_mostly() && !is_affected && since_ms + proof_ms <= now_ms
    };
    let failing: usize = fleet.values().map(|holdings| holdings.with_failing_tasks.len()).sum();
    let has_witness = fleet.iter().any(is_witness);
    if failing > 1 && !has_witness {
        return acquit_fleet(draft, &fleet);
    }

    // The first report of a shared failure comes before those of the other workers, so only a repeated one counts.
    if now_ms < tasks.first_failed_ms + TICK_MS {
        return;
    }
    let is_several = own.with_failing_tasks.len() > 1;
    let is_blamed = own.fails_mostly() && has_witness && (is_several || tasks.is_blamed);
    draft.remember(&session, |facts| facts.tasks.is_blamed = is_blamed);
    if is_blamed {
        owe_share(draft, own.worker);
    }
    if is_blamed || failing == own.with_failing_tasks.len() {
        for id in reported {
            draft.remember(*id, |facts| facts.failures.add(session, now_ms));
        }
    }
}

/// Records that a worker has yet to get its share.
pub(crate) fn owe_share(draft: &mut Draft<'_>, worker: &Name) {
    draft.remember_since(WITH_BREAKERS, &WorkerName(worker), |lifetime| lifetime.is_owed = true);
}

/// Records that a worker has its share. Returns whether that is news.
pub(crate) fn settle(draft: &mut Draft<'_>, worker: &Name, session: SessionId) -> bool {
    let state = draft.state();
    let is_registered = state.worker(worker).is_some_and(|worker| worker.session == Some(session));
    if !is_registered || !draft.policy(&WorkerName(worker)).is_owed {
        return false;
    }

    draft.remember(&session, |facts| {
        facts.loads.forget_failures();
        facts.tasks.is_blamed = false;
    });
    draft.remember(&WorkerName(worker), |lifetime| {
        lifetime.is_owed = false;
        lifetime.settled_ms = state.time_ms();
    })
}

impl Holdings<'_> {
    fn fails_mostly(&self) -> bool {
        2 * self.with_failing_tasks.len() > self.count
    }
}

/// Returns what each session owns of the network of the `reported` partitions.
fn holdings<'a>(draft: &Draft<'a>, reported: &[&PartitionId]) -> BTreeMap<SessionId, Holdings<'a>> {
    let state = draft.state();
    let mut fleet = BTreeMap::new();
    let Some(network) = reported.first().map(|id| &id.network) else { return fleet };
    for (_, partition) in state.all_in::<Partition>(network) {
        let Some(owner) = &partition.owner else { continue };
        let empty = Holdings { worker: &owner.worker, count: 0, with_failing_tasks: Vec::new() };
        fleet.entry(owner.session).or_insert(empty).count += 1;
    }

    let known = active_in(state, network).filter(|(_, facts)| facts.failures.is_task_failing);
    let mut failing: Vec<&PartitionId> = known.map(|(id, _)| id).collect();
    failing.extend(reported);
    failing.sort_unstable();
    failing.dedup();
    for id in failing {
        if let Some(owner) = state.partition(id).and_then(|partition| partition.owner.as_ref())
            && let Some(holdings) = fleet.get_mut(&owner.session)
        {
            holdings.with_failing_tasks.push(id.clone());
        }
    }
    fleet
}

/// Tasks fail on every worker, so no move would help.
fn acquit_fleet(draft: &mut Draft<'_>, fleet: &BTreeMap<SessionId, Holdings<'_>>) {
    let state = draft.state();
    for (session, holdings) in fleet {
        draft.remember(session, |facts| facts.tasks.is_blamed = false);
        for id in &holdings.with_failing_tasks {
            if state.policy(id).is_some_and(|facts| facts.failures.sessions.contains(session)) {
                draft.remember(id, |facts| facts.failures.sessions.retain(|it| it != session));
            }
        }
    }
}

/// Forgets the failed loads of the workers that have tried a network's partitions.
fn acquit_loaders(draft: &mut Draft<'_>, network: &Name) {
    for id in troubled(draft, network) {
        for session in draft.policy(&id).failures.sessions {
            draft.remember(&session, |facts| facts.loads.forget_failures());
        }
    }
}

/// Forgets the failed loads of a partition that is served.
fn acquit_partition(draft: &mut Draft<'_>, id: &PartitionId) {
    draft.remember(id, |facts| {
        facts.failures.count = 0;
        facts.failures.sessions.clear();
    });
    forget_error(draft, id);
}

/// Returns the partitions of a network that had errors before this command.
fn troubled(draft: &Draft<'_>, network: &Name) -> Vec<PartitionId> {
    let with_errors =
        active_in(draft.state(), network).filter(|(_, facts)| facts.failures.last_ms > 0);
    with_errors.map(|(id, _)| id.clone()).collect()
}
