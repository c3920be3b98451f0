//! Panics that ended one piece of work and nothing else.

use std::{
    any::Any,
    fmt::Display,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

/// What a panic ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum PanicPlace {
    /// A call of a client.
    Call,
    /// A connection of a client, with all its calls.
    Connection,
    /// A plan.
    Plan,
    /// A run of a health check, or the recovery that it asked for.
    Check,
}

/// How often that happened since this coordinator started. A clone is another handle.
#[derive(Debug, Clone, Default)]
pub struct Panics(Arc<[AtomicU64; PanicPlace::ALL.len()]>);

impl PanicPlace {
    /// All places, in the order of their declaration.
    pub const ALL: [Self; 4] = [Self::Call, Self::Connection, Self::Plan, Self::Check];

    /// As metrics name it.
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
    /// How often something of this kind was ended.
    #[must_use]
    pub fn count(&self, place: PanicPlace) -> u64 {
        self.0[place as usize].load(Ordering::Relaxed)
    }

    /// A panic was caught.
    pub(crate) fn caught(&self, place: PanicPlace, message: impl Display) {
        self.0[place as usize].fetch_add(1, Ordering::Relaxed);
        tracing::error!(place = place.as_str(), %message, "caught a panic and kept running: please report this bug");
    }
}

/// What a caught panic says.
pub(crate) fn message(panic: &(dyn Any + Send)) -> &str {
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
