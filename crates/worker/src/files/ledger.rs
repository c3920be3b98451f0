//! The stored state of a directory source: how far each file was read, in bounded space. No IO.
//!
//! Recent files have a cursor each. Older ones are summarized by a watermark.
//!
//! Invariant: the watermark never advances over a listed file that is unread.

use std::{
    collections::BTreeMap,
    ffi::{OsStr, OsString},
    io,
    os::unix::ffi::OsStrExt as _,
};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{reader::Cursor, source::parse_offset, stat::Stat};

/// How many completely read files keep their cursor.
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
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Segment {
    pub(super) name: OsString,
    pub(super) start: u64,
}

/// A file without a cursor counts as read if neither its name nor its write time is above this.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Watermark {
    pub(super) name: OsString,
    pub(super) written: u64,
    pub(super) changed: u64,
    /// The inode of the directory in which these times are valid.
    pub(super) directory: u64,
}

impl Watermark {
    pub(super) fn covers(&self, name: &OsStr, stat: &Stat) -> bool {
        name <= self.name.as_os_str() && stat.written <= self.written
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

    pub(super) fn begin_batch(&mut self, segments: Vec<Segment>) {
        let names = self.segments.iter().map(|it| &it.name);
        self.greatest = names.fold(&self.greatest, Ord::max).clone();
        self.segments = segments;
    }

    pub(super) fn is_covered(&self, name: &OsStr, stat: &Stat) -> bool {
        !self.cursors.contains_key(name) && self.watermark.covers(name, stat)
    }

    /// Adapts the watermark to a copy of the directory, where only the names can be trusted.
    /// Returns true if more files count as read as a result.
    pub(super) fn move_to(&mut self, directory: u64, listing: &Listing) -> bool {
        let before = self.watermark.written;
        self.watermark.directory = directory;
        let older = listing.range(..=self.watermark.name.clone());
        for (name, stat) in older.filter(|it| !self.cursors.contains_key(it.0)) {
            self.watermark.include(name, stat);
        }
        self.watermark.written > before
    }

    /// Drops cursors above the limit: of missing files, then of the oldest that are `finished`.
    pub(super) fn compact(&mut self, listing: &Listing, finished: &Listing) {
        let excess = self.cursors.len().saturating_sub(CURSORS_MAX);
        if excess == 0 {
            return;
        }
        let unread = listing.iter().filter(|(name, stat)| {
            !self.watermark.covers(name, stat) && !self.cursors.contains_key(*name)
        });
        let (late, ahead): (Vec<_>, Vec<_>) = unread.partition(|it| *it.0 <= self.watermark.name);
        let written_limit = late.iter().map(|it| it.1.written).min().unwrap_or(u64::MAX);
        let may_drop = |name: &&OsString| {
            listing.get(*name).is_none_or(|stat| {
                finished.get(*name) == Some(stat)
                    && stat.written < written_limit
                    && ahead.first().is_none_or(|first| *name < first.0)
            })
        };
        let mut names: Vec<OsString> = self.cursors.keys().filter(may_drop).cloned().collect();
        names.sort_by_cached_key(|name| listing.get(name).map(|it| it.written));
        for name in names.iter().take(excess) {
            self.cursors.remove(name);
            if let Some(stat) = listing.get(name) {
                self.watermark.include(name, stat);
            }
        }
    }
}
