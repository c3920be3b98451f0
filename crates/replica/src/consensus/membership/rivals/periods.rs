//! The periods in which a cluster had a leader. Pure: time is an argument.

use std::time::Duration;

use quorate_proto::v1;
use tokio::time::Instant;

/// Maximum number of periods. The oldest are forgotten.
const PERIODS_MAX: usize = 64;

/// Periods in the order of their beginnings.
#[derive(Debug, Clone, Default)]
pub(super) struct Periods(Vec<(Instant, Instant)>);

impl Periods {
    /// Records a leader at `now`. A gap of up to `gap_max`, such as an election, ends no period.
    pub(super) fn note(&mut self, now: Instant, gap_max: Duration) {
        match self.0.iter_mut().max_by_key(|(_, end)| *end) {
            Some((_, end)) if now <= *end + gap_max => *end = now.max(*end),
            _ => self.add([(now, now)]),
        }
    }

    /// Adds the periods that a peer reported at `at`.
    pub(super) fn merge(&mut self, reported: &[v1::ServedPeriod], at: Instant) {
        self.add(reported.iter().map(|it| (ago(at, it.began_ms_ago), ago(at, it.ended_ms_ago))));
    }

    fn add(&mut self, periods: impl IntoIterator<Item = (Instant, Instant)>) {
        self.0.extend(periods);
        self.0.sort();
        self.0.dedup_by(|(begin, end), (_, earlier_end)| {
            let overlaps = begin <= earlier_end;
            if overlaps {
                *earlier_end = (*end).max(*earlier_end);
            }
            overlaps
        });
        self.0.drain(..self.0.len().saturating_sub(PERIODS_MAX));
    }

    pub(super) fn contains(&self, at: Instant) -> bool {
        self.0.iter().any(|(begin, end)| (*begin..=*end).contains(&at))
    }

    /// When the cluster last had a leader.
    pub(super) fn end(&self) -> Option<Instant> {
        self.0.last().map(|(_, end)| *end)
    }

    pub(super) fn to_wire(&self, now: Instant) -> Vec<v1::ServedPeriod> {
        let period = |(begin, end): &(Instant, Instant)| {
            let mut period = v1::ServedPeriod::default();
            (period.began_ms_ago, period.ended_ms_ago) = (age_ms(*begin, now), age_ms(*end, now));
            period
        };
        self.0.iter().map(period).collect()
    }
}

/// The instant `ms` milliseconds before `at`.
pub(super) fn ago(at: Instant, ms: u64) -> Instant {
    at.checked_sub(Duration::from_millis(ms)).unwrap_or(at)
}

pub(super) fn age_ms(then: Instant, now: Instant) -> u64 {
    u64::try_from(now.saturating_duration_since(then).as_millis()).unwrap_or(u64::MAX)
}
