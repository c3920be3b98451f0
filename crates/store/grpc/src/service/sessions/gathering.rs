//! Lets the keep-alives of many streams leave together.
//!
//! Each batch of keep-alives costs a call to the leader and a round of heartbeats, which is several times the cost of receiving one.
//! The leader counts a keep-alive from when it arrives there, and the holder from before it was sent. So a wait is always safe, and
//! a short one costs the holder little of its margin.

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::time::Instant;

/// The wait for each open stream. With few streams there is nothing to gather, and even streams that renew without a pause can
/// together send 20,000 keep-alives per second.
const WAIT_PER_STREAM: Duration = Duration::from_micros(50);
/// A keep-alive waits for at most the shortest possible TTL divided by this. Holders allow a fifth of their TTL for the response.
const WAITS_PER_TTL: u32 = 20;
/// A timer cannot wait for less.
const WAIT_MIN: Duration = Duration::from_millis(1);

/// When the keep-alives that wait now will leave. Clones share it.
#[derive(Debug, Clone, Default)]
pub(in crate::service) struct Gathering(Arc<Mutex<Option<Instant>>>);

impl Gathering {
    /// Returns when a keep-alive that arrives `now` is to leave, or `None` if it need not wait.
    pub(super) fn join(&self, now: Instant, streams: u32, ttl_min: Duration) -> Option<Instant> {
        let wait = (WAIT_PER_STREAM * streams).min(ttl_min / WAITS_PER_TTL);
        if wait < WAIT_MIN {
            return None;
        }

        let mut leaves_at = self.0.lock();
        let pending = leaves_at.filter(|at| (now..=now + wait).contains(at));
        Some(*leaves_at.insert(pending.unwrap_or(now + wait)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_wait_follows_the_number_of_streams_within_the_shortest_ttl() {
        let (gathering, start, ms) = (Gathering::default(), Instant::now(), Duration::from_millis);
        let leaves = |at, streams, ttl| {
            gathering.join(start + ms(at), streams, ms(ttl)).map(|it| (it - start).as_millis())
        };

        assert_eq!(leaves(0, 19, 1_000), None);
        assert_eq!(leaves(0, 200, 1_000), Some(10));
        assert_eq!(leaves(9, 200, 1_000), Some(10));
        assert_eq!(leaves(11, 100_000, 1_000), Some(61));
        assert_eq!(leaves(12, 100_000, 100), Some(17));
    }
}
