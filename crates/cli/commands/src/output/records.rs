//! Rows that show records: keys, and the processes of networks.
//!
//! The names of the JSON fields are an interface: fields are added, never renamed.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_core::{Key, Record, Versioned};
use quorate_json::{
    bytes_field,
    values::{ProcessRow, record_value},
};
use serde::{Serialize, Serializer, ser::SerializeMap};

use super::{Row, Table, text};

/// An entry: a user's own key and value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct EntryRow {
    /// The key.
    pub(crate) key: Bytes,
    /// The value, or `None` if only keys were requested.
    pub(crate) value: Option<Bytes>,
    /// The revision that created it.
    pub(crate) created: u64,
    /// The revision that changed it last.
    pub(crate) modified: u64,
    /// How many times it was written since it was created.
    pub(crate) version: u64,
}

impl EntryRow {
    /// Builds the row of a record. A record that is not an entry gets its JSON text as the value.
    pub(crate) fn new(key: Bytes, record: &Versioned<Record>) -> Self {
        let value = match &record.value {
            Record::Entry(entry) => entry.value.clone(),
            other => {
                let key = Key { kind: other.kind(), bytes: key.clone() };
                record_value(&key, other).to_string().into()
            }
        };
        Self {
            key,
            value: Some(value),
            created: record.created.get(),
            modified: record.modified.get(),
            version: record.version,
        }
    }
}

impl Serialize for EntryRow {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        bytes_field::KEY.serialize(&mut map, &self.key)?;
        if let Some(value) = &self.value {
            bytes_field::VALUE.serialize(&mut map, value)?;
        }
        map.serialize_entry("created", &self.created)?;
        map.serialize_entry("modified", &self.modified)?;
        map.serialize_entry("version", &self.version)?;
        map.end()
    }
}

impl Row for EntryRow {
    fn columns(table: &mut Table<'_, Self>) {
        table.left("KEY", |row| text::cell(&row.key));
        table.right("CREATED", |row| row.created);
        table.right("MODIFIED", |row| row.modified);
        table.right("VERSION", |row| row.version);
        table.text("VALUE", |row| row.value.as_deref().map(text::short_cell).unwrap_or_default());
        table.optional(&["CREATED", "VERSION"]);
    }
}

impl Row for ProcessRow {
    fn columns(table: &mut Table<'_, Self>) {
        table.left("PROCESS", |row| &row.id);
        table.left("COMPONENT", |row| text::shorten(&row.component));
        table.text("NEEDS", |row| {
            let apart = row.anti_affinity.as_deref().unwrap_or_default();
            text::amounts(&row.needs) + &constraints(&row.requires, row.affinity.as_deref(), apart)
        });
        table
            .right("PARALLELISM", |row| format!("{}-{}", row.parallelism_min, row.parallelism_max));
    }
}

/// Formats placement constraints as a suffix of a demand cell: ` on zone=a with g apart h` for
/// required labels, affinity and anti-affinity.
pub(super) fn constraints(
    requires: &BTreeMap<String, String>,
    with: Option<&str>,
    apart: &str,
) -> String {
    let labels = text::pairs(requires);
    let parts = [("on", labels.as_str()), ("with", with.unwrap_or_default()), ("apart", apart)];
    let parts = parts.into_iter().filter(|(_, text)| !text.is_empty());
    let cell: String = parts.map(|(word, text)| format!(" {word} {text}")).collect();
    text::short_cell(cell.as_bytes())
}

#[cfg(test)]
mod tests {
    use quorate_core::Revision;

    use super::*;

    fn entry(value: &'static [u8]) -> EntryRow {
        let record = Versioned {
            created: Revision(3),
            modified: Revision(7),
            version: 2,
            value: Record::Entry(Bytes::from_static(value).into()),
        };
        EntryRow::new(Bytes::from_static(b"a/b"), &record)
    }

    fn json<R: Serialize>(row: &R) -> String {
        serde_json::to_string(row).unwrap()
    }

    #[test]
    fn an_entry_has_exactly_the_fields_of_the_interface() {
        assert_eq!(
            json(&entry(b"on")),
            r#"{"key":"a/b","value":"on","created":3,"modified":7,"version":2}"#
        );
        assert_eq!(
            json(&entry(&[0xff, 0x00])),
            r#"{"key":"a/b","value_base64":"/wA=","created":3,"modified":7,"version":2}"#
        );
        assert_eq!(
            json(&EntryRow { value: None, ..entry(b"on") }),
            r#"{"key":"a/b","created":3,"modified":7,"version":2}"#
        );
    }
}
