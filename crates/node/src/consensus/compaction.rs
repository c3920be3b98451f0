//! Bounds the bytes of the log: asks for a checkpoint when it has grown enough, and for a purge when too
//! much is kept behind the checkpoint. openraft itself counts entries.

use std::{
    collections::VecDeque,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use openraft::async_runtime::watch::WatchReceiver;
use quorate_storage::{LogId, Metrics};
use tokio_util::sync::CancellationToken;

use super::{Raft, ticker::Ticker};

const LOOK_EVERY: Duration = Duration::from_secs(1);
/// How many times the bytes between two checkpoints are kept for members that lag.
const KEPT_FACTOR: u64 = 4;

/// Runs until `stop`.
pub(crate) async fn run(
    raft: Raft,
    metrics: Arc<Metrics>,
    bytes_max: u64,
    ticker: Ticker,
    stop: CancellationToken,
) {
    let written = || metrics.entry_bytes.load(Ordering::Relaxed);
    let mut due = Due { at_bytes: written(), upto: 0 };
    let mut seen = Seen::default();
    loop {
        tokio::select! {
            biased;
            () = stop.cancelled() => return,
            () = ticker.every(LOOK_EVERY) => {}
        }
        let now = written();
        let (last_index, applied, covered) = {
            let metrics = raft.metrics();
            let log = metrics.borrow_watched();
            let index = |id: Option<LogId>| id.map_or(0, |id| id.index());
            (log.last_log_index.unwrap_or(0), index(log.last_applied), index(log.snapshot))
        };
        if let Some(upto) = seen.add(now, last_index, bytes_max.saturating_mul(KEPT_FACTOR)) {
            tracing::debug!(upto, "asking to purge the log by bytes");
            if raft.trigger().purge_log(upto).await.is_err() {
                return;
            }
        }
        if due.look(now, bytes_max, applied) > covered && raft.trigger().snapshot().await.is_err() {
            return;
        }
    }
}

/// The checkpoint that became due last. It is asked for until it is there: openraft drops a request
/// that comes while it builds an earlier one.
struct Due {
    at_bytes: u64,
    upto: u64,
}

impl Due {
    /// The log entry that a checkpoint must cover by now.
    fn look(&mut self, written: u64, bytes_max: u64, applied: u64) -> u64 {
        let bytes = written.saturating_sub(self.at_bytes);
        if bytes >= bytes_max {
            tracing::info!(bytes, "the log has grown: making a checkpoint");
            *self = Self { at_bytes: written, upto: applied };
        }
        self.upto
    }
}

/// How many bytes had been written when the log ended where.
#[derive(Default)]
struct Seen(VecDeque<(u64, u64)>);

impl Seen {
    /// Notes where the log ends now. Gives the index up to which it may be purged so that about
    /// `kept` bytes stay, when there is more. openraft never purges beyond the checkpoint.
    fn add(&mut self, written: u64, last_index: u64, kept: u64) -> Option<u64> {
        if self.0.back().is_none_or(|(_, index)| *index < last_index) {
            self.0.push_back((written, last_index));
        }
        let mut upto = None;
        while let Some((at, index)) = self.0.front().copied()
            && written.saturating_sub(at) > kept
        {
            upto = Some(index);
            self.0.pop_front();
        }
        upto
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_checkpoint_stays_due_when_nothing_more_is_written() {
        let mut due = Due { at_bytes: 10, upto: 0 };
        let looks = [(109, 1), (110, 2), (110, 2), (209, 3), (210, 4)];
        assert_eq!(
            looks.map(|(written, applied)| due.look(written, 100, applied)),
            [0, 2, 2, 2, 4]
        );
    }

    #[test]
    fn what_is_older_than_the_kept_bytes_goes() {
        let mut seen = Seen::default();
        assert_eq!(seen.add(100, 10, 1_000), None);
        assert_eq!(seen.add(600, 20, 1_000), None);
        assert_eq!(seen.add(1_100, 30, 1_000), None);
        assert_eq!(seen.add(1_101, 31, 1_000), Some(10));
        assert_eq!(seen.add(5_000, 40, 1_000), Some(31));
        assert_eq!(seen.add(5_000, 40, 1_000), None);
    }
}
