//! The `directory` source: the lines of all files in name order, then whatever is added to them.
//!
//! A batch takes lines from many files. Which files, and up to where, is committed before its first
//! line is sent, so a replay has the same order whatever has arrived since. Only the last file of a
//! batch continues without another commit.
//!
//! A line's id depends on its number among all messages. So a replay skips the numbers of lines that are gone, and the lines of
//! later files keep their ids.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    ffi::{OsStr, OsString},
    fs::{self, File},
    io::{self, ErrorKind},
    mem::take,
    os::unix::ffi::OsStrExt as _,
    path::PathBuf,
    time::Instant,
};

use bytes::Bytes;

use super::{
    POLL_INTERVAL,
    archive::Archive,
    follow::replaced,
    ledger::{CURSORS_MAX, Ledger, Listing, Segment, Watermark, parse_position, position},
    reader::{Cursor, Progress, Reader},
    rotation::{rotation, uncompressed},
    source::{Batch, Poller},
    split::{Line, LineOptions},
    stat::{SETTLE_TIME, Stat},
};
use crate::source::{Item, Resume};

/// A batch ends when it has this many files, lines or bytes.
const BATCH_FILES: usize = 256;
const BATCH_LINES: usize = 16 << 10;
const BATCH_BYTES: u64 = 4 << 20;
/// How many files that are being written stay open while others are read.
const PARKED_MAX: usize = 32;
/// How many cursors of removed files outlast a scan, to recognize them if they reappear compressed.
const RETIRED_MAX: usize = 64;

pub(super) struct Directory {
    path: PathBuf,
    options: LineOptions,
    ledger: Ledger,
    archive: Archive,
    /// Whether this is the directory in which the stored cursors were made. If so, a missing file was removed.
    is_same_directory: bool,
    /// The stored offset, until reading has resumed from it.
    resume: Option<Segment>,
    /// The number of the last message that was yielded. See [`Resume::number`].
    number: u64,
    listing: Listing,

    /// Listed files that may have unread lines, in reading order.
    queue: VecDeque<OsString>,
    /// Files that were read to their end, with their metadata at that time.
    finished: Listing,
    /// Corrupt or unsupported files, which are reported until they change.
    blocked: BTreeMap<OsString, (Stat, String)>,
    /// When each file was first seen to end in the middle of a line.
    partial: BTreeMap<OsString, Instant>,
    /// The open readers of such files, kept because reopening gzip means decompressing it again.
    parked: BTreeMap<OsString, Reader>,
    retired: VecDeque<(OsString, Cursor)>,
    current: Option<(OsString, Reader)>,
    /// The file whose lines can be sent without another commit.
    committed: Option<OsString>,
    /// Lines that an earlier run may have sent are gone, so their ids must not be reused.
    must_restart: bool,
}

impl Poller for Directory {
    fn poll(&mut self, batch: &mut Batch) -> io::Result<()> {
        let is_idle = self.current.is_none() && self.queue.is_empty();
        if is_idle && self.archive.has_obsolete() {
            // By now, a file that was renamed or compressed has a cursor under its new name.
            self.archive_cursors(batch);
            batch.items.push(Item::Cursors(self.archive.delete_obsolete()));
        }
        if let Some(stored) = self.resume.clone() {
            self.resume_from(&stored, batch)?;
            (self.resume, batch.has_more) = (None, true);
            return Ok(());
        }
        if is_idle {
            self.scan(batch)?;
        }
        if self.ledger.cursors.len() > CURSORS_MAX {
            self.archive_cursors(batch);
        }

        let (mut parts, mut count, mut bytes) = (Vec::new(), 0, 0);
        let mut opened = 0;
        while opened < BATCH_FILES && count < BATCH_LINES && bytes < BATCH_BYTES {
            opened += usize::from(self.current.is_none());
            let Some((name, reader)) = self.current.take().or_else(|| self.open_next(batch)) else {
                break;
            };
            let mut lines = Vec::new();
            if reader.is_mid_line() {
                // A replay would join an unterminated line with its remainder.
                self.committed.take_if(|it| *it == name);
            }
            let continues = self.committed.as_ref() == Some(&name) && parts.is_empty();
            let (read, must_wait) = self.read(&name, reader, &mut lines, batch);
            (count, bytes) = (count + lines.len(), bytes + read);
            batch.has_more = !must_wait && (self.current.is_some() || !self.queue.is_empty());
            match parts.last_mut() {
                _ if lines.is_empty() => {}
                // These may be redelivered lines, which must precede any `Restart`.
                _ if continues => {
                    self.emit(vec![(name, lines)], true, batch);
                    return Ok(());
                }
                Some((last, earlier)) if *last == name => Vec::append(earlier, &mut lines),
                _ => parts.push((name, lines)),
            }
            if must_wait {
                break;
            }
        }
        self.emit(parts, false, batch);
        Ok(())
    }

