//! The leader's expiry timers for sessions (leases), valid for one term.
//!
//! Pure: time is an argument. Tracks which sessions have a timer, when each was last renewed, and
//! which have an expiry in flight.
//!
//! Invariants: a session's deadline never moves earlier. No keep-alive is accepted for a session
//! whose expiry is in flight. Once a term's timers are discarded, that term is never resumed.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BinaryHeap},
    time::Duration,
};

use quorate_core::{
    SessionId, Term,
    store::mutation::{Mutation, planted},
};
use tokio::time::Instant;

use super::KeepAliveOutcome;

/// The assumed bound on clock rate error, in thousandths. Holders shorten the time to live by this
/// much, and the leader extends it.
const RATE_ERROR_PERMILLE: u64 = 10;

/// Returns how long the leader waits for a keep-alive: the time to live plus the clock rate margin.
pub(super) fn allowed(ttl_ms: u64) -> Duration {
    Duration::from_micros(ttl_ms.saturating_mul(1_000 + RATE_ERROR_PERMILLE))
}

/// The result of a proposed expiry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ExpiryOutcome {
    /// The session has ended.
    Ended,
    /// The expiry will never be applied.
    Void,
}

/// The deadlines of all sessions, in the term in which this coordinator leads.
#[derive(Debug, Default)]
pub(super) struct Deadlines {
    /// `None`: this coordinator does not lead, and has no timers.
    term: Option<Term>,
    /// The last term in which this coordinator led.
    led: Term,
    timers: BTreeMap<SessionId, Timer>,
    /// Holds each timer without an expiry in flight once, keyed at or before its deadline.
    queue: BinaryHeap<Reverse<(Instant, SessionId)>>,
    /// Sessions up to this one have, or had, a timer.
    armed: Option<SessionId>,
    proposed: usize,
}

#[derive(Debug)]
struct Timer {
    allowed: Duration,
    heard: Instant,
    proposed: bool,
}

impl Deadlines {
    /// Returns the term in which this coordinator leads.
    pub(super) fn term(&self) -> Option<Term> {
        self.term
    }

    /// Returns the highest session that has, or had, a timer.
    pub(super) fn armed(&self) -> Option<SessionId> {
        self.armed
    }

    /// Whether there are far more timers than sessions.
    pub(super) fn has_stale_timers(&self, sessions: usize) -> bool {
        self.timers.len() > sessions.saturating_mul(2).saturating_add(1_024)
    }

    /// Records the term in which this coordinator now leads. A change discards all timers and
    /// returns true.
    pub(super) fn lead(&mut self, term: Option<Term>) -> bool {
        // Never resume a term: its expiries in flight were forgotten.
        let term = term.filter(|term| self.term == Some(*term) || *term > self.led);
        if term == self.term {
            return false;
        }
        *self = Self { term, led: term.unwrap_or(self.led), ..Self::default() };
        true
    }

    /// Starts the timers of the sessions after [`Deadlines::armed`]. They come in order, each with
    /// its time to live in milliseconds.
    pub(super) fn arm(&mut self, sessions: impl Iterator<Item = (SessionId, u64)>, now: Instant) {
        for (id, ttl_ms) in sessions {
            let allowed = allowed(ttl_ms) / if planted(Mutation::EarlyExpiry) { 2 } else { 1 };
            self.armed = self.armed.max(Some(id));
            self.timers.insert(id, Timer { allowed, heard: now, proposed: false });
            self.queue.push(Reverse((now + allowed, id)));
        }
    }

    /// Renews a session. Returns false if its expiry is in flight, so the keep-alive must wait. A
    /// session without a timer counts as renewed, since its timer will start later.
    pub(super) fn heard(&mut self, id: SessionId, at: Instant) -> bool {
        let Some(timer) = self.timers.get_mut(&id) else { return true };
        if !timer.proposed {
            timer.heard = timer.heard.max(at);
        }
        !timer.proposed
    }

