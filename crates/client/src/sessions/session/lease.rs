//! The client-side lease of a session: how long its holder may consider it valid.
//!
//! ```text
//!   t0           received: the TTL restarts                     the cluster may expire it
//!   |-------------|-----------------------------------------|--------------|
//!   |<---------- D(1 - rho) - m: valid ------------->|      m, clock rates
//! ```
//!
//! A lease that runs out is lost, unless its holder has allowed suspension. It is then still renewed, and the holder
//! decides when to resume:
//!
//! ```text
//!   valid --runs out--> suspended --a keep-alive is acknowledged, and the holder resumes--> valid
//!                                 --the cluster says that the session has ended-----------> lost
//! ```
//!
//! Invariants: t0 is taken before the keep-alive (or the open request) is sent. A lost lease never
//! becomes valid again, whatever response arrives later. Expiry depends only on the clock, not on a
//! task waiting for it.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use quorate_core::{SessionId, store::mutation::InternalMutation};
use tokio::{sync::watch, time::sleep};

use super::clock::Clock;

/// The tolerated clock drift: one part in this many (1%).
const RATE_ERROR: u32 = 100;
/// The longest single sleep. Runtime timers stop while the machine is suspended, so the clock is
/// rechecked this often.
const RECHECK: Duration = Duration::from_millis(250);

/// Why a session is no longer valid.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum SessionLoss {
    /// No keep-alive was acknowledged in time. The cluster may expire the session soon, or already
    /// has.
    Unheard,
    /// The cluster reported that the session has ended.
    Ended,
    /// This client closed the session.
    Closed,
}

/// A session's validity, as tracked by its holder.
#[derive(Debug)]
pub(crate) struct Lease {
    id: SessionId,
    /// The lease duration after each keep-alive. `None` means valid until the cluster reports
    /// otherwise.
    validity: Option<Duration>,
    clock: Arc<dyn Clock>,
    state: watch::Sender<State>,
    may_suspend: AtomicBool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    /// Valid until this clock reading.
    Valid(Duration),
    /// It has run out. Once resumed, it is valid until this clock reading.
    Suspended(Duration),
    Lost(SessionLoss),
}

/// Returns how long a session is valid after a keep-alive is sent: the TTL minus clock drift and
/// `margin`.
pub(crate) fn validity(ttl: Duration, margin: Duration) -> Duration {
    (ttl - ttl / RATE_ERROR).saturating_sub(margin)
}

impl Lease {
    /// Creates the lease of a session whose open request was sent at `t0`.
    pub(crate) fn new(
        id: SessionId,
        t0: Duration,
        validity: Option<Duration>,
        clock: Arc<dyn Clock>,
    ) -> Self {
        let until = validity.map_or(Duration::MAX, |validity| t0 + validity);
        let state = watch::Sender::new(State::Valid(until));
        Self { id, validity, clock, state, may_suspend: false.into() }
    }

    /// Sets whether the lease is suspended when it runs out. Turn that off before a user gets the session, since its
    /// validity must not return.
    pub(crate) fn allow_suspension(&self, is_allowed: bool) {
        self.may_suspend.store(is_allowed, Ordering::Relaxed);
        self.change(|state| match state {
            State::Suspended(_) if !is_allowed => State::Lost(SessionLoss::Unheard),
            state => state,
        });
    }

    pub(crate) fn id(&self) -> SessionId {
        self.id
    }

    /// Reads the lease's clock.
    pub(crate) fn now(&self) -> Duration {
        self.clock.now()
    }

    /// Returns the remaining validity, or why the lease is not valid.
    pub(crate) fn remaining(&self) -> Result<Duration, SessionLoss> {
        match self.current() {
            (State::Valid(until), now) => Ok(until - now),
            (State::Suspended(_), _) if InternalMutation::ActsWhileSuspended.is_planted() => {
                Ok(RECHECK)
            }
            (State::Suspended(_), _) => Err(SessionLoss::Unheard),
            (State::Lost(why), _) => Err(why),
        }
    }

    /// Returns why the lease is lost for good, if it is.
    pub(crate) fn loss(&self) -> Option<SessionLoss> {
        match self.current().0 {
            State::Lost(why) => Some(why),
            State::Valid(_) | State::Suspended(_) => None,
        }
    }

