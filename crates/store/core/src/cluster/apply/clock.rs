//! Sets the state's clock back after a leader with a wrong clock advanced it past wall-clock time.
//! Otherwise every deadline would stall until wall-clock time caught up.
//!
//! ```text
//!          corrected time             old clock (ahead)
//! -------------+--------------------------+------------------------>
//!   unchanged  | start times after this   | deadlines keep their
//!              | are reset to it          | remaining duration
//! ```
//!
//! Invariant: no record has a start time later than the clock.

use std::sync::Arc;

use crate::{
    allocations::pool::{Allocation, AllocationState},
    base::key::Kind,
    registry::policy,
    store::{apply::draft::Draft, record::Record, reply::Reply},
};

/// Adjusts timestamps in records for a clock that is set back to `to_ms`. Does nothing if the clock
/// is not ahead of `to_ms`.
pub(crate) fn set_back(draft: &mut Draft<'_>, to_ms: u64) -> Reply {
    let state = draft.state();
    let times = Times { from_ms: state.time_ms(), to_ms };
    if to_ms >= times.from_ms {
        return Reply::Changed { changed: 0 };
    }
    let kinds = [Kind::Allocation, Kind::ConnectionStatus, Kind::Alert, Kind::Link, Kind::Holding];
    let records = kinds.into_iter().flat_map(|kind| state.records_of(kind));
    let mut changed = 0;
    for (key, versioned) in records {
        if let Some(adapted) = times.adapted(&versioned.value) {
            draft.put(key, adapted);
            changed += 1;
        }
    }
    for (id, _) in policy::all(state) {
        draft.change_policy(id, |record| record.set_back(to_ms));
    }
    Reply::Changed { changed }
}

/// The clock's old and new values.
struct Times {
    from_ms: u64,
    to_ms: u64,
}

impl Times {
    /// Adjusts a start time, so that it is not in the future.
    fn adjust_start(&self, at_ms: u64) -> u64 {
        at_ms.min(self.to_ms)
    }

    /// Adjusts a deadline, preserving the time that remained.
    fn adjust_deadline(&self, at_ms: u64) -> u64 {
        match at_ms.checked_sub(self.from_ms) {
            Some(left_ms) => self.to_ms.saturating_add(left_ms),
            None => at_ms.min(self.to_ms),
        }
    }

    /// Returns the record with adjusted timestamps, or `None` if it is unchanged.
    fn adapted(&self, record: &Record) -> Option<Record> {
        let adapted = match record {
            Record::Allocation(found) => Record::Allocation(Arc::new(self.allocation(found))),
            Record::ConnectionStatus(found) => {
                let mut status = found.as_ref().clone();
                status.since_ms = self.adjust_start(status.since_ms);
                status.retry_at_ms = self.adjust_deadline(status.retry_at_ms);
                Record::ConnectionStatus(Arc::new(status))
            }
            Record::Alert(found) => {
                let mut alert = found.as_ref().clone();
                alert.since_ms = self.adjust_start(alert.since_ms);
                Record::Alert(Arc::new(alert))
            }
            Record::Link(found) => {
                let mut link = found.as_ref().clone();
                link.set_back(self.to_ms);
                Record::Link(Arc::new(link))
            }
            Record::Holding(found) => {
                let mut holding = found.as_ref().clone();
                holding.revoked_until_ms =
                    found.revoked_until_ms.map(|at| self.adjust_deadline(at));
                Record::Holding(Arc::new(holding))
            }
            _ => return None,
        };
        (adapted != *record).then_some(adapted)
    }

    fn allocation(&self, found: &Allocation) -> Allocation {
        let mut allocation = found.clone();
        allocation.waiting_since_ms = self.adjust_start(allocation.waiting_since_ms);
        match &mut allocation.state {
            AllocationState::Waiting => {}
            AllocationState::Granted(grant) => grant.at_ms = self.adjust_start(grant.at_ms),
            AllocationState::Revoking { grant, until_ms, why: _ } => {
                grant.at_ms = self.adjust_start(grant.at_ms);
                *until_ms = self.adjust_deadline(*until_ms);
            }
        }
        allocation
    }
}
