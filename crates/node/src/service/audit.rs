//! What is logged of callers: who they are, once for each connection, and what they are refused.
//!
//! Invariant: however often somebody calls, there are at most [`LINES_MAX`] lines of a kind a second; the next one says how many
//! were left out.

use std::{
    sync::{Arc, atomic::Ordering},
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use tonic::{Code, Status};

use super::connection_limit::OtherSide;
use crate::identity::Identity;

/// Lines in a second, at most.
const LINES_MAX: u32 = 10;

/// Characters that are logged of what a caller sent.
const TEXT_MAX: usize = 200;

/// See the module. A clone is a handle to the same.
#[derive(Debug, Clone, Default)]
pub(super) struct Audit(Arc<Budgets>);

/// Lines of one kind do not keep out those of the other.
#[derive(Debug, Default)]
struct Budgets {
    connected: Mutex<Budget>,
    refused: Mutex<Budget>,
}

#[derive(Debug, Default)]
struct Budget {
    /// When the second began, and how many lines it has.
    second: Option<(Instant, u32)>,
    left_out: u64,
}

impl Audit {
    /// Logs who calls, unless that was done for the connection.
    pub(super) fn called(&self, who: &Identity, other: &OtherSide) {
        let Some(account) = who.account() else { return };
        if !other.is_logged.load(Ordering::Relaxed)
            && let Some(left_out) = self.0.connected.lock().take(Instant::now())
        {
            other.is_logged.store(true, Ordering::Relaxed);
            let from = who.from().map(tracing::field::display);
            tracing::info!(%account, from, left_out, "an account is connected");
        }
    }

    /// Logs that a call was refused because of who made it. Other failures are no business of this.
    pub(super) fn answered(&self, who: &Identity, path: &str, status: &Status) {
        if matches!(status.code(), Code::PermissionDenied | Code::Unauthenticated) {
            self.refused(who, path, status.message());
        }
    }

    /// Logs a refusal, such as one whose cause the caller is not told.
    pub(super) fn refused(&self, who: &Identity, call: &str, why: &str) {
        if let Some(left_out) = self.0.refused.lock().take(Instant::now()) {
            let account = who.account().map_or("", |account| account.as_str());
            let call: String = call.chars().take(TEXT_MAX).collect();
            let from = who.from().map(tracing::field::display);
            tracing::warn!(account, from, call, why, left_out, "a call was refused");
        }
    }
}

impl Budget {
    /// Room for a line, and how many were left out before it, if any. None: there is none.
    fn take(&mut self, now: Instant) -> Option<Option<u64>> {
        let lines = match self.second {
            Some((began, lines)) if now < began + Duration::from_secs(1) => lines,
            _ => {
                self.second = Some((now, 0));
                0
            }
        };
        if lines == LINES_MAX {
            self.left_out += 1;
            return None;
        }
        self.second = self.second.map(|(began, lines)| (began, lines + 1));
        Some(Some(std::mem::take(&mut self.left_out)).filter(|count| *count > 0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_bounded_and_the_next_one_says_how_many_are_missing() {
        let (mut budget, start) = (Budget::default(), Instant::now());
        let told = (0..25).filter_map(|_| budget.take(start)).collect::<Vec<_>>();
        assert_eq!(told, [None; 10]);
        let later = start + Duration::from_secs(1);
        assert_eq!((budget.take(later), budget.take(later)), (Some(Some(15)), Some(None)));
    }
}
