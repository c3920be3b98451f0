//! The `file` and `follow` sources: one path, and the files that it names over time.
//!
//! The position is the offset in the active file; the detail identifies that file and its
//! predecessors. Rotated files stay open, because writers use them until they reopen the log.
//!
//! Invariant: between two `Restart` items all lines come from one file, so a replay repeats them.

use std::{
    io::{self, ErrorKind},
    mem::take,
    path::PathBuf,
    time::Instant,
};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{
    reader::{Cursor, Progress, Reader},
    rotation::{Sibling, siblings},
    source::{Batch, Poller, decode_detail, encode_detail, parse_offset},
    split::{Line, LineOptions},
    stat::{SETTLE_TIME, Stat},
};
use crate::source::{Item, Resume};

/// How many files are remembered once the source has caught up.
const FILES_MAX: usize = 5;
/// A log shorter than this may consist of a header only.
const HEADER_BYTES_MAX: u64 = 16 << 10;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    /// A document: its last line needs no terminator.
    File,
    /// A log: rotated versions that were missed are read too.
    Follow,
}

/// The stored detail.
#[derive(Default, Serialize, Deserialize)]
struct State {
    /// Most recently read first. The position refers to the first.
    files: Vec<Tracked>,
    /// Untracked rotated files are unread if they were modified after this. `None` before the
    /// start.
    horizon: Option<u64>,
}

#[derive(Serialize, Deserialize)]
struct Tracked {
    cursor: Cursor,
    /// The modification time of the preceding rotated file. Any copy of this file is newer.
    predecessor: u64,
    /// Whether no other file has replaced this one at the path.
    is_newest: bool,
    /// `None` if the file was not found. It may exist on another worker.
    #[serde(skip)]
    reader: Option<Reader>,
    /// The path at which the file was opened.
    #[serde(skip)]
    path: PathBuf,
    /// Whether the file was read to its end and deleted.
    #[serde(skip)]
    is_finished: bool,
    /// Whether the file was truncated or overwritten while open.
    #[serde(skip)]
    is_overwritten: bool,
}

pub(super) struct Follower {
    path: PathBuf,
    mode: Mode,
    options: LineOptions,
    state: State,
    /// An offset that was stored without a detail.
    unverified_offset: u64,
    /// Whether the next line is discontinuous with the stored offset.
    must_restart: bool,
    /// Whether a file was closed and has not been searched for yet.
    must_locate: bool,
    /// When the path last existed.
    seen_at: Option<Instant>,
}

impl Poller for Follower {
    fn poll(&mut self, batch: &mut Batch) -> io::Result<()> {
        if self.state.horizon.is_none() {
            return self.start(batch);
        }
        self.recheck_header();
        let has_read = !self.must_locate && self.read_any(batch)?;
        if has_read || (!self.must_locate && self.holds_path()) {
            self.seen_at = Some(Instant::now());
            return Ok(());
        }
        let (live, siblings) = (self.live(), siblings(&self.path));
        // Check the open files after listing: a new sibling may be a copy of one of them.
        if !self.must_locate && self.read_any(batch)? {
            return Ok(());
        }
        let is_stale = self.is_stale(&siblings);
        if is_stale || self.live().ok().map(|it| it.stat.inode) != inode(live.as_ref().ok()) {
            return Err(ErrorKind::Interrupted.into());
        }
        batch.has_more = self.locate_all(live.as_ref().ok(), &siblings)?;
        batch.has_more |= take(&mut self.must_locate);
        if batch.has_more || self.holds_path() || self.open_missed(&siblings, batch)? {
            return Ok(());
        }
        if !live.as_ref().is_ok_and(|it| it.stat.length > 0) {
            // Removing a file and starting a new one amounts to truncation.
            self.state.files.iter_mut().for_each(|it| it.is_overwritten |= it.is_finished);
        }
        match (live, self.seen_at) {
            (Ok(live), _) => return self.open_live(&live, &siblings, batch),
            // A document may be removed after use, and a log is missing briefly during rotation.
            (Err(error), Some(at)) if error.kind() == ErrorKind::NotFound => {
                if self.mode == Mode::Follow && at.elapsed() > 2 * SETTLE_TIME {
                    batch.warn(&self.path, error);
                }
            }
            (Err(error), _) => return Err(error),
        }
        Ok(())
    }

    fn unread(&self) -> u64 {
        let open = self.state.files.iter().filter_map(|it| it.reader.as_ref()).map(Reader::unread);
        let successor = self.live().ok().filter(|live| !self.holds(live) && !self.must_locate);
        open.chain(successor.map(|it| it.stat.length)).sum()
    }
}

fn inode(file: Option<&Sibling>) -> Option<u64> {
    file.map(|it| it.stat.inode)
}

