//! The record of a link, and the state that follows from its two ends.

use super::Trust;
use crate::{
    base::{
        extensible::{Since, extensible},
        id::{Epoch, SessionId},
        level::{WITH_LINKS, WITH_SETS},
    },
    connections::connection::ConnectionObservation,
};

named_enums! {
    /// The state of a link, or one end's view of it. A later one is worse.
    LinkState {
        /// Nothing was reported.
        Unknown = "unknown",
        /// It carries messages.
        Up = "up",
        /// It carries none.
        Broken = "broken",
    }
}

#[expect(clippy::derivable_impls, reason = "the macro that defines the enum takes no default")]
impl Default for LinkState {
    fn default() -> Self {
        Self::Unknown
    }
}

impl Since for LinkState {}
impl Since for SessionId {}
impl Since for Epoch {}

extensible! {
    /// The path from one worker to another. Times are in milliseconds on the state's clock.
    pub struct Link {
        /// The worker that dials and sends.
        1 => from: LinkEnd, since WITH_LINKS;
        /// The worker that receives.
        2 => to: LinkEnd, since WITH_LINKS;
        /// When it was created, or one of its addresses last changed.
        3 => epoch: Epoch, since WITH_LINKS;
        /// How many connections of networks it carries.
        4 => connections: u32, since WITH_LINKS;
        /// When it entered its state.
        5 => since_ms: u64, since WITH_LINKS;
        /// How often it has broken, with less than 30 s between a recovery and the next break.
        6 => breaks: u32, since WITH_LINKS;
        /// For how long those breaks lasted, without the current one.
        7 => down_ms: u64, since WITH_LINKS;
        /// When it was last broken, if placement avoids it for that.
        8 => dead_ms: Option<u64>, since WITH_LINKS;
        /// Whether it carries connections of sets, and its sender has reported on them.
        9 => carries_sets: bool, since WITH_SETS;
        /// How often in a row it was dead when its last connection of sets left it.
        10 => abandonments: u32, since WITH_SETS;
    }
}

extensible! {
    /// One end of a link, and what it observes.
    pub struct LinkEnd {
        /// The worker's session.
        1 => session: SessionId, since WITH_LINKS;
        /// The worker's address.
        2 => address: String, since WITH_LINKS;
        /// What it has reported.
        3 => state: LinkState, since WITH_LINKS;
        /// Why it is broken.
        4 => error: String, since WITH_LINKS;
        /// When it first reported this state.
        5 => since_ms: u64, since WITH_LINKS;
        /// Whether the state sums up reports on single connections, instead of being reported for the link.
        6 => is_by_connection: bool, since WITH_LINKS;
        /// How many connections those reports have left broken.
        7 => broken_connections: u32, since WITH_LINKS;
    }
}

/// One of the two ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Side {
    /// The end that dials.
    Sender,
    /// The other one.
    Receiver,
}

impl Side {
    pub(crate) const BOTH: [Self; 2] = [Self::Sender, Self::Receiver];
}

impl Link {
    /// Returns the worse of the states that the ends have reported.
    #[must_use]
    pub fn state(&self) -> LinkState {
        self.from.state.max(self.to.state)
    }

    /// Returns whether it carries any connection.
    #[doc(hidden)]
    #[must_use]
    pub fn is_used(&self) -> bool {
        self.connections > 0 || self.carries_sets
    }

    /// Returns why it is broken, preferring the sender's error.
    #[must_use]
    pub fn error(&self) -> Option<&str> {
        [&self.from, &self.to]
            .into_iter()
            .find(|it| it.state == LinkState::Broken)
            .map(|it| &*it.error)
    }

    /// Returns the worse of the observations that were reported for the link as a whole.
    pub(crate) fn direct(&self) -> Option<&LinkEnd> {
        [&self.to, &self.from].into_iter().filter(|it| it.is_direct()).max_by_key(|it| it.state)
    }

    pub(crate) fn end(&mut self, side: Side) -> &mut LinkEnd {
        match side {
            Side::Sender => &mut self.from,
            Side::Receiver => &mut self.to,
        }
    }

    /// Sets what one end observes. `None` is unknown.
    pub(crate) fn observe(
        &mut self,
        side: Side,
        seen: Option<&ConnectionObservation>,
        now_ms: u64,
    ) {
        let (state, error) = match seen {
            None => (LinkState::Unknown, ""),
            Some(ConnectionObservation::Up) => (LinkState::Up, ""),
            Some(ConnectionObservation::Broken(error)) => (LinkState::Broken, error.as_str()),
        };
        let (before, end) = (self.state(), self.end(side));
        if end.state != state {
            (end.state, end.since_ms) = (state, now_ms);
        }
        error.clone_into(&mut end.error);
        if self.state() != before {
            self.left(before, now_ms);
        }
    }

    /// Sets what one end observes of the link as a whole, which replaces what was concluded from its connections.
    pub(crate) fn report(&mut self, side: Side, seen: &ConnectionObservation, now_ms: u64) {
        self.observe(side, Some(seen), now_ms);
        let end = self.end(side);
        end.is_by_connection = false;
        end.broken_connections = 0;
    }

    /// Notes that its last connection of sets has gone. The workers of sets do not probe, so their reports end with it.
    pub(crate) fn drop_sets(&mut self, now_ms: u64) {
        self.carries_sets = false;
        if self.connections == 0 {
            if self.distrust(now_ms) == Some(Trust::Dead) {
                self.abandonments = self.abandonments.saturating_add(1);
            }
            for side in Side::BOTH {
                self.observe(side, None, now_ms);
            }
        }
    }

    /// Moves times that are later than `to_ms` back to it.
    pub(crate) fn set_back(&mut self, to_ms: u64) {
        let times = [&mut self.since_ms, &mut self.from.since_ms, &mut self.to.since_ms];
        times.into_iter().chain(&mut self.dead_ms).for_each(|at_ms| *at_ms = to_ms.min(*at_ms));
    }
}

impl LinkEnd {
    /// Returns whether the worker has reported on the link as a whole. Such a worker dials on its own schedule.
    #[must_use]
    pub fn is_direct(&self) -> bool {
        self.state != LinkState::Unknown && !self.is_by_connection
    }

    /// Returns whether this is what the worker has last reported of the link as a whole.
    pub(crate) fn shows(&self, seen: &ConnectionObservation) -> bool {
        self.is_direct()
            && match seen {
                ConnectionObservation::Up => self.state == LinkState::Up,
                ConnectionObservation::Broken(error) => self.error == *error,
            }
    }
}
