//! The audit log: each connection's account, logged once, and denied calls.
//!
//! Invariant: at most `LINES_MAX` lines of each kind are logged per second, whatever the call
//! rate. The next line reports how many were suppressed.

use std::{
    sync::{Arc, atomic::Ordering},
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use quorate_platform::log;
use tonic::{Code, Status};

use super::connection_limit::ConnectionContext;
use crate::identity::Identity;

/// Maximum number of lines of one kind per second.
const LINES_MAX: u32 = 10;

/// Maximum number of characters logged from caller-supplied text.
pub(crate) const TEXT_MAX: usize = 200;

/// Permissions that clients try and can do without: for the readiness probe, and for the members in `quorate status`.
const OPTIONAL: [&str; 2] = ["\"read keys:ready\"", "\"read members\""];

/// The rate-limited audit logger. Clones share the limits.
#[derive(Debug, Clone, Default)]
pub struct Audit(Arc<Budgets>);

/// Separate rate limits, so that one kind of line cannot crowd out the other.
#[derive(Debug, Default)]
struct Budgets {
    connected: Mutex<Budget>,
    refused: Mutex<Budget>,
}

#[derive(Debug, Default)]
pub(crate) struct Budget {
    /// The start of the current one-second window, and the lines logged in it.
    second: Option<(Instant, u32)>,
    left_out: u64,
}

impl Audit {
    /// Logs the caller's account, once per connection.
    pub(crate) fn called(&self, who: &Identity, other: &ConnectionContext) {
        let Some(account) = who.account() else { return };
        if !other.is_logged.load(Ordering::Relaxed)
            && let Some(left_out) = self.0.connected.lock().take(Instant::now())
        {
            other.is_logged.store(true, Ordering::Relaxed);
            let from = who.from().map(tracing::field::display);
            log::info!(%account, from, left_out, "an account is connected");
        }
    }

    /// Logs a call that failed authentication or authorization. Other failures are ignored.
    pub fn answered(&self, who: &Identity, path: &str, status: &Status) {
        if matches!(status.code(), Code::PermissionDenied | Code::Unauthenticated) {
            self.refused(who, path, status.message());
        }
        let is_optional = || OPTIONAL.iter().any(|it| status.message().ends_with(it));
        if status.code() == Code::PermissionDenied && !is_optional() {
            who.note_denial(status.message());
        }
    }

    /// Logs a denied call. `why` may be a cause that is not revealed to the caller.
    pub fn refused(&self, who: &Identity, call: &str, why: &str) {
        if let Some(left_out) = self.0.refused.lock().take(Instant::now()) {
            let account = who.account().map_or("", |account| account.as_str());
            let call: String = call.chars().take(TEXT_MAX).collect();
            let from = who.from().map(tracing::field::display);
            log::warn!(account, from, call, why, left_out, "a call was refused");
        }
    }
}

impl Budget {
    /// Takes a line from the budget. Returns `None` if it is exhausted, and otherwise the number of
    /// lines suppressed before this one, if any.
    fn take(&mut self, now: Instant) -> Option<Option<u64>> {
        self.take_of(LINES_MAX, now)
    }

    /// Like `take`, with another number of lines per second.
    pub(crate) fn take_of(&mut self, lines_max: u32, now: Instant) -> Option<Option<u64>> {
        let lines = match self.second {
            Some((began, lines)) if now < began + Duration::from_secs(1) => lines,
            _ => {
                self.second = Some((now, 0));
                0
            }
        };
        if lines == lines_max {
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
