//! Rows that show records: keys, networks, partitions.
//!
//! The names of the JSON fields are an interface: fields are added, never renamed.

use std::{collections::BTreeMap, fmt::Display};

use bytes::Bytes;
use quorate_core::{Key, Record, Versioned};
use quorate_json::{
    bytes_field,
    values::{PartitionRow, ProcessRow, record_value},
};
use serde::{Serialize, Serializer, ser::SerializeMap};

use super::{
    Column::{self, Id, Left, Right, Text},
    Row, text,
};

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
    const COLUMNS: &'static [Column] =
        &[Left("KEY"), Right("CREATED"), Right("MODIFIED"), Right("VERSION"), Text("VALUE")];
    const SPARE: &'static [&'static str] = &["CREATED", "VERSION"];

    fn cells(&self) -> Vec<String> {
        vec![
            text::cell(&self.key),
            self.created.to_string(),
            self.modified.to_string(),
            self.version.to_string(),
            self.value.as_deref().map(text::short_cell).unwrap_or_default(),
        ]
    }
}

impl Row for PartitionRow {
    const COLUMNS: &'static [Column] = &[
        Id("ID"),
        Left("STATE"),
        Left("OWNER"),
        Left("TOKEN"),
        Left("TARGET"),
        Right("LOAD"),
        Left("DEMAND"),
        Right("PROCESSES"),
        Left("FIRST"),
    ];
    const SPARE: &'static [&'static str] = &["FIRST", "DEMAND", "TARGET"];

    fn cells(&self) -> Vec<String> {
        // A shard has no processes, and so no share of a network's load.
        let unless_shard =
            |cell: String| if self.processes.is_empty() { "-".to_owned() } else { cell };
        vec![
            text::id(&self.id),
            self.state.to_owned(),
            text::or_dash(self.owner.as_deref()),
            text::token(self.epoch.as_deref()),
            text::or_dash(self.target.as_deref()),
            unless_shard(percent(self.load_ppm)),
            demand(&self.demand) + &constraints(&self.requires, None, &self.apart.join(" ")),
            unless_shard(self.processes.len().to_string()),
            unless_shard(text::shorten(&self.processes.join(" "))),
        ]
    }
}

impl Row for ProcessRow {
    const COLUMNS: &'static [Column] =
        &[Left("PROCESS"), Left("COMPONENT"), Text("NEEDS"), Right("PARALLELISM")];

    fn cells(&self) -> Vec<String> {
        vec![
            self.id.clone(),
            text::shorten(&self.component),
            demand(&self.needs)
                + &constraints(
                    &self.requires,
                    self.affinity.as_deref(),
                    self.anti_affinity.as_deref().unwrap_or_default(),
                ),
            format!("{}-{}", self.parallelism_min, self.parallelism_max),
        ]
    }
}

pub(super) fn demand(amounts: &BTreeMap<String, u64>) -> String {
    if amounts.is_empty() { "-".to_owned() } else { pairs(amounts) }
}

/// Formats placement constraints as a suffix of a demand cell: ` on zone=a with g apart h` for
/// required labels, affinity and anti-affinity.
fn constraints(requires: &BTreeMap<String, String>, with: Option<&str>, apart: &str) -> String {
    let labels = pairs(requires);
    let parts = [("on", labels.as_str()), ("with", with.unwrap_or_default()), ("apart", apart)];
    let parts = parts.into_iter().filter(|(_, text)| !text.is_empty());
    let cell: String = parts.map(|(word, text)| format!(" {word} {text}")).collect();
    text::short_cell(cell.as_bytes())
}

pub(super) fn pairs(all: &BTreeMap<impl Display, impl Display>) -> String {
    let parts: Vec<_> = all.iter().map(|(name, value)| format!("{name}={value}")).collect();
    parts.join(" ")
}

pub(super) fn percent(ppm: u64) -> String {
    format!("{}.{}%", ppm / 10_000, ppm % 10_000 / 1_000)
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

    #[test]
    fn a_partition_is_a_row() {
        let row = PartitionRow {
            id: "net/0".into(),
            network: "net".into(),
            processes: vec!["p1".into(), "p2".into()],
            demand: [("cpu_millis".to_owned(), 1500)].into(),
            load_ppm: 333_333,
            owner: None,
            epoch: None,
            state: "unassigned",
            parallelism: BTreeMap::new(),
            session: None,
            target: None,
            requires: [("zone".to_owned(), "a".to_owned())].into(),
            apart: vec!["g".into(), "h".into()],
        };
        assert_eq!(
            row.cells(),
            [
                "net/0",
                "unassigned",
                "-",
                "-",
                "-",
                "33.3%",
                "cpu_millis=1500 on zone=a apart g h",
                "2",
                "p1 p2"
            ]
        );
    }
}