    fn unread(&self) -> u64 {
        let listing = self.list(&mut Batch::default()).unwrap_or_default();
        let unread = listing.iter().map(|(name, stat)| match &self.current {
            Some((current, reader)) if current == name => reader.unread(),
            _ if self.is_finished(name, stat) || self.blocked.contains_key(name) => 0,
            _ => stat.length.saturating_sub(self.cursor(name).map_or(0, |it| it.offset)),
        });
        unread.sum()
    }
}

/// Whether a new file may be a renamed, rotated or compressed version of a known one.
fn may_derive_from(
    (name, stat): (&OsStr, &Stat),
    (original, cursor): (&OsString, &Cursor),
) -> bool {
    let has_suffix = name.as_bytes().starts_with(original.as_bytes());
    if name == original || !(has_suffix || stat.modified == cursor.modified) {
        return false;
    }
    let (name, original) = (name.to_string_lossy(), original.to_string_lossy());
    let plain = uncompressed(&name);
    // With logrotate's `delaycompress`, `log.1` becomes `log.2.gz`.
    let is_renumbered = plain != name
        && plain.trim_end_matches(char::is_numeric) == original.trim_end_matches(char::is_numeric);
    stat.inode == cursor.inode || is_renumbered || rotation(&original, plain).is_some()
}

impl Directory {
    pub(super) fn new(path: PathBuf, bytes_max: usize, resume: &Resume) -> io::Result<Self> {
        let stored = resume.position.as_deref().filter(|it| !it.is_empty());
        let ledger = Ledger::decode(&resume.detail);
        let archive = match ledger {
            Some(_) => Archive::load(&resume.cursors)?,
            None => Archive::replacing(&resume.cursors),
        };
        Ok(Self {
            path,
            options: LineOptions { bytes_max, skips_hole: false },
            ledger: ledger.unwrap_or_default(),
            archive,
            is_same_directory: true,
            resume: stored.map(parse_position).transpose()?,
            number: resume.number,
            listing: Listing::new(),
            parked: BTreeMap::new(),
            queue: VecDeque::new(),
            finished: Listing::new(),
            blocked: BTreeMap::new(),
            partial: BTreeMap::new(),
            retired: VecDeque::new(),
            current: None,
            committed: None,
            must_restart: false,
        })
    }

    fn cursor(&self, name: &OsStr) -> Option<Cursor> {
        self.ledger.cursors.get(name).or_else(|| self.archive.cursor(name)).copied()
    }

    fn is_finished(&self, name: &OsStr, stat: &Stat) -> bool {
        self.finished.get(name) == Some(stat) || self.archive.is_finished(name, stat)
    }

    /// Moves the ledger's cursors to the archive. All lines before them must be in earlier batches.
    fn archive_cursors(&mut self, batch: &mut Batch) {
        let changes = self.archive.add(take(&mut self.ledger.cursors), &self.finished);
        batch.items.push(Item::Cursors(changes));
    }

    /// Replays the rest of the stored batch.
    fn resume_from(&mut self, stored: &Segment, batch: &mut Batch) -> io::Result<()> {
        let (listing, segments) = (self.list(batch)?, self.ledger.segments.clone());
        let first = (0..segments.len()).find(|it| self.ledger.position_name(*it) == stored.name);
        let Some(first) = first else { return self.resume_unverified(stored, &listing, batch) };
        let mut detail = self.ledger.encode();
        for (index, Segment { name, start }) in segments.into_iter().enumerate().skip(first) {
            let Some(end) = self.ledger.cursors.get(&name).copied() else { continue };
            let cursor =
                Cursor { offset: if index == first { stored.start } else { start }, ..end };
            let (path, mut lines) = (self.path.join(&name), Vec::new());
            let renamed = listing.iter().find(|it| it.1.inode == cursor.inode);
            let copies = listing.iter().filter(|it| may_derive_from((it.0, it.1), (&name, &end)));
            let candidates = renamed.into_iter().chain(listing.get_key_value(&name)).chain(copies);
            // An error is reported when the file is opened again after the next scan.
            let reader = candidates.filter(|_| !self.must_restart).find_map(|(name, stat)| {
                lines.clear();
                let file = stat.open(&self.path.join(name)).ok()?;
                let mut reader = Reader::resume(&file, &cursor, self.options).ok()??;
                reader.replay(end.offset, &mut lines).ok()?.then_some(reader)
            });
            let is_last = index + 1 == self.ledger.segments.len();
            if reader.is_some() {
                self.skip_lost_lines(index, &detail, batch);
                self.push_lines(index, lines, &detail, batch);
            } else if cursor.offset < end.offset || is_last {
                if cursor.offset < end.fingerprint.length && !listing.contains_key(&name) {
                    batch.warn(&path, format_args!("missing; read up to offset {}", cursor.offset));
                }
                // If the file returns, it is read from here, even after another crash.
                self.ledger.cursors.insert(name.clone(), cursor);
                detail = self.ledger.encode();
                // The ledger does not say how many lines the last file had.
                self.must_restart |= is_last || self.ledger.numbers.is_empty();
            }
            self.current = reader.map(|reader| (name, reader));
        }
        self.committed = self.current.as_ref().map(|(name, _)| name.clone());
        Ok(())
    }

