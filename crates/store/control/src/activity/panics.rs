//! Counters of caught panics, each of which aborted only one unit of work.

use std::{
    any::Any,
    fmt::Display,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use quorate_platform::log;

/// The unit of work that a caught panic aborted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum PanicPlace {
    /// A client RPC.
    Call,
    /// A client connection, with all its RPCs.
    Connection,
    /// The computation of a plan.
    Plan,
    /// A run of a health check, or the recovery action that it requested.
    Check,
}

/// Counts of caught panics since this coordinator started. Clones share the counters.
#[derive(Debug, Clone, Default)]
pub struct Panics(Arc<[AtomicU64; PanicPlace::ALL.len()]>);

impl PanicPlace {
    /// All places, in the order of their declaration.
    pub const ALL: [Self; 4] = [Self::Call, Self::Connection, Self::Plan, Self::Check];

    /// Returns the label used in metrics.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Call => "call",
            Self::Connection => "connection",
            Self::Plan => "plan",
            Self::Check => "check",
        }
    }
}

impl Panics {
    /// Returns the number of panics caught at `place`.
    #[must_use]
    pub fn count(&self, place: PanicPlace) -> u64 {
        self.0[place as usize].load(Ordering::Relaxed)
    }

    /// Counts and logs a caught panic.
    pub fn caught(&self, place: PanicPlace, message: impl Display) {
        self.0[place as usize].fetch_add(1, Ordering::Relaxed);
        log::error!(place = place.as_str(), %message, "caught a panic and kept running: please report this bug");
    }
}

/// Extracts the message from a panic payload.
pub fn message(panic: &(dyn Any + Send)) -> &str {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("no message")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn places_are_counted_apart() {
        let panics = Panics::default();
        panics.caught(PanicPlace::Plan, "a bug");
        panics.caught(PanicPlace::Plan, "another");
        assert_eq!(PanicPlace::ALL.map(|place| panics.count(place)), [0, 0, 2, 0]);
    }

    #[test]
    fn a_panic_says_what_was_said() {
        let said = |panic: fn()| {
            let caught = std::panic::catch_unwind(panic).unwrap_err();
            message(&*caught).to_owned()
        };
        assert_eq!(said(|| panic!("plain")), "plain");
        assert_eq!(said(|| panic!("number {}", std::hint::black_box(7))), "number 7");
        assert_eq!(said(|| std::panic::panic_any(7)), "no message");
    }
}
