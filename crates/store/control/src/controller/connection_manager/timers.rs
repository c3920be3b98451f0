//! Retry and timeout timers for connections. Pure: times are milliseconds on a monotonic clock.
//!
//! Updated incrementally, so that the cost of a reconcile pass depends on the changes and not on
//! the size of the state. An unchanged status keeps its timer, even if the intervening history has
//! been compacted.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::{
    ConnectionAction, ConnectionId, ConnectionPolicy, ConnectionState, ConnectionStatus,
    ConnectionStep, Key, Kind, Record, Revision, SessionId, State,
};

use crate::controller::changes::{self, Changed};

/// The pending timers, at most one per connection.
#[derive(Debug, Default)]
pub(super) struct Timers {
    /// The last revision that was processed. `None` before the first scan.
    seen: Option<Revision>,
    /// Timers by connection.
    waiting: BTreeMap<ConnectionId, Waiting>,
    /// The same timers, ordered by deadline.
    queue: BTreeSet<(u64, ConnectionId)>,
}

/// The timer of one connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Waiting {
    at_ms: u64,
    /// The revision of the status that the timer belongs to.
    modified: Revision,
    due: ConnectionAction,
    /// Delay from first observing the status until the deadline.
    after_ms: u64,
    /// If it waits for its link: the sessions of the ends. One step then fails all that are due on that link.
    link: Option<(SessionId, SessionId)>,
}

impl Timers {
    /// Returns the number of connections with a pending timer.
    pub(super) fn len(&self) -> usize {
        self.waiting.len()
    }

    /// Applies the changes since `seen`, or rescans the state if they are not available.
    pub(super) fn follow(&mut self, state: &State, now_ms: u64) {
        match self.seen.and_then(|seen| changes::since(state, seen)) {
            Some(changes) => {
                for Changed { key, before, after, .. } in changes {
                    if affects_timer(before, after) {
                        key.as_connection().iter().for_each(|id| self.note(state, id, now_ms));
                    }
                }
            }
            None => self.rescan(state, now_ms),
        }
        self.seen = Some(state.revision());
    }

    fn rescan(&mut self, state: &State, now_ms: u64) {
        let known: Vec<ConnectionId> = self.waiting.keys().cloned().collect();
        let there = state.records_of(Kind::ConnectionStatus);
        let there = there.filter_map(|(key, _)| key.as_connection());
        known.into_iter().chain(there).for_each(|id| self.note(state, &id, now_ms));
    }

    /// Updates a connection's timer from its current status.
    fn note(&mut self, state: &State, id: &ConnectionId, now_ms: u64) {
        let next = waiting(state, id, now_ms);
        let known = self.waiting.get(id).copied();
        let same = |it: &Waiting| {
            next.map(|next| (next.modified, next.after_ms)) == Some((it.modified, it.after_ms))
        };
        if known.as_ref().is_some_and(same) {
            return;
        }
        if let Some(known) = known {
            self.waiting.remove(id);
            self.queue.remove(&(known.at_ms, id.clone()));
        }
        if let Some(next) = next {
            self.waiting.insert(id.clone(), next);
            self.queue.insert((next.at_ms, id.clone()));
        }
    }

    /// Returns up to `max` expired timers, the most overdue first. A timer stays due until its
    /// status changes.
    pub(super) fn due(&self, now_ms: u64, max: usize) -> Vec<ConnectionStep> {
        let due = self.queue.iter().take_while(|(at_ms, _)| *at_ms <= now_ms).take(max);
        let mut links = BTreeSet::new();
        let step = |(_, id): &(u64, ConnectionId)| {
            let Waiting { modified, due, link, .. } = *self.waiting.get(id)?;
            let is_first = link.is_none_or(|ends| links.insert((ends, id.network.clone())));
            is_first.then(|| ConnectionStep { id: id.clone(), modified, due })
        };
        due.filter_map(step).collect()
    }
}

/// Returns whether a change may start, change or end a timer. Those of a grant or a release usually do not.
fn affects_timer(before: Option<&Record>, after: Option<&Record>) -> bool {
    before.into_iter().chain(after).any(|record| match record {
        Record::ConnectionStatus(status) => has_timer(status),
        Record::Connection(_) => before.is_some() && after.is_some(),
        _ => false,
    })
}

fn has_timer(status: &ConnectionStatus) -> bool {
    match status.state {
        // Otherwise no worker has ever reported on this connection, and perhaps none will.
        ConnectionState::Connecting => status.attempts > 0 || !status.error.is_empty(),
        state => state == ConnectionState::Broken,
    }
}

/// Returns the timer for a connection whose current status is first observed at `now_ms`, if it
/// needs one.
fn waiting(state: &State, id: &ConnectionId, now_ms: u64) -> Option<Waiting> {
    let record = state.get(&Key::connection_status(id))?;
    let Record::ConnectionStatus(status) = &record.value else { return None };
    let policy = &state.connection(id)?.policy;
    let (due, after_ms) = match status.state {
        _ if !has_timer(status) => return None,
        ConnectionState::Connecting => (ConnectionAction::TimeOut, policy.connect_timeout_ms),
        ConnectionState::Broken if status.awaits_link() => {
            (ConnectionAction::Retry, all_backoffs_ms(policy))
        }
        ConnectionState::Broken => {
            (ConnectionAction::Retry, status.retry_at_ms.saturating_sub(status.since_ms))
        }
        _ => return None,
    };
    let at_ms = now_ms.saturating_add(after_ms);
    let link = status.awaits_link().then_some((status.from.session, status.to.session));
    Some(Waiting { at_ms, modified: record.modified, due, after_ms, link })
}

/// Returns how long it takes to use up all retries if each fails at once.
fn all_backoffs_ms(policy: &ConnectionPolicy) -> u64 {
    let grown = |ms: &u64| Some((ms.saturating_mul(policy.backoff_factor_percent) / 100).max(*ms));
    let backoffs =
        std::iter::successors(Some(policy.backoff_ms), grown).zip(0..=policy.attempts_max);
    backoffs.map(|(ms, _)| ms.min(policy.backoff_ms_max)).sum()
}

#[cfg(test)]
impl Timers {
    /// Returns the pending timers without their deadlines.
    pub(super) fn parts(&self) -> Vec<(ConnectionId, Revision, ConnectionAction)> {
        assert_eq!(self.queue.len(), self.waiting.len());
        let all = self.waiting.iter();
        all.map(|(id, it)| (id.clone(), it.modified, it.due)).collect()
    }
}