    /// Uses up the numbers of the lines before a segment that could not be replayed.
    fn skip_lost_lines(&mut self, segment: usize, detail: &Bytes, batch: &mut Batch) {
        let Some(&number) = self.ledger.numbers.get(segment) else { return };
        let name = self.ledger.position_name(segment);
        let start = position(self.ledger.segments[segment].start, &name);
        while self.number < number {
            batch.items.push(Item::Progress { position: start.clone(), detail: detail.clone() });
            self.number += 1;
        }
    }

    /// Resumes from an offset without a ledger: all earlier names count as read.
    fn resume_unverified(
        &mut self,
        stored: &Segment,
        listing: &Listing,
        batch: &mut Batch,
    ) -> io::Result<()> {
        let (name, path) = (&stored.name, self.path.join(&stored.name));
        self.ledger = Ledger { segments: vec![stored.clone()], ..Ledger::default() };
        self.ledger.watermark.directory = Stat::at(&self.path)?.inode;
        for (name, stat) in listing.iter().take_while(|it| it.0 < name) {
            self.ledger.watermark.include(name, stat);
        }
        if let Some(stat) = listing.get(name) {
            match Reader::resume_unverified(&stat.open(&path)?, stored.start, self.options)? {
                Some(reader) => {
                    self.ledger.cursors.insert(name.clone(), reader.cursor());
                    self.current = Some((name.clone(), reader));
                    self.committed = Some(name.clone());
                }
                None => batch.warn(&path, replaced(stored.start)),
            }
        }
        let (position, detail) = (position(stored.start, name), self.ledger.encode());
        batch.items.push(match self.current {
            Some(_) => Item::Commit { position, detail },
            None => Item::Restart { position, detail },
        });
        Ok(())
    }

    /// Lists the non-empty, non-hidden regular files. A symbolic link to a listed file is omitted.
    fn list(&self, batch: &mut Batch) -> io::Result<Listing> {
        let (mut files, mut links) = (Listing::new(), Listing::new());
        for entry in fs::read_dir(&self.path)? {
            let entry = entry?;
            let (name, path) = (entry.file_name(), entry.path());
            if name.as_bytes().starts_with(b".") {
                continue;
            }
            let is_link = entry.file_type().is_ok_and(|it| it.is_symlink());
            match Stat::at(&path) {
                Ok(stat) if !stat.is_file || stat.length == 0 => {}
                Ok(stat) => drop(if is_link { &mut links } else { &mut files }.insert(name, stat)),
                Err(error) if error.kind() == ErrorKind::NotFound && !is_link => {}
                Err(error) => batch.warn(&path, error),
            }
        }
        let mut inodes: BTreeSet<u64> = files.values().map(|it| it.inode).collect();
        files.extend(links.into_iter().filter(|(_, stat)| inodes.insert(stat.inode)));
        Ok(files)
    }

    /// Queues the files that are new or have changed.
    fn scan(&mut self, batch: &mut Batch) -> io::Result<()> {
        let (directory, listing) = (Stat::at(&self.path)?.inode, self.list(batch)?);
        let has_watermark = !self.ledger.watermark.name.is_empty();
        if self.ledger.watermark.directory != directory {
            if has_watermark && listing.is_empty() {
                // The files that the watermark stands for may not be mounted yet.
                return Ok(());
            }
            self.listing.clear();
            self.is_same_directory = false;
        }
        self.retired.truncate(RETIRED_MAX);
        self.track_archived_names(&listing);
        self.track_names(&listing);
        if has_watermark {
            self.replace_watermark(directory, &listing, batch);
        }
        self.ledger.watermark = Watermark { directory, ..Watermark::default() };

        self.parked.retain(|name, reader| {
            listing.get(name).is_some_and(|it| it.inode == reader.stat().inode)
        });
        self.finished.retain(|name, stat| listing.get(name) == Some(stat));
        self.blocked.retain(|name, (stat, _)| listing.get(name) == Some(stat));
        self.partial.retain(|name, _| listing.contains_key(name));
        for (name, stat) in &listing {
            if let Some((_, why)) = self.blocked.get(name) {
                batch.warn(&self.path.join(name), why);
            } else if !self.is_finished(name, stat) {
                self.queue.push_back(name.clone());
            }
        }

        self.listing = listing;
        Ok(())
    }

