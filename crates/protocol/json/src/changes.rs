//! Steps of a change stream: one JSON object for each revision.

use quorate_core::{Key, Origin, Record, Revision, Versioned};
use quorate_proto::convert::WatchEvent;
use serde::{Serialize, Serializer, ser::SerializeMap};

use crate::{
    bytes_field::{self, BytesField},
    values::RecordValue,
};

/// One message of a change stream, borrowing its data.
#[derive(Debug, Clone)]
pub enum Step<'a> {
    /// The matching changes of one revision, and who made them.
    Changes(Revision, Vec<Shown<'a>>, &'a Origin),
    /// A batch of the matching records as of this revision.
    Snapshot(Revision, Vec<Shown<'a>>),
    /// The snapshot is complete.
    SnapshotEnd(Revision),
    /// Every matching change up to this revision was delivered.
    Progress(Revision),
    /// History was lost: a new snapshot follows.
    Resync(Revision),
    /// History was compacted and the stream ends. Holds the oldest retained revision.
    Compacted(Revision),
}

/// One change, or one record of a snapshot.
#[derive(Debug, Clone, Copy)]
pub struct Shown<'a> {
    /// The key.
    pub key: &'a Key,
    /// The record after the change, or `None` if it was deleted.
    pub current: Option<&'a Versioned<Record>>,
    /// The record before the change, if there was one and it was requested.
    pub previous: Option<&'a Versioned<Record>>,
    /// Whether this change created the record.
    pub created: bool,
}

impl<'a> Shown<'a> {
    /// Represents a snapshot record as a put. It counts as created if its version is 1.
    #[must_use]
    pub fn record(key: &'a Key, record: &'a Versioned<Record>) -> Self {
        Self { key, current: Some(record), previous: None, created: record.version == 1 }
    }
}

impl<'a> From<&'a WatchEvent> for Step<'a> {
    fn from(event: &'a WatchEvent) -> Self {
        match event {
            WatchEvent::Changes { revision, changes, origin, .. } => {
                let shown = changes.iter().map(|change| Shown {
                    key: &change.key,
                    current: change.current.as_deref(),
                    previous: change.previous.as_deref(),
                    created: change.created,
                });
                Self::Changes(*revision, shown.collect(), origin)
            }
            WatchEvent::Snapshot { revision, records } => {
                let shown = records.iter().map(|(key, record)| Shown::record(key, record));
                Self::Snapshot(*revision, shown.collect())
            }
            WatchEvent::SnapshotEnd { revision } => Self::SnapshotEnd(*revision),
            WatchEvent::Progress { revision } => Self::Progress(*revision),
            WatchEvent::Resync { revision } => Self::Resync(*revision),
        }
    }
}

impl Step<'_> {
    /// Returns the step's name, which is its JSON `type`.
    #[must_use]
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Changes(..) => "changes",
            Self::Snapshot(..) => "snapshot",
            Self::SnapshotEnd(_) => "snapshot_end",
            Self::Progress(_) => "progress",
            Self::Resync(_) => "resync",
            Self::Compacted(_) => "compacted",
        }
    }

    /// Returns the step's revision.
    #[must_use]
    pub const fn revision(&self) -> Revision {
        match self {
            Self::Changes(revision, ..)
            | Self::Snapshot(revision, _)
            | Self::SnapshotEnd(revision)
            | Self::Progress(revision)
            | Self::Resync(revision)
            | Self::Compacted(revision) => *revision,
        }
    }

    /// Returns the step's changes or snapshot records. Empty for other steps.
    #[must_use]
    pub fn shown(&self) -> &[Shown<'_>] {
        match self {
            Self::Changes(_, shown, _) | Self::Snapshot(_, shown) => shown,
            _ => &[],
        }
    }
}

impl Serialize for Step<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        map.serialize_entry("type", self.name())?;
        map.serialize_entry("revision", &self.revision())?;
        if let Self::Compacted(oldest) = self {
            map.serialize_entry("oldest", oldest)?;
        }
        map.serialize_entry("changes", self.shown())?;
        if let Self::Changes(.., origin) = self {
            let account = origin.account().unwrap_or_default();
            let known =
                [("account", account), ("label", origin.own_label()), ("reason", &origin.reason)];
            for (name, text) in known.into_iter().filter(|(_, text)| !text.is_empty()) {
                map.serialize_entry(name, text)?;
            }
        }
        map.end()
    }
}

impl Serialize for Shown<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        map.serialize_entry("kind", self.key.kind.as_str())?;
        bytes_field::KEY.serialize(&mut map, &self.key.bytes)?;
        map.serialize_entry("op", if self.current.is_some() { "put" } else { "delete" })?;
        map.serialize_entry("created", &self.created)?;
        serialize_value(&mut map, bytes_field::VALUE, self.key, self.current)?;
        serialize_value(&mut map, bytes_field::PREVIOUS, self.key, self.previous)?;
        if let Some(current) = self.current {
            map.serialize_entry("version", &current.version)?;
            map.serialize_entry("modified", &current.modified)?;
        }
        map.end()
    }
}

/// Serializes an entry's bytes as text or base64, any other record as an object, and a missing
/// record as null.
pub(crate) fn serialize_value<M: SerializeMap>(
    map: &mut M,
    field: BytesField,
    key: &Key,
    record: Option<&Versioned<Record>>,
) -> Result<(), M::Error> {
    match record.map(|record| &record.value) {
        Some(Record::Entry(entry)) => field.serialize(map, &entry.value),
        Some(other) => map.serialize_entry(field.name(), &RecordValue(key, other)),
        None => map.serialize_entry(field.name(), &()),
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    fn entry(value: &'static [u8], version: u64) -> Versioned<Record> {
        Versioned {
            created: Revision(1),
            modified: Revision(version),
            version,
            value: Record::Entry(Bytes::from_static(value).into()),
        }
    }

    fn json(step: &Step<'_>) -> String {
        serde_json::to_string(step).unwrap()
    }

    #[test]
    fn a_revision_is_one_line_of_json() {
        let key = Key::entry("k");
        let (new, old) = (entry(b"new", 2), entry(&[0xff], 1));
        let put = Shown { key: &key, current: Some(&new), previous: Some(&old), created: false };
        let delete = Shown { key: &key, current: None, previous: None, created: false };
        assert_eq!(
            json(&Step::Changes(Revision(2), vec![put, delete], &Origin::default())),
            concat!(
                r#"{"type":"changes","revision":2,"changes":["#,
                r#"{"kind":"entry","key":"k","op":"put","created":false,"value":"new","#,
                r#""previous_base64":"/w==","version":2,"modified":2},"#,
                r#"{"kind":"entry","key":"k","op":"delete","created":false,"value":null,"previous":null}]}"#,
            )
        );
    }

    #[test]
    fn the_other_steps_have_their_names() {
        let revision = Revision(9);
        assert_eq!(
            json(&Step::Progress(revision)),
            r#"{"type":"progress","revision":9,"changes":[]}"#
        );
        assert_eq!(
            json(&Step::Compacted(revision)),
            r#"{"type":"compacted","revision":9,"oldest":9,"changes":[]}"#
        );
        for (step, name) in [
            (Step::SnapshotEnd(revision), "snapshot_end"),
            (Step::Resync(revision), "resync"),
            (Step::Snapshot(revision, vec![]), "snapshot"),
        ] {
            assert!(json(&step).contains(&format!(r#""type":"{name}""#)));
        }
    }
}
