//! Stored structs that can gain optional fields.
//!
//! bincode identifies fields by position, so a derived struct is frozen once it is released. A struct
//! declared with `extensible!` is instead a map of the fields that differ from their defaults:
//!
//! ```text
//! bincode:  count, (tag, value) ...        JSON:  {"name": value, ...}
//! ```
//!
//! A value that does not use a new field therefore keeps its bytes, its hash and its feature level.
//!
//! Invariants: a released field keeps its tag, name, type, default and position. An unknown tag is an
//! error, because a replica that skipped it would diverge; [`Since`] keeps such values out of the log.
//! An unknown JSON name is skipped, because clients may be older than the cluster.

use std::collections::BTreeMap;

use serde::de::{Error as _, MapAccess};

use crate::base::{level::Level, name::Name};

/// A value in an extensible struct.
pub(crate) trait Since {
    /// The lowest feature level that can decode this value.
    fn since(&self) -> Level {
        Level::OLDEST
    }

    /// The same as `==`, which an implementation may only make faster.
    fn equals(&self, other: &Self) -> bool
    where
        Self: PartialEq,
    {
        self == other
    }
}

impl Since for bool {}
impl Since for u32 {}
impl Since for u64 {}
impl Since for Name {}
impl Since for BTreeMap<String, String> {}

/// Most strings and lists of these structs are empty, and `==` would still call `memcmp` with their dangling pointers. With
/// AVX-512, that is a masked load from an unmapped page, which takes some 200 ns.
macro_rules! compared_as_bytes {
    ($($type:ty),+) => {$(
        impl Since for $type {
            fn equals(&self, other: &Self) -> bool {
                if self.is_empty() { other.is_empty() } else { self == other }
            }
        }
    )+};
}

compared_as_bytes!(String, Vec<u32>, Vec<u64>);

impl<T: Since> Since for Option<T> {
    fn since(&self) -> Level {
        self.as_ref().map_or(Level::OLDEST, T::since)
    }
}

impl<T: Since> Since for Box<T> {
    fn since(&self) -> Level {
        T::since(self)
    }
}

impl<T: Since> Since for BTreeMap<Name, T> {
    fn since(&self) -> Level {
        self.values().map(T::since).fold(Level::OLDEST, Level::max)
    }
}

/// The tags and names of a struct's fields.
pub(crate) type Fields = &'static [(u16, &'static str)];

pub(crate) fn is_set<T: Since + Default + PartialEq>(value: &T) -> bool {
    !value.equals(&T::default())
}

/// Reads the tag of the next field. With `by_name`, keys are names and unknown ones are skipped.
pub(crate) fn next_tag<'de, M: MapAccess<'de>>(
    map: &mut M,
    fields: Fields,
    by_name: bool,
) -> Result<Option<u16>, M::Error> {
    if !by_name {
        return map.next_key();
    }
    while let Some(key) = map.next_key::<String>()? {
        if let Some((tag, _)) = fields.iter().find(|(_, name)| *name == key) {
            return Ok(Some(*tag));
        }
        map.next_value::<serde::de::IgnoredAny>()?;
    }
    Ok(None)
}

/// Reads a field's value into its slot, which must be empty.
pub(crate) fn read_field<'de, M: MapAccess<'de>, T: serde::Deserialize<'de>>(
    map: &mut M,
    name: &'static str,
    slot: &mut Option<T>,
) -> Result<(), M::Error> {
    let value = map.next_value().map_err(|error| M::Error::custom(format!("{name}: {error}")))?;
    match slot.replace(value) {
        Some(_) => Err(M::Error::duplicate_field(name)),
        None => Ok(()),
    }
}

