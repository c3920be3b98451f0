//! Sizes append requests to the link of one follower. Does no IO.
//!
//! Each response shows progress, so a slow link needs small requests. A fast one saves work with large ones.

use std::time::Duration;

use openraft::{EntryPayload, raft::AppendEntriesRequest};
use quorate_storage::{Entry, TypeConfig};

/// The first attempt allows for a link of 128 kbit/s.
const BYTES_PER_SECOND_MIN: u32 = 16 << 10;
/// How far timeouts extend the deadline of later attempts.
const DEADLINE_FACTOR_MAX: u32 = 8;
const BATCH_BYTES_MIN: usize = 16 << 10;
const BATCH_BYTES_FIRST: usize = 128 << 10;
const BATCH_BYTES_MAX: usize = 64 << 20;
/// The window, in batches.
const BATCHES_IN_FLIGHT: usize = 4;
/// The approximate size of an entry's position and framing.
const ENTRY_OVERHEAD_BYTES: usize = 16;

type Request = AppendEntriesRequest<TypeConfig>;

/// The adaptive batch size of one link. It outlives individual streams.
#[derive(Debug)]
pub(super) struct Pace {
    /// How long the link should take for one batch.
    target: Duration,
    batch_bytes: usize,
    deadline_factor: u32,
}

impl Pace {
    pub(super) fn new(target: Duration) -> Self {
        Self { target, batch_bytes: BATCH_BYTES_FIRST, deadline_factor: 1 }
    }

    /// Returns the time for a request whose first attempt may take `usual`.
    pub(super) fn deadline(&self, usual: Duration) -> Duration {
        usual * self.deadline_factor
    }

    /// Gives the next attempt less to do, and more time. On a slow link or disk, an equal one would time out forever.
    pub(super) fn back_off(&mut self) {
        self.batch_bytes = BATCH_BYTES_MIN;
        self.deadline_factor = (2 * self.deadline_factor).min(DEADLINE_FACTOR_MAX);
    }

    /// Returns to the usual deadline.
    pub(super) fn reset_deadline(&mut self) {
        self.deadline_factor = 1;
    }

    /// No further request is sent while this many bytes are unacknowledged.
    pub(super) fn window_bytes(&self) -> usize {
        BATCHES_IN_FLIGHT * self.batch_bytes
    }

    /// Removes what exceeds one batch from a request, and returns it as the next request. One entry always stays.
    pub(super) fn split(&self, request: &mut Request) -> Option<Request> {
        let mut bytes = 0;
        let excess = request.entries.iter().position(|entry| {
            bytes += entry_bytes(entry);
            bytes > self.batch_bytes
        });
        let kept = excess.map(|at| at.max(1)).filter(|kept| *kept < request.entries.len())?;
        Some(Request {
            vote: request.vote,
            prev_log_id: Some(request.entries[kept - 1].log_id),
            entries: request.entries.split_off(kept),
            leader_commit: request.leader_commit,
        })
    }

    /// Adapts the batch size to a request of `bytes` that was acknowledged `took` after it became
    /// the oldest in flight.
    pub(super) fn observe(&mut self, bytes: usize, took: Duration) {
        let fits = bytes as u128 * self.target.as_micros() / took.as_micros().max(1);
        let (fits, batch) = (usize::try_from(fits).unwrap_or(usize::MAX), self.batch_bytes);
        // A small request measures the round trip and the follower's disk, not the bandwidth.
        if bytes >= batch / 4 && (fits > batch || took > 2 * self.target) {
            self.batch_bytes =
                fits.clamp(batch / 2, 2 * batch).clamp(BATCH_BYTES_MIN, BATCH_BYTES_MAX);
        }
    }
}

/// The size of a request's entries.
pub(super) fn bytes(request: &Request) -> usize {
    request.entries.iter().map(entry_bytes).sum()
}

/// How long the slowest supported link takes for these bytes.
pub(super) fn transfer_max(bytes: usize) -> Duration {
    Duration::from_secs(1) * u32::try_from(bytes).unwrap_or(u32::MAX) / BYTES_PER_SECOND_MIN
}

fn entry_bytes(entry: &Entry) -> usize {
    match &entry.payload {
        EntryPayload::Normal(proposal) => ENTRY_OVERHEAD_BYTES + proposal.bytes().len(),
        EntryPayload::Blank | EntryPayload::Membership(_) => ENTRY_OVERHEAD_BYTES,
    }
}

#[cfg(test)]
mod tests {
    use quorate_storage::{LogId, Proposal, Vote};

    use super::*;

    const TARGET: Duration = Duration::from_millis(300);

    #[test]
    fn batches_are_consecutive_and_a_large_entry_goes_alone() {
        let at = |index| LogId::new_term_index(1, index);
        let entry = |(index, kib): (u64, usize)| Entry {
            log_id: at(index),
            payload: EntryPayload::Normal(Proposal::from_bytes(vec![0; kib << 10].into())),
        };
        let entries = (8..).zip([50, 50, 50, 900, 1, 1]).map(entry).collect();
        let vote = Vote::new_committed(1, 1);
        let mut rest =
            Some(Request { vote, prev_log_id: Some(at(7)), entries, leader_commit: None });
        let mut batches = Vec::new();
        while let Some(mut batch) = rest {
            rest = Pace::new(TARGET).split(&mut batch);
            batches.push((batch.prev_log_id.unwrap().index, batch.entries.len()));
        }
        assert_eq!(batches, [(7, 2), (9, 1), (10, 1), (11, 2)]);
    }

    #[test]
    fn the_batch_size_follows_the_bandwidth() {
        let mut pace = Pace::new(TARGET);
        for bytes_per_second in [1_000_000, 100_000_000, 100_000, 1_000_000] {
            let time =
                |bytes| Duration::from_secs(1) * u32::try_from(bytes).unwrap() / bytes_per_second;
            for _ in 0..20 {
                pace.observe(pace.batch_bytes, time(pace.batch_bytes));
                pace.observe(0, Duration::ZERO);
                pace.observe(100, 10 * TARGET);
            }
            let took = time(pace.batch_bytes);
            assert!((TARGET / 2..=2 * TARGET).contains(&took), "{bytes_per_second}: {took:?}");
        }
    }
}
