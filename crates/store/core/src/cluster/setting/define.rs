//! The macro that turns the list of settings into their definitions and their typed values.

use std::ops::RangeInclusive;

use super::SettingDefinition;
use crate::base::{level::Level, units::Unit};

macro_rules! settings {
    ($(
        #[doc = $description:literal]
        $name:ident: $unit:ident = $default:expr, $bounds:expr $(, since $since:literal)?;
    )+) => {
        /// The settings in effect: typed, with defaults filled in.
        #[derive(Debug, Clone, PartialEq, Eq)]
        pub struct Settings {
            $(#[doc = $description] pub $name: u64,)+
        }

        /// All settings, by name.
        pub const SETTINGS: &[SettingDefinition] = &define::sorted([$(define::row(
            stringify!($name),
            Unit::$unit,
            $description,
            $default,
            $bounds,
            [$(Level::new($since),)? Level::OLDEST][0],
        ),)+]);

        impl Default for Settings {
            fn default() -> Self {
                Self { $($name: $default),+ }
            }
        }

        impl Settings {
            /// Returns the value in effect, or `None` if there is no such setting.
            #[must_use]
            pub fn get(&self, name: &Name) -> Option<u64> {
                match name.as_str() {
                    $(stringify!($name) => Some(self.$name),)+
                    _ => None,
                }
            }

            fn slot(&mut self, name: &str) -> Option<&mut u64> {
                match name {
                    $(stringify!($name) => Some(&mut self.$name),)+
                    _ => None,
                }
            }
        }
    };
}

pub(super) use settings;

pub(super) const fn row(
    name: &'static str,
    unit: Unit,
    description: &'static str,
    default: u64,
    bounds: RangeInclusive<u64>,
    since: Level,
) -> SettingDefinition {
    let (description, min, max) = (description.trim_ascii(), *bounds.start(), *bounds.end());
    SettingDefinition { name, unit, description, default, min, max, since }
}

/// Sorts by name at compile time, because lookups use binary search.
pub(super) const fn sorted<const N: usize>(
    mut all: [SettingDefinition; N],
) -> [SettingDefinition; N] {
    let mut next = 1;
    while next < N {
        let mut at = next;
        while at > 0 && is_less(all[at].name.as_bytes(), all[at - 1].name.as_bytes()) {
            (all[at - 1], all[at]) = (all[at], all[at - 1]);
            at -= 1;
        }
        next += 1;
    }
    all
}

/// `a < b`, which is not available in a `const fn`.
const fn is_less(a: &[u8], b: &[u8]) -> bool {
    match (a, b) {
        ([x, a @ ..], [y, b @ ..]) if *x == *y => is_less(a, b),
        ([x, ..], [y, ..]) => *x < *y,
        _ => a.len() < b.len(),
    }
}
