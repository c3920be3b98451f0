//! The limits of a worker, each with its name, default and description.

use std::time::Duration;

use quorate_core::base::units::Unit;

use crate::flow::{FlowLimits, WindowLimits};

macro_rules! define_limits {
    ($($(#[doc = $doc:literal])+ $name:ident: $type:ty = $default:expr, $text:literal, $unit:ident, $min:literal..=$max:literal, $to:expr;)+) => {
        /// The configurable limits of a worker.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub struct WorkerLimits {
            $($(#[doc = $doc])+ pub $name: $type,)+
        }

        impl Default for WorkerLimits {
            fn default() -> Self {
                Self { $($name: $default,)+ }
            }
        }

        impl WorkerLimits {
            /// All limits, as name, default and description.
            pub const ALL: &[(&str, &str, &str)] =
                &[$((stringify!($name), $text, concat!($($doc),+)),)+];

            /// Sets a limit from text: a number, a size such as `64MiB`, or a duration such as
            /// `5s`.
            ///
            /// # Errors
            /// Fails with an explanation if the name is unknown, or the value is malformed or out
            /// of range.
            pub fn set(&mut self, name: &str, value: &str) -> Result<(), String> {
                match name {
                    $(stringify!($name) => {
                        let number = read(Unit::$unit, value, $min, $max)?;
                        let to: fn(u64) -> $type = $to;
                        self.$name = to(number);
                    })+
                    _ => {
                        let known: Vec<_> = Self::ALL.iter().map(|(name, ..)| *name).collect();
                        return Err(format!("unknown limit; expected one of: {}", known.join(", ")));
                    }
                }
                Ok(())
            }
        }
    };
}

define_limits! {
    /// Maximum memory of in-flight messages; then sources and callers wait (backpressure).
    memory_bytes_max: u64 = 256 << 20, "256MiB", Bytes, 1048576..=1099511627776, as_is;
    /// Maximum message size. At the default, sources and processes may still emit up to 16MiB.
    message_bytes_max: usize = 1 << 20, "1MiB", Bytes, 1024..=1073741824, to_usize;
    /// Maximum number of hops of a message and its downstream messages; this bounds cycles.
    hops_max: u32 = 1_000, "1000", Number, 1..=1000000000, to_u32;
    /// Maximum number of in-flight messages of one caller.
    caller_messages_max: u64 = 1_000, "1000", Number, 1..=1000000000, as_is;
    /// Number of attempts for a message that makes its process crash.
    attempts_max: u32 = 3, "3", Number, 1..=1000, to_u32;
    /// Capacity of each process's dead-letter queue, in messages.
    failed_messages_max: u64 = 1_000, "1000", Number, 0..=1000000000, as_is;
    /// Time that a moving partition gets to finish its in-flight messages; then calls in progress are cancelled.
    move_max: Duration = Duration::from_secs(5), "5s", Millis, 0..=3600000, Duration::from_millis;
    /// How often loads are reported.
    load_interval: Duration = Duration::from_secs(2), "2s", Millis, 100..=3600000, Duration::from_millis;
}

fn as_is(number: u64) -> u64 {
    number
}

fn to_u32(number: u64) -> u32 {
    u32::try_from(number).unwrap_or(u32::MAX)
}

fn to_usize(number: u64) -> usize {
    usize::try_from(number).unwrap_or(usize::MAX)
}

fn read(unit: Unit, text: &str, min: u64, max: u64) -> Result<u64, String> {
    let number = unit.parse(text).map_err(|rule| format!("{rule}, is {text:?}"))?;
    if (min..=max).contains(&number) {
        Ok(number)
    } else {
        let unit = match unit {
            Unit::Number | Unit::Switch => "",
            Unit::Bytes => " bytes",
            Unit::Millis => " ms",
        };
        Err(format!("must be from {min} to {max}{unit}, is {number}"))
    }
}

impl WorkerLimits {
    /// Returns the largest message size that a source or process may emit. With the default limit, that is
    /// 16 MiB, which links carry.
    pub(super) fn emitted_bytes_max(&self) -> usize {
        let is_default = self.message_bytes_max == Self::default().message_bytes_max;
        if is_default { 16 << 20 } else { self.message_bytes_max }
    }

    pub(super) fn flow(&self) -> FlowLimits {
        let bytes_max = self.memory_bytes_max;
        FlowLimits {
            memory_bytes_max: self.memory_bytes_max,
            hops_max: self.hops_max,
            caller: WindowLimits { messages_max: self.caller_messages_max, bytes_max },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn defaults_are_what_is_said_of_them() {
        let mut limits = WorkerLimits {
            memory_bytes_max: 0,
            message_bytes_max: 0,
            hops_max: 0,
            caller_messages_max: 0,
            attempts_max: 0,
            failed_messages_max: 0,
            move_max: Duration::ZERO,
            load_interval: Duration::ZERO,
        };
        for (name, default, _) in WorkerLimits::ALL {
            limits.set(name, default).unwrap();
        }
        assert_eq!(limits, WorkerLimits::default());
    }

    #[test]
    fn what_cannot_be_is_refused() {
        let mut limits = WorkerLimits::default();
        for (name, value, why) in [
            ("hops", "1", "unknown limit; expected one of: memory_bytes_max, "),
            ("hops_max", "0", "must be from 1 to 1000000000, is 0"),
            ("hops_max", "many", "must be a whole number, is \"many\""),
            ("message_bytes_max", "1", "must be from 1024 to 1073741824 bytes, is 1"),
            ("move_max", "soon", "must be a number and a unit, such as 500ms"),
        ] {
            let error = limits.set(name, value).unwrap_err();
            assert!(error.starts_with(why), "{error}");
        }
        assert_eq!(limits, WorkerLimits::default());
    }
}