    /// Returns when a session's timer was last started or renewed. `None`: it has no timer.
    pub(super) fn last_heard(&self, id: SessionId) -> Option<Instant> {
        self.timers.get(&id).map(|timer| timer.heard)
    }

    /// Returns whether a session has been silent for half its time to live. Holders renew it after a third.
    pub(super) fn is_overdue(&self, id: SessionId, now: Instant) -> bool {
        self.timers.get(&id).is_some_and(|timer| timer.heard + timer.allowed / 2 < now)
    }

    /// Returns whether a session's expiry is in flight.
    pub(super) fn is_expiring(&self, id: SessionId) -> bool {
        self.timers.get(&id).is_some_and(|timer| timer.proposed)
    }

    /// Renews `sessions`, and adds to `kept` those that have ended or are undecided.
    pub(super) fn keep(
        &mut self,
        sessions: &[SessionId],
        at: Instant,
        exists: impl Fn(SessionId) -> bool,
        kept: &mut KeepAliveOutcome,
    ) {
        for id in sessions {
            if !exists(*id) {
                kept.ended.push(*id);
            } else if !self.heard(*id, at) {
                kept.undecided.push(*id);
            }
        }
    }

    /// Returns the sessions that are due, and marks their expiry as in flight, up to
    /// `in_flight_max` in total. Sessions for which `exists` is false have already ended.
    pub(super) fn take_due(
        &mut self,
        now: Instant,
        in_flight_max: usize,
        exists: impl Fn(SessionId) -> bool,
    ) -> Vec<SessionId> {
        let mut due = Vec::new();
        while self.proposed < in_flight_max
            && let Some(Reverse((at, id))) = self.queue.peek().copied()
            && at <= now
        {
            self.queue.pop();
            let Some(timer) = self.timers.get_mut(&id) else { continue };
            let deadline = timer.heard + timer.allowed;
            if deadline > now {
                self.queue.push(Reverse((deadline, id)));
            } else if exists(id) {
                timer.proposed = true;
                self.proposed += 1;
                due.push(id);
            } else {
                self.timers.remove(&id);
            }
        }
        due
    }

    /// Returns the earliest time at which a session can be due: `now` while an expiry is in flight,
    /// since it may be void. Refreshes at most `steps_max` queue entries, so the result may be too
    /// early, but never too late.
    pub(super) fn next_due(&mut self, now: Instant, steps_max: usize) -> Option<Instant> {
        if self.proposed > 0 {
            return Some(now);
        }
        for _ in 0..steps_max {
            let Reverse((at, id)) = *self.queue.peek()?;
            let deadline = self.timers.get(&id).map(|timer| timer.heard + timer.allowed);
            if deadline == Some(at) {
                break;
            }
            self.queue.pop();
            self.queue.extend(deadline.map(|deadline| Reverse((deadline, id))));
        }
        self.queue.peek().map(|Reverse((at, _))| *at)
    }

    /// Records the result of an expiry that was proposed in `term`.
    pub(super) fn settle(&mut self, id: SessionId, term: Term, settled: ExpiryOutcome) {
        if self.term != Some(term) {
            return;
        }
        let Some(timer) = self.timers.get_mut(&id).filter(|timer| timer.proposed) else { return };
        self.proposed -= 1;
        match settled {
            ExpiryOutcome::Ended => _ = self.timers.remove(&id),
            ExpiryOutcome::Void => {
                timer.proposed = false;
                self.queue.push(Reverse((timer.heard + timer.allowed, id)));
            }
        }
    }