/// Declares an extensible struct. Each field is `TAG => name: Type, since LEVEL;`.
///
/// The form `impl Name { TAG => name in part, since LEVEL; }` gives that format, and `PartialEq`, to a struct whose
/// fields are grouped in parts. It must list every field.
macro_rules! extensible {
    ($(#[$doc:meta])* $vis:vis struct $name:ident {
        $($(#[$field_doc:meta])* $tag:literal => $field:ident: $type:ty, since $level:expr;)+
    }) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Default, Eq)]
        #[non_exhaustive]
        $vis struct $name {
            $($(#[$field_doc])* $vis $field: $type,)+
        }

        $crate::base::extensible::extensible! {
            impl $name { $($tag => $field, since $level;)+ }
        }
    };
    (impl $name:ident {
        $($tag:literal => $field:ident $(in $part:ident)?, since $level:expr;)+
    }) => {
        const _: () = {
            use serde::{de, ser::SerializeMap as _};
            use $crate::base::{extensible as ext, level::Level};

            impl $name {
                pub(crate) const FIELDS: ext::Fields = &[$(($tag, stringify!($field))),+];
            }
            // Counts as a use: not every struct is parsed from a request.
            const _: ext::Fields = $name::FIELDS;

            impl PartialEq for $name {
                fn eq(&self, other: &Self) -> bool {
                    $(ext::Since::equals(&self$(.$part)?.$field, &other$(.$part)?.$field))&&+
                }
            }

            impl ext::Since for $name {
                fn since(&self) -> Level {
                    let mut level = Level::OLDEST;
                    $(if ext::is_set(&self$(.$part)?.$field) {
                        level = level.max($level).max(ext::Since::since(&self$(.$part)?.$field));
                    })+
                    level
                }
            }

            impl serde::Serialize for $name {
                fn serialize<S: serde::Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
                    let by_name = to.is_human_readable();
                    let count = [$(usize::from(ext::is_set(&self$(.$part)?.$field))),+].iter().sum();
                    let mut map = to.serialize_map(Some(count))?;
                    $(match (ext::is_set(&self$(.$part)?.$field), by_name) {
                        (true, true) => map.serialize_entry(stringify!($field), &self$(.$part)?.$field)?,
                        (true, false) => map.serialize_entry::<u16, _>(&$tag, &self$(.$part)?.$field)?,
                        (false, _) => {}
                    })+
                    map.end()
                }
            }

            struct Visitor {
                by_name: bool,
            }

            impl<'de> de::Visitor<'de> for Visitor {
                type Value = $name;

                fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                    f.write_str("an object")
                }

                #[deny(unreachable_patterns, reason = "tags are unique")]
                fn visit_map<M: de::MapAccess<'de>>(self, mut map: M) -> Result<$name, M::Error> {
                    $(let mut $field = None;)+
                    while let Some(tag) = ext::next_tag(&mut map, $name::FIELDS, self.by_name)? {
                        match tag {
                            $($tag => ext::read_field(&mut map, stringify!($field), &mut $field)?,)+
                            _ => return Err(de::Error::custom(format!("unknown field tag {tag}"))),
                        }
                    }
                    let mut value = $name::default();
                    $(value$(.$part)?.$field = $field.unwrap_or_default();)+
                    Ok(value)
                }
            }

            impl<'de> de::Deserialize<'de> for $name {
                fn deserialize<D: de::Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
                    let by_name = from.is_human_readable();
                    from.deserialize_map(Visitor { by_name })
                }
            }
        };
    };
}
pub(crate) use extensible;

#[cfg(test)]
mod tests {
    use super::Since as _;
    use crate::{Level, base::codec, fixtures::name};

    extensible! {
        struct Old {
            1 => count: u32, since Level::new(6);
        }
    }

    extensible! {
        struct New {
            1 => count: u32, since Level::new(6);
            2 => limit: Option<u64>, since Level::new(7);
        }
    }

    #[test]
    fn an_unused_field_changes_neither_bytes_nor_level() {
        let (old, new) = (Old { count: 3 }, New { count: 3, limit: None });
        assert_eq!(codec::encode(&old), [codec::FORMAT, 1, 1, 3]);
        assert_eq!(codec::encode(&new), codec::encode(&old));
        assert_eq!(new.since(), old.since());
        // Values that follow it in the same buffer stay readable.
        assert_eq!(codec::decode::<(New, u8)>(&codec::encode(&(old, 9_u8))).unwrap(), (new, 9));
    }

    #[test]
    fn strings_and_lists_are_equal_exactly_if_their_contents_are() {
        let texts = ["", "a", "b", "ab"].map(String::from);
        for (one, other) in texts.iter().flat_map(|one| texts.iter().map(move |it| (one, it))) {
            let numbers = |text: &String| text.bytes().map(u32::from).collect::<Vec<_>>();
            assert_eq!(one.equals(other), one == other);
            assert_eq!(numbers(one).equals(&numbers(other)), one == other);
        }
    }

    #[test]
    fn a_used_field_needs_its_level() {
        let new = New { count: 3, limit: Some(0) };
        let nested = std::collections::BTreeMap::from([(name("a"), Some(new.clone()))]);
        assert_eq!(nested.since(), Level::new(7));
        assert_eq!(codec::decode::<New>(&codec::encode(&new)).unwrap(), new);
        let error = codec::decode::<Old>(&codec::encode(&new)).unwrap_err().to_string();
        assert!(error.contains("unknown field tag 2"), "{error}");
    }

    #[test]
    fn json_skips_unknown_fields_and_rejects_duplicates() {
        let read = serde_json::from_str::<Old>;
        assert_eq!(read(r#"{"limit":[1],"count":3}"#).unwrap(), Old { count: 3 });
        assert!(read(r#"{"count":1,"count":2}"#).unwrap_err().to_string().contains("duplicate"));
    }
}
