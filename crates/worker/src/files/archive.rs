//! The cursors of a directory's older files, each stored as an entry of its own. No IO.
//!
//! The [ledger](super::ledger) is rewritten with every offset, so it holds only recent cursors. Its
//! cursor of a file overrides the one here.
//!
//! Invariants: a cursor is stored here only after all lines before it are finished. The cursor of a
//! file's former name is deleted only after that of its new name is stored.

use std::{
    collections::{BTreeMap, BTreeSet},
    ffi::{OsStr, OsString},
    io,
    mem::take,
    os::unix::ffi::OsStrExt as _,
};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_128;

use super::{
    ledger::Listing,
    reader::Cursor,
    source::{decode_detail, encode_detail},
    stat::Stat,
};
use crate::source::CursorChange;

/// A copy of the stored cursors.
#[derive(Debug, Default)]
pub(super) struct Archive {
    files: BTreeMap<OsString, Archived>,
    /// The names of the entries that are still stored, but no longer in `files`.
    obsolete: BTreeSet<String>,
}

#[derive(Debug, Serialize, Deserialize)]
struct Archived {
    cursor: Cursor,
    /// The version of the file that was read to its end. While the file has it, it need not be opened.
    finished: Option<Version>,
}

/// The metadata that any change of a file alters.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Version {
    inode: u64,
    length: u64,
    modified: u64,
    changed: u64,
}

impl Version {
    fn of(&Stat { inode, length, modified, changed, .. }: &Stat) -> Self {
        Self { inode, length, modified, changed }
    }
}

impl Archive {
    /// Decodes stored entries. Fails if one is corrupt, since its file would be read again.
    pub(super) fn load(entries: &[(String, Bytes)]) -> io::Result<Self> {
        let mut files = BTreeMap::new();
        for (entry, value) in entries {
            let (name, archived) = decode_detail(value)
                .ok_or_else(|| io::Error::other(format!("the stored cursor {entry} is corrupt")))?;
            files.insert(name, archived);
        }
        Ok(Self { files, obsolete: BTreeSet::new() })
    }

    /// Returns an empty archive that deletes these entries: the source was rewound since they were stored.
    pub(super) fn replacing(entries: &[(String, Bytes)]) -> Self {
        let obsolete = entries.iter().map(|(entry, _)| entry.clone()).collect();
        Self { files: BTreeMap::new(), obsolete }
    }

    pub(super) fn cursor(&self, name: &OsStr) -> Option<&Cursor> {
        self.files.get(name).map(|file| &file.cursor)
    }

    pub(super) fn cursors(&self) -> impl Iterator<Item = (&OsString, &Cursor)> {
        self.files.iter().map(|(name, file)| (name, &file.cursor))
    }

    /// Returns the files with whose names `name` begins, such as `log` for `log.gz`.
    pub(super) fn prefixes_of(&self, name: &OsStr) -> Vec<(&OsString, &Cursor)> {
        let prefixes = (1..name.len()).map(|end| OsStr::from_bytes(&name.as_bytes()[..end]));
        let found = prefixes.filter_map(|prefix| self.files.get_key_value(prefix));
        found.map(|(name, file)| (name, &file.cursor)).collect()
    }

    pub(super) fn is_finished(&self, name: &OsStr, stat: &Stat) -> bool {
        self.files.get(name).is_some_and(|file| file.finished == Some(Version::of(stat)))
    }

    /// Adds cursors, and returns the writes that store them.
    pub(super) fn add(
        &mut self,
        cursors: BTreeMap<OsString, Cursor>,
        finished: &Listing,
    ) -> Vec<CursorChange> {
        let mut changes = Vec::new();
        for (name, cursor) in cursors {
            let archived = Archived { cursor, finished: finished.get(&name).map(Version::of) };
            let entry = entry_name(&name);
            self.obsolete.remove(&entry);
            changes
                .push(CursorChange::Put { name: entry, value: encode_detail(&(&name, &archived)) });
            self.files.insert(name, archived);
        }
        changes
    }

    pub(super) fn remove(&mut self, name: &OsStr) {
        if self.files.remove(name).is_some() {
            self.obsolete.insert(entry_name(name));
        }
    }

    pub(super) fn has_obsolete(&self) -> bool {
        !self.obsolete.is_empty()
    }

    /// Returns the writes that delete the entries of removed cursors.
    pub(super) fn delete_obsolete(&mut self) -> Vec<CursorChange> {
        take(&mut self.obsolete).into_iter().map(|name| CursorChange::Delete { name }).collect()
    }
}

/// A hash, because a file's name can be long, and need not be text.
fn entry_name(file: &OsStr) -> String {
    format!("{:032x}", xxh3_128(file.as_bytes()))
}
