//! The macro that turns the list of settings into their definitions and their typed values.
//!
//! Invariant: only settings under `released` become public items. One under `added` is an element
//! of `SETTINGS` and a field of the internal `SettingTable`, so adding it changes no public API.

use std::ops::RangeInclusive;

use super::SettingDefinition;
use crate::base::level::Level;

macro_rules! settings {
    (
        released: $(
            #[doc = $description:literal]
            $name:ident = $default:expr, $bounds:expr;
        )+
        added: $(
            #[doc = $added_description:literal]
            $(#[cfg($cfg:meta)])?
            $added:ident = $added_default:expr, $added_bounds:expr,
                since $since:expr, in $section:literal;
        )*
    ) => {
        /// The first release's settings in effect: typed, with defaults filled in.
        #[derive(Debug, Clone, PartialEq, Eq)]
        pub struct Settings {
            $(#[doc = $description] pub $name: u64,)+
        }

        /// All settings, by name.
        pub const SETTINGS: &[SettingDefinition] = &define::sorted([
            $(define::row(stringify!($name), $description, $default, $bounds, Level::OLDEST),)+
            $($(#[cfg($cfg)])? define::row(
                stringify!($added), $added_description, $added_default, $added_bounds, $since,
            ),)*
        ]);

        /// The name and the configuration section of each added setting.
        const ADDED_SECTIONS: &[(&str, &str)] = &[
            $($(#[cfg($cfg)])? (stringify!($added), $section),)*
        ];

        // A module of its own keeps the table out of the public `setting` module.
        pub(crate) mod table {
            /// All settings in effect: typed, with defaults filled in. Those of the first release
            /// are reached through `Deref`.
            #[derive(Debug, Clone, PartialEq, Eq)]
            pub struct SettingTable {
                pub(crate) released: super::Settings,
                $(#[doc = $added_description] $(#[cfg($cfg)])? pub $added: u64,)*
            }
        }

        impl Default for Settings {
            fn default() -> Self {
                Self { $($name: $default),+ }
            }
        }

        impl Default for SettingTable {
            fn default() -> Self {
                Self {
                    released: Settings::default(),
                    $($(#[cfg($cfg)])? $added: $added_default,)*
                }
            }
        }

        impl Settings {
            /// Returns the value in effect, or `None` if this struct has no such setting.
            #[must_use]
            pub fn get(&self, name: &Name) -> Option<u64> {
                match name.as_str() {
                    $(stringify!($name) => Some(self.$name),)+
                    _ => None,
                }
            }
        }

        impl SettingTable {
            /// Returns the value in effect, or `None` if there is no such setting.
            #[must_use]
            pub fn get(&self, name: &Name) -> Option<u64> {
                match name.as_str() {
                    $($(#[cfg($cfg)])? stringify!($added) => Some(self.$added),)*
                    _ => self.released.get(name),
                }
            }

            fn slot(&mut self, name: &str) -> Option<&mut u64> {
                match name {
                    $(stringify!($name) => Some(&mut self.released.$name),)+
                    $($(#[cfg($cfg)])? stringify!($added) => Some(&mut self.$added),)*
                    _ => None,
                }
            }
        }
    };
}

pub(super) use settings;

pub(super) const fn row(
    name: &'static str,
    description: &'static str,
    default: u64,
    bounds: RangeInclusive<u64>,
    since: Level,
) -> SettingDefinition {
    let (description, min, max) = (description.trim_ascii(), *bounds.start(), *bounds.end());
    SettingDefinition { name, description, default, min, max, since }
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