fn rotated(siblings: &[Sibling]) -> impl Iterator<Item = &Sibling> {
    siblings.iter().filter(|it| it.rotation.is_some())
}

/// Returns the latest modification time below `limit` among the rotated files, or 0.
fn newest_before(siblings: &[Sibling], limit: u64) -> u64 {
    rotated(siblings).map(|it| it.stat.modified).filter(|it| *it < limit).max().unwrap_or(0)
}

impl Tracked {
    fn new(reader: Reader, path: PathBuf, is_newest: bool, predecessor: u64) -> Self {
        let (cursor, reader) = (reader.cursor(), Some(reader));
        Self {
            cursor,
            predecessor,
            is_newest,
            reader,
            path,
            is_finished: false,
            is_overwritten: false,
        }
    }
}

impl Follower {
    pub(super) fn new(
        path: PathBuf,
        mode: Mode,
        bytes_max: usize,
        resume: &Resume,
    ) -> io::Result<Self> {
        let position = resume.position.as_deref().filter(|it| !it.is_empty());
        let offset = position.map_or(Ok(0), parse_offset)?;
        let mut state: State = decode_detail(&resume.detail).unwrap_or_default();
        if let Some(active) = state.files.first_mut() {
            active.cursor.offset = offset;
        }
        Ok(Self {
            path,
            mode,
            options: LineOptions { bytes_max, skips_hole: mode == Mode::Follow },
            must_locate: !state.files.is_empty(),
            state,
            unverified_offset: offset,
            must_restart: false,
            seen_at: None,
        })
    }

    /// Returns the file that the path currently names.
    fn live(&self) -> io::Result<Sibling> {
        let stat = Stat::at(&self.path)?;
        if !stat.is_file {
            return Err(io::Error::other("not a regular file"));
        }
        Ok(Sibling { path: self.path.clone(), stat, rotation: None })
    }

    fn holds(&self, file: &Sibling) -> bool {
        self.state.files.iter().any(|it| it.reader.is_some() && it.cursor.inode == file.stat.inode)
    }

    fn holds_path(&self) -> bool {
        self.live().is_ok_and(|live| self.holds(&live))
    }

    /// Whether a rotation happened during or after the listing, which may then lack a file.
    fn is_stale(&self, listed: &[Sibling]) -> bool {
        let key = |it: &Sibling| (it.path.clone(), it.stat.inode);
        rotated(listed).map(key).ne(rotated(&siblings(&self.path)).map(key))
    }

    /// A log with nothing but a header looks the same after `copytruncate`. So if a short log has
    /// changed and a rotated file has appeared, this closes the log to locate it again.
    fn recheck_header(&mut self) {
        let horizon = self.state.horizon;
        let Some(Tracked { cursor, reader: Some(reader), .. }) = self.state.files.first() else {
            return;
        };
        let is_new = |it: &Sibling| Some(it.stat.modified) > horizon && !self.holds(it);
        if self.mode == Mode::Follow
            && cursor.fingerprint.length < HEADER_BYTES_MAX
            && self.live().is_ok_and(|it| {
                it.stat.inode == cursor.inode
                    && it.stat.length >= cursor.fingerprint.length
                    && it.stat != reader.stat()
            })
            && rotated(&siblings(&self.path)).any(is_new)
        {
            (self.state.files[0].reader, self.must_locate) = (None, true);
        }
    }

    /// Marks all listed rotated files as read.
    fn advance_horizon(&mut self, siblings: &[Sibling]) {
        let newest = newest_before(siblings, u64::MAX);
        self.state.horizon = self.state.horizon.max(Some(newest));
    }

    /// Stores the identity of the first file before any of its lines is sent.
    fn start(&mut self, batch: &mut Batch) -> io::Result<()> {
        let (siblings, live, offset) = (siblings(&self.path), self.live()?, self.unverified_offset);
        let mut lines = Vec::new();
        match Reader::resume_unverified(&live.open()?, offset, self.options)? {
            Some(mut reader) => {
                reader.read(&mut lines)?;
                if reader.cursor().fingerprint.length > 0 {
                    self.state.files.push(Tracked::new(
                        reader,
                        live.path,
                        true,
                        newest_before(&siblings, u64::MAX),
                    ));
                }
            }
            None => batch.warn(&self.path, replaced(offset)),
        }
        self.advance_horizon(&siblings);
        let (position, detail) = (offset.to_string().into(), encode_detail(&self.state));
        batch.items.push(Item::Commit { position, detail });
        batch.has_more = true;
        self.emit(0, lines, batch);
        Ok(())
    }