    /// Returns the state as of a clock reading. It takes the write lock only if the lease has just run out.
    fn current(&self) -> (State, Duration) {
        loop {
            let state = *self.state.borrow();
            let now = self.now();
            match state {
                State::Valid(until) if until <= now => self.change(|state| state),
                state => return (state, now),
            }
        }
    }

    /// Extends the lease after a keep-alive sent at `t0` was acknowledged.
    pub(crate) fn extend(&self, t0: Duration) {
        let Some(validity) = self.validity else { return };
        self.change(|state| match state {
            State::Valid(until) => State::Valid(until.max(t0 + validity)),
            State::Suspended(until) => State::Suspended(until.max(t0 + validity)),
            lost @ State::Lost(_) => lost,
        });
    }

    /// Marks the lease as lost. The first reason is kept.
    pub(crate) fn end(&self, why: SessionLoss) {
        self.change(|state| match state {
            State::Valid(_) => State::Lost(why),
            State::Suspended(_) => State::Lost(SessionLoss::Unheard),
            lost @ State::Lost(_) => lost,
        });
    }

    /// Applies `change` to the state, after expiring the lease if its time has passed.
    fn change(&self, change: impl FnOnce(State) -> State) {
        self.state.send_if_modified(|state| {
            let before = *state;
            if let State::Valid(until) = before
                && self.now() >= until
            {
                *state = match self.may_suspend.load(Ordering::Relaxed) {
                    true => State::Suspended(until),
                    false => State::Lost(SessionLoss::Unheard),
                };
            }
            *state = change(*state);
            *state != before
        });
    }

    /// Waits until at most `left` of the validity remains. With zero, waits until the lease is
    /// suspended or lost.
    pub(crate) async fn within(&self, left: Duration) {
        let mut changes = self.state.subscribe();
        loop {
            changes.mark_unchanged();
            let wait = match self.remaining() {
                Ok(remaining) if remaining > left => (remaining - left).min(RECHECK),
                Ok(_) | Err(_) => return,
            };
            tokio::select! {
                biased;
                _ = changes.changed() => {}
                () = sleep(wait) => {}
            }
        }
    }

    /// Waits until the lease is lost.
    pub(crate) async fn lost(&self) -> SessionLoss {
        loop {
            self.within(Duration::ZERO).await;
            self.until(|state| !matches!(state, State::Suspended(_))).await;
            if let Some(why) = self.loss() {
                return why;
            }
        }
    }

    /// Waits until the lease is valid.
    pub(crate) async fn valid(&self) {
        self.until(|state| matches!(state, State::Valid(until) if until > self.now())).await;
    }

    /// Waits until a keep-alive has renewed the suspended lease, beyond now and beyond the clock reading `min`.
    pub(crate) async fn confirmed(&self, min: Duration) {
        self.until(|state| matches!(state, State::Suspended(until) if until > self.now().max(min)))
            .await;
    }

    /// Ends a suspension. A lease that is not confirmed runs out again immediately.
    pub(crate) fn resume(&self) {
        self.change(|state| match state {
            State::Suspended(until) => State::Valid(until),
            state => state,
        });
    }

