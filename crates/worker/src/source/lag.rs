//! How far a source is behind its input, and whether that keeps growing. Pure.

use std::{collections::VecDeque, fmt, time::Duration};

/// How often the lag is sampled.
pub(super) const SAMPLE_EVERY: Duration = Duration::from_secs(2);
/// Lag keeps growing if its minimum rises over this many consecutive periods.
const PERIODS: usize = 4;
/// The lengths of such periods, in samples. The longer ones find growth under input that comes in bursts.
const PERIOD_SAMPLES: [usize; 3] = [2, 15, 75];
/// A source that finishes its whole lag within this many samples is not behind.
const GRACE_SAMPLES: usize = 3;

/// The input that a source has not read, or has in flight.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Lag {
    /// The lag of a file source, in bytes.
    Bytes(u64),
    /// The lag of a stream source, in messages.
    Messages(u64),
}

impl Lag {
    pub(crate) fn parse(text: &[u8]) -> Option<Self> {
        match str::from_utf8(text).ok()?.split_once(' ')? {
            (amount, "bytes") => amount.parse().ok().map(Self::Bytes),
            (amount, "messages") => amount.parse().ok().map(Self::Messages),
            _ => None,
        }
    }

    fn amount(self) -> u64 {
        let (Self::Bytes(amount) | Self::Messages(amount)) = self;
        amount
    }
}

impl fmt::Display for Lag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Bytes(bytes) => write!(f, "{bytes} bytes"),
            Self::Messages(count) => write!(f, "{count} messages"),
        }
    }
}

/// Recent samples, newest first: the lag, and how much had been finished by then in the same unit.
#[derive(Debug, Default)]
pub(super) struct Trend(VecDeque<(u64, u64)>);

impl Trend {
    /// Adds a sample. Returns for how long the lag has been growing, if it has.
    pub(super) fn add(&mut self, lag: Lag, finished: u64) -> Option<Duration> {
        self.0.push_front((lag.amount(), finished));
        self.0.truncate(PERIODS * PERIOD_SAMPLES[PERIOD_SAMPLES.len() - 1]);
        let recently = finished - self.0.get(GRACE_SAMPLES)?.1;
        let samples = self.0.make_contiguous();
        let grows = |length: &usize| {
            let minima = samples
                .chunks_exact(*length)
                .take(PERIODS)
                .filter_map(|it| it.iter().map(|it| it.0).min());
            let minima: Vec<u64> = minima.collect();
            minima.len() == PERIODS
                && minima[0] > recently
                && minima.is_sorted_by(|newer, older| newer > older)
        };
        let length = PERIOD_SAMPLES.into_iter().rfind(grows)?;
        Some(SAMPLE_EVERY * u32::try_from(PERIODS * length).ok()?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first sample at which an alert is raised, if the source finishes 100 per sample.
    fn first_alert(lag: impl Fn(u64) -> u64) -> Option<u64> {
        let mut trend = Trend::default();
        (0..1_000).find(|at| trend.add(Lag::Messages(lag(*at)), 100 * at).is_some())
    }

    #[test]
    fn only_lag_that_keeps_growing_counts() {
        assert_eq!(first_alert(|at| 1_000 + 10 * at), Some(7));
        assert_eq!(first_alert(|at| 1_500 * (at / 10 + 1) - 100 * at), Some(59), "in bursts");
        assert_eq!(
            first_alert(|at| if at < 20 { 0 } else { 200_000 - 100 * at }),
            None,
            "one large file"
        );
        assert_eq!(first_alert(|at| 1_000 - 100 * (at % 10)), None, "bursts that it finishes");
        assert_eq!(first_alert(|at| at % 50), None, "what is in flight");
    }
}