    /// Reads from the first open file that has more data. Returns false if none has.
    fn read_any(&mut self, batch: &mut Batch) -> io::Result<bool> {
        for index in 0..self.state.files.len() {
            if self.read(index, batch)? {
                batch.has_more = true;
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn read(&mut self, index: usize, batch: &mut Batch) -> io::Result<bool> {
        let (file, mut lines) = (&mut self.state.files[index], Vec::new());
        let Some(mut reader) = file.reader.take() else { return Ok(false) };
        let inode = file.cursor.inode;
        let is_live = || Stat::at(&self.path).is_ok_and(|it| it.inode == inode);
        let progress = if self.mode == Mode::Follow && is_live() && !reader.is_compressed() {
            reader.read(&mut lines)
        } else {
            reader.read_settled(&mut lines)
        };
        let mut progress = progress.inspect_err(|_| self.must_locate = true)?;
        let is_deleted = progress != Progress::More && reader.stat().is_deleted && !is_live();
        if is_deleted && progress == Progress::Partial {
            // Only a longer version at the path, such as one from rsync, can complete the line.
            let next = Stat::at(&self.path).and_then(|it| it.open(&self.path));
            let continues = next.and_then(|it| reader.cursor().matches(&it)).unwrap_or(false);
            if !continues && reader.finish(&mut lines).is_ok() {
                progress = Progress::End;
            }
        }
        file.cursor = reader.cursor();
        if is_live() {
            self.state.horizon = self.state.horizon.max(Some(file.cursor.modified));
        }
        if let Progress::Blocked(why) = &progress {
            batch.warn(&file.path, why);
        }
        let ends_mid_line = !lines.is_empty() && reader.is_mid_line();
        file.is_finished = is_deleted && progress == Progress::End;
        file.is_overwritten = progress == Progress::Overwritten;
        if is_deleted || file.is_overwritten {
            self.must_locate = true;
        } else {
            file.reader = Some(reader);
        }
        let has_more = progress == Progress::More || !lines.is_empty();
        self.emit(index, lines, batch);
        // A replay would join an unterminated line with its remainder.
        self.must_restart |= ends_mid_line;
        Ok(has_more)
    }

    fn emit(&mut self, index: usize, lines: Vec<Line>, batch: &mut Batch) {
        let Some(first) = lines.first() else { return };
        let position = |offset: u64| Bytes::from(offset.to_string());
        self.state.files[..=index].rotate_right(1);
        let detail = encode_detail(&self.state);
        if take(&mut self.must_restart) || index > 0 {
            let (position, detail) = (position(first.start), detail.clone());
            batch.items.push(Item::Restart { position, detail });
        }
        for line in lines {
            let position = position(line.end);
            batch.push(&self.state.files[0].path, line, position, &detail);
        }
    }

    /// Reopens the tracked files that are closed. Returns whether any was found.
    fn locate_all(&mut self, live: Option<&Sibling>, siblings: &[Sibling]) -> io::Result<bool> {
        let mut is_any_found = false;
        for index in 0..self.state.files.len() {
            let file = &self.state.files[index];
            if file.reader.is_some() || file.cursor.fingerprint.length == 0 {
                continue;
            }
            let Some((reader, path)) = self.locate(file, live, siblings)? else { continue };
            let (is_live, predecessor) = (path == self.path, file.predecessor);
            if is_live {
                self.advance_horizon(siblings);
                self.state.files.iter_mut().for_each(|it| it.is_newest = false);
            }
            self.state.files[index] = Tracked::new(reader, path, is_live, predecessor);
            is_any_found = true;
        }
        Ok(is_any_found)
    }

    /// Looks for a file under a new name, then for a copy among the rotated files, then at the path.
    fn locate(
        &self,
        file: &Tracked,
        live: Option<&Sibling>,
        siblings: &[Sibling],
    ) -> io::Result<Option<(Reader, PathBuf)>> {
        let cursor = &file.cursor;
        let resume = |candidate: &Sibling| {
            let reader = Reader::resume(&candidate.open()?, cursor, self.options)?;
            io::Result::Ok(reader.map(|reader| (reader, candidate.path.clone())))
        };
        let is_free = |it: &&Sibling| !self.holds(it) && Some(it.stat.inode) != inode(live);
        let renamed = siblings.iter().filter(is_free).find(|it| it.stat.inode == cursor.inode);
        if let Some(found) = renamed.map(resume).transpose()?.flatten() {
            return Ok(Some(found));
        }
        // Anything written to a log after its truncation is new, even if it looks the same.
        let is_truncated_log = file.is_overwritten && self.mode == Mode::Follow;
        let live = live.filter(|it| !is_truncated_log && !self.holds(it));
        let live = live.filter(|it| file.is_newest || it.stat.inode == cursor.inode);
        // A compressed copy can carry a time from before the last write, so try older files too.
        let (newer, older): (Vec<_>, Vec<_>) =
            rotated(siblings).filter(is_free).partition(|it| it.stat.modified >= cursor.modified);
        let older = older.into_iter().rev().filter(|it| it.stat.modified > file.predecessor);
        for copy in newer.into_iter().chain(older) {
            let found = match resume(copy) {
                Err(error) if error.kind() == ErrorKind::PermissionDenied => None,
                found => found?,
            };
            let Some((mut reader, path)) = found else { continue };
            let live = live.filter(|it| it.stat.inode == cursor.inode || !reader.is_compressed());
            let live = live.map(Sibling::open).transpose()?;
            let Some(live) = live.filter(|it| cursor.matches(it).unwrap_or(false)) else {
                return Ok(Some((reader, path)));
            };
            // Both match. Either they only share a header, or the sibling is a backup.
            reader.read(&mut Vec::new())?;
            if !reader.cursor().matches(&live)? {
                return resume(copy);
            }
        }
        Ok(live.map(resume).transpose()?.flatten())
    }

    /// Opens the oldest file that was rotated away before it was seen. Returns false if there is
    /// none.
    fn open_missed(&mut self, siblings: &[Sibling], batch: &mut Batch) -> io::Result<bool> {
        let horizon = self.state.horizon;
        for missed in rotated(siblings).filter(|it| Some(it.stat.modified) > horizon) {
            if self.mode == Mode::File || self.holds(missed) {
                continue;
            }
            match missed.open().and_then(|file| Reader::new(&file, self.options)) {
                Ok(reader) => {
                    if self.awaits_truncation(missed).unwrap_or(false) {
                        return Err(ErrorKind::Interrupted.into());
                    }
                    let predecessor = newest_before(siblings, missed.stat.modified);
                    self.add(Tracked::new(reader, missed.path.clone(), false, predecessor), batch);
                    return Ok(true);
                }
                Err(error) if error.kind() == ErrorKind::PermissionDenied => {
                    batch.warn(&missed.path, format_args!("skipped: {error}"));
                }
                Err(error) => return Err(error),
            }
        }
        Ok(false)
    }

    /// Whether `copytruncate` has just made this copy, and the log still has the same lines.
    fn awaits_truncation(&self, copy: &Sibling) -> io::Result<bool> {
        let mut reader = Reader::new(&copy.open()?, self.options)?;
        reader.read(&mut Vec::new())?;
        Ok(copy.stat.age() < SETTLE_TIME && reader.cursor().matches(&self.live()?.open()?)?)
    }

    /// Starts on a new file at the path, once it has content to be identified by.
    fn open_live(
        &mut self,
        live: &Sibling,
        siblings: &[Sibling],
        batch: &mut Batch,
    ) -> io::Result<()> {
        self.seen_at = Some(Instant::now());
        let opened = live.open()?;
        let lost = self.state.files.iter().find(|it| it.is_newest && it.reader.is_none());
        if let Some(file) =
            lost.filter(|it| live.stat.length == 0 && !it.is_finished && !it.is_overwritten)
        {
            batch.warn(&self.path, replaced(file.cursor.offset));
        }
        if live.stat.length == 0 {
            return Ok(());
        } else if let Some(Tracked { cursor, is_overwritten, .. }) = lost
            && cursor.may_match_later(&opened)?
            && (self.mode == Mode::File
                || !is_overwritten && cursor.matches_head(&opened)?.is_some())
        {
            return Ok(());
        }
        let reader = Reader::new(&opened, self.options)?;
        if self.is_stale(siblings) {
            return Err(ErrorKind::Interrupted.into());
        }
        self.advance_horizon(siblings);
        self.add(
            Tracked::new(reader, live.path.clone(), true, newest_before(siblings, u64::MAX)),
            batch,
        );
        self.state.files.truncate(FILES_MAX);
        // Read now: truncation cannot be detected until something was read.
        self.read(0, batch).map(drop)
    }

    fn add(&mut self, new: Tracked, batch: &mut Batch) {
        for (index, file) in self.state.files.iter_mut().enumerate() {
            let was_in_use = take(&mut file.is_newest) || index == 0;
            if was_in_use && file.reader.is_none() && !file.is_finished {
                batch.warn(&self.path, replaced(file.cursor.offset));
            }
        }
        self.state.files.retain(|it| !it.is_finished && !it.is_overwritten);
        self.state.files.insert(0, new);
        (self.must_restart, batch.has_more) = (true, true);
    }
}

/// Returns the warning for a file whose content no longer matches the stored offset.
pub(super) fn replaced(offset: u64) -> String {
    format!(
        "truncated or replaced; reading the new content from the start. \
         Any lines after offset {offset} of the previous content were not read"
    )
}
