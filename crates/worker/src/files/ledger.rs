//! What a directory source stores with its offset: the latest batch, and how far each recent file was read. No IO.
//!
//! The cursors of older files are in the [archive](super::archive).

use std::{
    collections::BTreeMap,
    ffi::{OsStr, OsString},
    io,
    os::unix::ffi::OsStrExt as _,
};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{
    reader::Cursor,
    source::{decode_detail, encode_detail, parse_offset},
    stat::Stat,
};

/// Above this many cursors, the ledger passes them to the archive.
pub(super) const CURSORS_MAX: usize = 1024;

/// The files of a directory.
pub(super) type Listing = BTreeMap<OsString, Stat>;

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Ledger {
    /// The cursor of each recent file, as of the end of `segments`.
    pub(super) cursors: BTreeMap<OsString, Cursor>,
    /// The files of the latest batch, in order. The last may continue past its cursor.
    pub(super) segments: Vec<Segment>,
    /// The greatest name that was read before `segments`.
    pub(super) greatest: OsString,
    pub(super) watermark: Watermark,
    /// For each of `segments`, the number of the last message before it. Empty in a ledger of releases up to 0.6.0.
    ///
    /// It is stored after the other fields, where those releases ignore it.
    #[serde(skip)]
    pub(super) numbers: Vec<u64>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Segment {
    pub(super) name: OsString,
    pub(super) start: u64,
}

/// Stands for files that were read but have no cursor: those with neither a name nor a write time above this.
///
/// Releases up to 0.6.0 stored one for all older files, and an offset without a ledger implies one. The first scan replaces
/// it by cursors, and keeps only `directory`.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Watermark {
    pub(super) name: OsString,
    pub(super) written: u64,
    pub(super) changed: u64,
    /// The inode of the directory that was scanned last, in which these times are valid.
    pub(super) directory: u64,
}

impl Watermark {
    /// Returns the files of a listing that were read. In a copy of the directory, only the names can be trusted.
    pub(super) fn covered(&self, directory: u64, listing: &Listing) -> Listing {
        let mut covered = listing.clone();
        covered.retain(|name, _| *name <= self.name);
        if directory == self.directory {
            covered.retain(|_, stat| stat.written <= self.written);
            // A later ctime shows that a file was moved in since, unless all have one, as after `chown -R`.
            if covered.values().any(|stat| stat.changed <= self.changed) {
                covered.retain(|_, stat| stat.changed <= self.changed);
            }
        }
        covered
    }

    pub(super) fn include(&mut self, name: &OsStr, stat: &Stat) {
        self.name = name.max(&self.name).to_owned();
        self.written = self.written.max(stat.written);
        self.changed = self.changed.max(stat.changed);
    }
}

/// Splits `OFFSET NAME`.
pub(super) fn parse_position(position: &[u8]) -> io::Result<Segment> {
    let mut parts = position.splitn(2, |byte| *byte == b' ');
    let start = parse_offset(parts.next().unwrap_or_default())?;
    Ok(Segment { start, name: OsStr::from_bytes(parts.next().unwrap_or_default()).to_owned() })
}

pub(super) fn position(offset: u64, name: &OsStr) -> Bytes {
    [format!("{offset} ").as_bytes(), name.as_bytes()].concat().into()
}

impl Ledger {
    /// Returns `None` if the detail is absent or unreadable.
    pub(super) fn decode(detail: &[u8]) -> Option<Self> {
        match decode_detail::<(Self, Vec<u64>)>(detail) {
            Some((ledger, numbers)) => Some(Self { numbers, ..ledger }),
            None => decode_detail(detail),
        }
    }

    pub(super) fn encode(&self) -> Bytes {
        encode_detail(&(self, &self.numbers))
    }

    /// Returns the name that positions in a segment carry. A worker that ignores the ledger reads
    /// all files after that name, so a late file gets a nonexistent name that sorts just after the
    /// greatest.
    pub(super) fn position_name(&self, index: usize) -> OsString {
        let names = self.segments[..=index].iter().map(|it| &it.name);
        let mut name = names.fold(&self.greatest, Ord::max).clone();
        if name != self.segments[index].name {
            name.push(format!("\u{1}{index}"));
        }
        name
    }

    pub(super) fn begin_batch(&mut self, segments: Vec<Segment>, numbers: Vec<u64>) {
        let names = self.segments.iter().map(|it| &it.name);
        self.greatest = names.fold(&self.greatest, Ord::max).clone();
        self.segments = segments;
        self.numbers = numbers;
    }
}
