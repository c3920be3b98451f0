//! The common tick of periodic work in consensus.
//!
//! An idle member spends most of its processor time on waking up. Work that is due on the heartbeat's tick shares the
//! heartbeat's wakeup.

use std::time::Duration;

use tokio::time::{Instant, sleep_until};

/// A tick every `period`. Copies tick together.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Ticker {
    origin: Instant,
    period: Duration,
}

impl Ticker {
    pub(crate) fn new(period: Duration) -> Self {
        Self { origin: Instant::now(), period }
    }

    /// Waits for the next tick.
    pub(crate) async fn tick(self) {
        self.every(self.period).await;
    }

    /// Waits for the next multiple of `interval`, rounded down to whole ticks. So it waits at most
    /// `interval`.
    pub(crate) async fn every(self, interval: Duration) {
        sleep_until(self.next(Instant::now(), interval)).await;
    }

    fn next(self, now: Instant, interval: Duration) -> Instant {
        let ticks = u32::try_from(interval.as_nanos() / self.period.as_nanos().max(1));
        let step = ticks.ok().filter(|ticks| *ticks > 0).map_or(interval, |n| self.period * n);
        let past_ns = (now - self.origin).as_nanos() % step.as_nanos().max(1);
        now + step - Duration::from_nanos(u64::try_from(past_ns).unwrap_or(0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn intervals_end_on_a_tick_and_never_grow() {
        let ticker = Ticker::new(150 * MS);
        for (now, interval, next) in [
            (0, 150, 150),
            (151, 150, 300),
            (20, 500, 450),
            (451, 1_000, 900),
            (900, 1_000, 1_800),
            (130, 100, 200),
        ] {
            let found = ticker.next(ticker.origin + now * MS, interval * MS);
            assert_eq!(found - ticker.origin, next * MS, "{interval} ms at {now} ms");
        }
    }
}