    /// Gives each file that the watermark covers a cursor at its end.
    fn replace_watermark(&mut self, directory: u64, listing: &Listing, batch: &mut Batch) {
        let mut covered = self.ledger.watermark.covered(directory, listing);
        covered.retain(|name, _| self.cursor(name).is_none());
        if covered.values().any(|stat| stat.changed > self.ledger.watermark.changed) {
            let name = self.ledger.watermark.name.display();
            batch.warn(
                &self.path,
                format_args!("changed; assuming that files up to {name} were read"),
            );
        }

        for (name, stat) in covered {
            let path = self.path.join(&name);
            match stat.open(&path).and_then(|file| Cursor::at_end(&file, &stat)) {
                Ok(cursor) => {
                    self.ledger.cursors.insert(name.clone(), cursor);
                    self.finished.insert(name, stat);
                }
                Err(error) => batch.warn(&path, error),
            }
        }
        self.archive_cursors(batch);
    }

    /// Retires the archived cursors of removed files, and returns those of renamed files to the ledger.
    fn track_archived_names(&mut self, listing: &Listing) {
        let mut displaced = Vec::new();
        for (name, cursor) in self.archive.cursors() {
            if listing.get(name).is_none_or(|stat| stat.inode != cursor.inode) {
                displaced.push((name.clone(), *cursor));
            }
        }
        if displaced.is_empty() {
            return;
        }

        let names: BTreeMap<u64, &OsString> = listing.iter().map(|it| (it.1.inode, it.0)).collect();
        for (name, cursor) in displaced {
            if let Some(new) = names.get(&cursor.inode) {
                // After a crash, the new name can have a later cursor already.
                if self.cursor(new).is_none_or(|later| later.inode != cursor.inode) {
                    self.ledger.cursors.entry(name.clone()).or_insert(cursor);
                }
                self.archive.remove(&name);
            } else if (self.is_same_directory || self.listing.contains_key(&name))
                && matches!(self.path.join(&name).try_exists(), Ok(false))
            {
                self.archive.remove(&name);
                self.retire(name, cursor);
            }
        }
    }

    /// Moves the cursors of renamed files, and retires those of removed files. A file that this run
    /// has never seen keeps its cursor, because it may exist on another worker.
    fn track_names(&mut self, listing: &Listing) {
        let names: BTreeMap<u64, &OsString> = listing.iter().map(|it| (it.1.inode, it.0)).collect();
        let mut renamed = Vec::new();
        for (name, cursor) in take(&mut self.ledger.cursors) {
            let inode = listing.get(&name).map(|it| it.inode);
            if let Some(new) = names.get(&cursor.inode).filter(|_| inode != Some(cursor.inode)) {
                renamed.push(((*new).clone(), cursor));
            } else if inode.is_none()
                && self.listing.contains_key(&name)
                && !self.path.join(&name).exists()
            {
                self.retire(name, cursor);
            } else {
                self.ledger.cursors.insert(name, cursor);
            }
        }
        for (name, cursor) in renamed {
            if let Some(displaced) = self.ledger.cursors.insert(name.clone(), cursor) {
                self.retire(name, displaced);
            }
        }
    }

    fn retire(&mut self, name: OsString, cursor: Cursor) {
        self.retired.push_front((name, cursor));
    }

    fn open_next(&mut self, batch: &mut Batch) -> Option<(OsString, Reader)> {
        loop {
            let name = self.queue.pop_front()?;
            if let Some(parked) = self.parked.remove_entry(&name) {
                return Some(parked);
            }
            let path = self.path.join(&name);
            let file = self.listing.get(&name)?.open(&path);
            match file.and_then(|file| self.open(&name, &file, batch)) {
                Ok(Some(reader)) => return Some((name, reader)),
                Err(error) if error.kind() != ErrorKind::Interrupted => batch.warn(&path, error),
                _ => {}
            }
        }
    }

