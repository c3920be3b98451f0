//! Pauses popular topics after each notification, so that one message carries several revisions. Pure.
//!
//! Invariants: a topic that is not popular never pauses. The first change after a quiet time is never delayed.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use tokio::time::Instant;

use super::slots::Id;

/// The pause for each woken watch. A message costs about 15 microseconds from waking its stream to the socket, so popular topics
/// take at most about 10% of a core, and leave the rest for writes.
const PAUSE_PER_WATCH: Duration = Duration::from_micros(150);

const PAUSE_MAX: Duration = Duration::from_millis(100);

/// A topic is popular if it shares a change among this many watches. The pause for fewer is below the timer's resolution.
const CROWD_MIN: usize = 7;

/// The topics that pause, by their ids.
#[derive(Debug, Default)]
pub(super) struct Pace {
    ends: BTreeSet<(Instant, Id)>,
    /// The number of watches that each has woken.
    paused: BTreeMap<Id, usize>,
    /// Their sum. All popular topics share the 10%, so it decides the length of a pause.
    woken: usize,
}

impl Pace {
    pub(super) fn is_paused(&self, topic: Id) -> bool {
        self.paused.contains_key(&topic)
    }

    pub(super) fn next_end(&self) -> Option<Instant> {
        self.ends.first().map(|(at, _)| *at)
    }

    /// Pauses the popular ones of the topics that were notified. Each comes with the watches that it woke, and with its crowd.
    pub(super) fn begin_pauses(&mut self, notified: &[(Id, usize, usize)], now: Instant) {
        let popular = notified.iter().filter(|(_, woken, crowd)| *woken > 0 && *crowd >= CROWD_MIN);
        let total = self.woken + popular.clone().map(|(_, woken, _)| woken).sum::<usize>();
        if total < CROWD_MIN {
            return;
        }

        let pause = PAUSE_PER_WATCH.saturating_mul(u32::try_from(total).unwrap_or(u32::MAX));
        for (topic, woken, _) in popular {
            self.ends.insert((now + pause.min(PAUSE_MAX), *topic));
            self.paused.insert(*topic, *woken);
        }
        self.woken = total;
    }

    /// Returns the topics whose pauses have ended.
    pub(super) fn end_pauses(&mut self, now: Instant) -> Vec<Id> {
        let mut ended = Vec::new();
        while self.next_end().is_some_and(|at| at <= now)
            && let Some((_, topic)) = self.ends.pop_first()
        {
            self.woken -= self.paused.remove(&topic).unwrap_or(0);
            ended.push(topic);
        }
        ended
    }
}