    async fn until(&self, holds: impl Fn(State) -> bool) {
        // Cannot fail: `self` has the sender.
        drop(self.state.subscribe().wait_for(|state| holds(*state)).await);
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use std::time::Duration;

    use parking_lot::Mutex;
    use proptest::{collection::vec, prelude::*};
    use quorate_core::{RestoreEpoch, Revision};

    use super::*;

    /// A clock that stands still until it is told to go on.
    #[derive(Debug, Default)]
    pub(crate) struct HandClock(Mutex<Duration>);

    impl HandClock {
        pub(crate) fn advance(&self, by: Duration) {
            *self.0.lock() += by;
        }
    }

    impl Clock for HandClock {
        fn now(&self) -> Duration {
            *self.0.lock()
        }
    }

    const MS: Duration = Duration::from_millis(1);

    fn lease(clock: &Arc<HandClock>) -> Lease {
        let id = SessionId { restore: RestoreEpoch(1), revision: Revision(2) };
        Lease::new(id, clock.now(), Some(validity(1000 * MS, 100 * MS)), clock.clone())
    }

    #[test]
    fn the_rate_of_clocks_and_the_margin_shorten_it() {
        assert_eq!(validity(1000 * MS, 100 * MS), 890 * MS);
        assert_eq!(validity(100 * MS, 200 * MS), Duration::ZERO, "a margin as long as the session");
    }

    #[test]
    fn it_counts_from_before_the_keep_alive_was_sent() {
        let clock = Arc::new(HandClock::default());
        let lease = lease(&clock);
        assert_eq!(lease.remaining(), Ok(890 * MS));
        clock.advance(300 * MS);
        let t0 = clock.now();
        clock.advance(200 * MS);
        // The answer came 200 ms after it was sent: those count.
        lease.extend(t0);
        assert_eq!(lease.remaining(), Ok(690 * MS));
        clock.advance(690 * MS);
        assert_eq!(lease.remaining(), Err(SessionLoss::Unheard));
    }

    #[test]
    fn an_answer_after_the_deadline_comes_too_late_even_if_nobody_looked() {
        let clock = Arc::new(HandClock::default());
        let lease = lease(&clock);
        clock.advance(400 * MS);
        let t0 = clock.now();
        clock.advance(490 * MS);
        lease.extend(t0);
        assert_eq!(lease.remaining(), Err(SessionLoss::Unheard));
        lease.end(SessionLoss::Ended);
        assert_eq!(lease.remaining(), Err(SessionLoss::Unheard), "the first reason stays");
    }

    #[tokio::test]
    async fn who_waits_is_told_before_it_ends_and_also_after_a_sleep_of_the_machine() {
        let clock = Arc::new(HandClock::default());
        let lease = lease(&clock);
        // The machine slept: the runtime's timers stood still.
        clock.advance(700 * MS);
        lease.within(200 * MS).await;
        assert_eq!(lease.remaining(), Ok(190 * MS));
        clock.advance(500 * MS);
        assert_eq!(lease.lost().await, SessionLoss::Unheard);
    }

    #[tokio::test]
    async fn the_word_of_the_cluster_ends_it_at_once() {
        let clock = Arc::new(HandClock::default());
        let lease = lease(&clock);
        let (lost, ()) = tokio::join!(lease.lost(), async { lease.end(SessionLoss::Ended) });
        assert_eq!(lost, SessionLoss::Ended);
    }

    #[test]
    fn a_suspended_lease_needs_a_fresh_keep_alive_and_its_holder_to_resume() {
        let clock = Arc::new(HandClock::default());
        let lease = lease(&clock);
        lease.allow_suspension(true);
        clock.advance(2_000 * MS);
        lease.extend(1_000 * MS);
        lease.resume();
        assert!(lease.remaining().is_err() && lease.loss().is_none(), "the response is too old");
        lease.extend(clock.now());
        assert!(lease.remaining().is_err(), "the holder has yet to catch up");
        lease.resume();
        assert_eq!(lease.remaining(), Ok(890 * MS));

        clock.advance(2_000 * MS);
        lease.end(SessionLoss::Ended);
        lease.extend(clock.now());
        lease.resume();
        assert_eq!(lease.loss(), Some(SessionLoss::Unheard));
    }

    #[derive(Debug, Clone)]
    enum Event {
        Pass(u64),
        Send,
        Answer,
        End,
    }

    fn event() -> impl Strategy<Value = Event> {
        prop_oneof![
            4 => (0..400_u64).prop_map(Event::Pass),
            4 => Just(Event::Send),
            4 => Just(Event::Answer),
            1 => Just(Event::End),
        ]
    }

    proptest! {
        #[test]
        fn it_is_valid_exactly_while_an_answered_keep_alive_covers_it(events in vec(event(), 1..60)) {
            let clock = Arc::new(HandClock::default());
            let lease = lease(&clock);
            let (mut until, mut sent, mut lost) = (890 * MS, None, false);
            for event in events {
                match event {
                    Event::Pass(ms) => clock.advance(Duration::from_millis(ms)),
                    Event::Send => sent = Some(clock.now()),
                    Event::Answer => {
                        lost |= clock.now() >= until;
                        if let Some(t0) = sent.take() {
                            lease.extend(t0);
                            until = until.max(t0 + 890 * MS);
                        }
                    }
                    Event::End => {
                        lease.end(SessionLoss::Ended);
                        lost = true;
                    }
                }
                lost |= clock.now() >= until;
                prop_assert_eq!(lease.remaining().is_err(), lost);
            }
        }
    }
}