    /// Opens a reader at the file's resume point. Returns `None` if it is too early to identify the
    /// file.
    fn open(&mut self, name: &OsStr, file: &File, batch: &mut Batch) -> io::Result<Option<Reader>> {
        let own = self.cursor(name);
        if let Some(cursor) = &own {
            let reader = Reader::resume(file, cursor, self.options)?;
            if reader.is_some() || cursor.may_match_later(file)? {
                return Ok(reader);
            }
        }
        self.committed.take_if(|it| it == name);
        let stat = Stat::of(file)?;
        let retired = self.retired.iter().map(|(name, cursor)| (name, cursor));
        let known = self.ledger.cursors.iter().chain(retired).chain(self.archive.prefixes_of(name));
        for (original, cursor) in known.filter(|it| may_derive_from((name, &stat), *it)) {
            let path = self.path.join(original);
            let remains =
                Stat::at(&path).and_then(|it| cursor.matches(&it.open(&path)?)).unwrap_or(false);
            // A copy counts as a new file, unless the original is removed or truncated right away.
            match Reader::resume(file, cursor, self.options)? {
                Some(reader) if !remains => return Ok(Some(reader)),
                Some(_) if stat.change_age() < SETTLE_TIME => return Ok(None),
                None if cursor.may_match_later(file)? => return Ok(None),
                _ => {}
            }
        }
        let reader = Reader::new(file, self.options)?;
        if let Some(cursor) = own {
            batch.warn(&self.path.join(name), replaced(cursor.offset));
            self.retire(name.to_owned(), cursor);
        }
        Ok(Some(reader))
    }

    /// Reads one chunk. Returns its size, and whether later files must wait for this one.
    fn read(
        &mut self,
        name: &OsString,
        mut reader: Reader,
        lines: &mut Vec<Line>,
        batch: &mut Batch,
    ) -> (u64, bool) {
        let before = reader.bytes_read();
        let progress = reader.read_settled(lines);
        let (read, mut must_wait) = (reader.bytes_read() - before, false);
        self.ledger.cursors.insert(name.clone(), reader.cursor());
        match progress {
            Ok(Progress::More) => self.current = Some((name.clone(), reader)),
            Ok(Progress::End) => {
                self.finished.insert(name.clone(), reader.stat());
                self.partial.remove(name);
            }
            Ok(Progress::Partial) => {
                // Keep the order of names, but do not let one slow writer hold up all other files.
                let since = self.partial.entry(name.clone()).or_insert_with(Instant::now);
                must_wait = since.elapsed() < SETTLE_TIME + 5 * POLL_INTERVAL;
                if must_wait {
                    self.current = Some((name.clone(), reader));
                } else {
                    self.park(name, reader);
                }
            }
            Ok(Progress::Overwritten) => self.must_restart = true,
            Ok(Progress::Blocked(why)) => {
                batch.warn(&self.path.join(name), &why);
                if reader.awaits_writer() {
                    self.park(name, reader);
                } else {
                    self.blocked.insert(name.clone(), (reader.stat(), why));
                }
            }
            Err(error) => {
                batch.warn(&self.path.join(name), error);
                self.must_restart = true;
            }
        }
        (read, must_wait)
    }

    fn park(&mut self, name: &OsStr, reader: Reader) {
        if self.parked.len() < PARKED_MAX {
            self.parked.insert(name.to_owned(), reader);
        }
    }

    fn emit(&mut self, parts: Vec<(OsString, Vec<Line>)>, is_committed: bool, batch: &mut Batch) {
        let Some((last, _)) = parts.last() else { return };
        self.committed = Some(last.clone());
        let segments = parts.iter().map(|it| Segment { name: it.0.clone(), start: it.1[0].start });
        let mut numbers = Vec::new();
        let mut number = self.number;
        for (_, lines) in &parts {
            numbers.push(number);
            number += lines.len() as u64;
        }
        self.ledger.begin_batch(segments.collect(), numbers);

        let detail = self.ledger.encode();
        if !is_committed {
            let (first, detail) = (&self.ledger.segments[0], detail.clone());
            let position = position(first.start, &self.ledger.position_name(0));
            let is_late = first.name <= self.ledger.greatest;
            batch.items.push(if take(&mut self.must_restart) || is_late {
                Item::Restart { position, detail }
            } else {
                Item::Commit { position, detail }
            });
        }
        for (index, (_, lines)) in parts.into_iter().enumerate() {
            self.push_lines(index, lines, &detail, batch);
        }
    }

    fn push_lines(&mut self, segment: usize, lines: Vec<Line>, detail: &Bytes, batch: &mut Batch) {
        let path = self.path.join(&self.ledger.segments[segment].name);
        let name = self.ledger.position_name(segment);
        for line in lines {
            let position = position(line.end, &name);
            batch.push(&path, line, position, detail);
            self.number += 1;
        }
    }
}
