//! Tracks whether authentication and authorization errors persist.

use std::time::Duration;

use tokio::time::Instant;

/// Denials that are further apart are unrelated.
const GAP_MAX: Duration = Duration::from_secs(3);

/// The latest run of consecutive denials. A single one proves little: a token file or a ticket may be about to be replaced.
#[derive(Debug, Default)]
pub struct Denials(Option<(Instant, Instant)>);

impl Denials {
    /// Records a denial. Returns whether it is the first of a run.
    pub fn record(&mut self) -> bool {
        let (now, ongoing) = (Instant::now(), self.ongoing());
        self.0 = Some((ongoing.map_or(now, |(first, _)| first), now));
        ongoing.is_none()
    }

    /// Returns whether denials have continued for `period` and are still ongoing.
    #[must_use]
    pub fn have_lasted(&self, period: Duration) -> bool {
        self.ongoing().is_some_and(|(first, last)| last - first >= period)
    }

    fn ongoing(&self) -> Option<(Instant, Instant)> {
        self.0.filter(|(_, last)| last.elapsed() < GAP_MAX)
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_gap_ends_a_run() {
        let (mut denials, second) = (Denials::default(), Duration::from_secs(1));
        assert!(denials.record() && !denials.have_lasted(second));
        advance(second).await;
        assert!(!denials.record() && denials.have_lasted(second));
        advance(GAP_MAX).await;
        assert!(!denials.have_lasted(second));
        assert!(denials.record() && !denials.have_lasted(second));
    }
}