    /// Drops the timers of sessions that have ended.
    pub(super) fn prune(&mut self, exists: impl Fn(SessionId) -> bool) {
        self.timers.retain(|id, timer| timer.proposed || exists(*id));
        let timers = &self.timers;
        self.queue.retain(|Reverse((_, id))| timers.contains_key(id));
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::{RestoreEpoch, Revision};

    use super::*;

    const MS: Duration = Duration::from_millis(1);
    const TTL_MS: u64 = 1_000;
    /// What the leader waits: the time to live and one percent.
    const ALLOWED: Duration = Duration::from_millis(1_010);
    const TERM: Term = Term(7);

    fn session(number: u64) -> SessionId {
        SessionId { restore: RestoreEpoch(0), revision: Revision(number) }
    }

    /// So many sessions, all heard now.
    fn leading(sessions: u64) -> (Deadlines, Instant) {
        let (mut deadlines, now) = (Deadlines::default(), Instant::now());
        assert!(deadlines.lead(Some(TERM)));
        deadlines.arm((1..=sessions).map(|number| (session(number), TTL_MS)), now);
        (deadlines, now)
    }

    fn due(deadlines: &mut Deadlines, now: Instant) -> Vec<SessionId> {
        deadlines.take_due(now, 100, |_| true)
    }

    #[test]
    fn a_session_is_due_when_its_time_is_over_and_not_before() {
        let (mut deadlines, start) = leading(1);
        assert_eq!(due(&mut deadlines, start + ALLOWED - MS), []);
        assert_eq!(due(&mut deadlines, start + ALLOWED), [session(1)]);
        assert_eq!(due(&mut deadlines, start + 10 * ALLOWED), [], "an expiry is under way");
    }

    #[test]
    fn the_next_deadline_follows_keep_alives() {
        assert_eq!(Deadlines::default().next_due(Instant::now(), 10), None);
        let (mut deadlines, start) = leading(2);
        deadlines.heard(session(1), start + 30 * MS);
        deadlines.heard(session(2), start + 20 * MS);
        assert_eq!(deadlines.next_due(start, 1), Some(start + ALLOWED), "too early is safe");
        let next = start + 20 * MS + ALLOWED;
        assert_eq!(deadlines.next_due(start, 10), Some(next));
        assert_eq!(due(&mut deadlines, next), [session(2)]);
        assert_eq!(deadlines.next_due(next, 10), Some(next), "an expiry is under way");
    }

    /// 14 and 15, the keep-alive first.
    #[test]
    fn what_was_heard_before_it_was_due_counts_from_then() {
        let (mut deadlines, start) = leading(1);
        let heard = start + ALLOWED;
        assert!(deadlines.heard(session(1), heard));
        assert!(deadlines.heard(session(1), start), "an older one takes nothing away");
        assert_eq!(due(&mut deadlines, heard + ALLOWED - MS), []);
        assert_eq!(due(&mut deadlines, heard + ALLOWED), [session(1)]);
    }

    /// 14 and 15, the expiry first: whatever comes of it, no keep-alive is taken before.
    #[test]
    fn what_comes_while_an_expiry_is_under_way_waits() {
        for settled in [ExpiryOutcome::Ended, ExpiryOutcome::Void] {
            let (mut deadlines, start) = leading(1);
            let proposed = start + ALLOWED;
            assert_eq!(due(&mut deadlines, proposed), [session(1)]);
            let heard = proposed + MS;
            assert!(!deadlines.heard(session(1), heard));
            deadlines.settle(session(1), TERM, settled);
            if settled == ExpiryOutcome::Ended {
                assert_eq!(due(&mut deadlines, heard + 10 * ALLOWED), []);
                continue;
            }
            assert!(deadlines.heard(session(1), heard), "the waiting one is taken now");
            assert_eq!(due(&mut deadlines, heard + ALLOWED - MS), []);
            assert_eq!(due(&mut deadlines, heard + ALLOWED), [session(1)]);
        }
    }

    #[test]
    fn others_are_kept_while_the_expiry_of_one_is_under_way() {
        let (mut deadlines, start) = leading(3);
        assert!(deadlines.heard(session(1), start + ALLOWED / 2));
        assert!(deadlines.heard(session(3), start + ALLOWED / 2));
        assert_eq!(due(&mut deadlines, start + ALLOWED), [session(2)]);
        let (mut kept, all) = (KeepAliveOutcome::default(), [1, 2, 3, 4].map(session));
        let heard = start + ALLOWED;
        deadlines.keep(&all, heard, |id| id != session(4), &mut kept);
        assert_eq!(kept, KeepAliveOutcome { ended: vec![session(4)], undecided: vec![session(2)] });
        assert_eq!(due(&mut deadlines, heard + ALLOWED - MS), []);
        assert_eq!(due(&mut deadlines, heard + ALLOWED), [session(1), session(3)]);
    }

    #[test]
    fn an_expiry_that_came_to_nothing_is_due_again() {
        let (mut deadlines, start) = leading(1);
        assert_eq!(due(&mut deadlines, start + ALLOWED), [session(1)]);
        deadlines.settle(session(1), TERM, ExpiryOutcome::Void);
        assert_eq!(due(&mut deadlines, start + ALLOWED), [session(1)]);
    }

    /// 16.
    #[test]
    fn another_term_knows_nothing_of_the_one_before() {
        let (mut deadlines, start) = leading(2);
        assert_eq!(deadlines.take_due(start + ALLOWED, 1, |_| true).len(), 1);
        assert!(deadlines.lead(Some(Term(9))));
        assert_eq!((deadlines.armed(), due(&mut deadlines, start + ALLOWED)), (None, vec![]));
        let begun = start + ALLOWED;
        deadlines.arm([(session(1), TTL_MS), (session(2), TTL_MS)].into_iter(), begun);
        // The old term's expiry is settled late: nobody asks any more.
        deadlines.settle(session(1), TERM, ExpiryOutcome::Ended);
        assert_eq!(due(&mut deadlines, begun + ALLOWED - MS), []);
        assert_eq!(due(&mut deadlines, begun + ALLOWED), [session(1), session(2)]);
    }

    #[test]
    fn a_term_that_was_left_is_not_led_again() {
        let (mut deadlines, _) = leading(1);
        assert!(!deadlines.lead(Some(TERM)), "nothing changed");
        assert!(deadlines.lead(None));
        assert!(!deadlines.lead(Some(TERM)));
        assert_eq!(deadlines.term(), None);
        assert!(deadlines.lead(Some(Term(8))));
        assert_eq!(deadlines.term(), Some(Term(8)));
    }

    /// 18.
    #[test]
    fn a_crowd_is_due_a_few_at_a_time() {
        let (mut deadlines, start) = leading(1_000);
        let now = start + ALLOWED;
        let mut all = Vec::new();
        while all.len() < 1_000 {
            let few = deadlines.take_due(now, 64, |_| true);
            assert!(!few.is_empty() && few.len() <= 64);
            assert_eq!(deadlines.take_due(now, 64, |_| true), [], "as many are under way");
            few.iter().for_each(|id| deadlines.settle(*id, TERM, ExpiryOutcome::Ended));
            all.extend(few);
        }
        assert_eq!(all, (1..=1_000).map(session).collect::<Vec<_>>());
        assert!(deadlines.timers.is_empty() && deadlines.queue.is_empty());
    }

    #[test]
    fn sessions_that_ended_otherwise_leave_nothing_behind() {
        let (mut deadlines, start) = leading(2_000);
        assert!(deadlines.has_stale_timers(400));
        deadlines.prune(|id| id.revision.get() <= 10);
        assert_eq!((deadlines.timers.len(), deadlines.queue.len()), (10, 10));
        let exists = |id: SessionId| id == session(3);
        assert_eq!(deadlines.take_due(start + ALLOWED, 100, exists), [session(3)]);
        assert_eq!(deadlines.timers.len(), 1);
    }

    #[test]
    fn what_is_not_armed_yet_starts_when_it_is() {
        let (mut deadlines, start) = leading(1);
        assert!(deadlines.heard(session(2), start));
        assert_eq!(deadlines.armed(), Some(session(1)));
        deadlines.arm([(session(2), 2 * TTL_MS)].into_iter(), start + ALLOWED);
        assert_eq!(due(&mut deadlines, start + 3 * ALLOWED - MS), [session(1)]);
        assert_eq!(due(&mut deadlines, start + 3 * ALLOWED), [session(2)]);
    }
}
