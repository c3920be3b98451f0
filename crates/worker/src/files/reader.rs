//! Reads the lines of one regular file that others may append to, truncate or overwrite.
//!
//! Invariant: a chunk is used only if the bytes before it were still in place after it was read, so
//! no line mixes two versions of a file.

use std::{
    fs::File,
    io::{self, ErrorKind, Seek as _, SeekFrom},
    os::unix::fs::FileExt as _,
    time::{Duration, Instant},
};

use quorate_platform::other_processes::has_writer;
use serde::{Deserialize, Serialize};

use super::{
    content::{CHUNK_BYTES, Content, is_gzip},
    fingerprint::{Fingerprint, SAMPLE_BYTES, Sample},
    split::{Line, LineOptions, Splitter},
    stat::{SETTLE_TIME, Stat},
};

/// After a file has been unchanged for this long, the expensive search for its writer is skipped.
const WRITER_IDLE_MAX: Duration = Duration::from_secs(600);

/// An offset, with the identity of the file that it belongs to.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Cursor {
    pub(super) offset: u64,
    /// The fingerprint of everything read, which may extend past the offset.
    pub(super) fingerprint: Fingerprint,
    pub(super) inode: u64,
    pub(super) modified: u64,
}

/// The result of one read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Progress {
    /// More data may be available.
    More,
    /// The end of the file, for now.
    End,
    /// The end of the file for now, in the middle of a line or of a gzip member.
    Partial,
    /// The file was truncated or overwritten.
    Overwritten,
    /// Reading cannot continue until the file changes.
    Blocked(String),
}

pub(super) struct Reader {
    file: File,
    content: Content,
    splitter: Splitter,
    /// For gzip, a sample of the compressed bytes.
    compressed: Option<Sample>,
    /// The fingerprint from the cursor that this reader resumed from.
    inherited: Fingerprint,
    stat: Stat,
    unchanged_since: Instant,
    writer_seen_at: Option<Instant>,
    defect: Option<String>,
}

impl Cursor {
    /// Returns the cursor of a file that was read to the end that it had at `stat`.
    pub(super) fn at_end(file: &File, stat: &Stat) -> io::Result<Self> {
        let mut all = sample(file, stat.length)?.ok_or(ErrorKind::Interrupted)?;
        if is_gzip(&all.head) {
            let mut content = Content::new(file.try_clone()?, true);
            all = Sample::default();
            while let chunk @ [_, ..] = content.chunk(CHUNK_BYTES)?.as_slice() {
                all.extend(chunk);
            }
        }
        let Stat { inode, modified, .. } = *stat;
        Ok(Self { offset: all.length, fingerprint: all.fingerprint(), inode, modified })
    }

    /// Whether the file begins with the content that this cursor has seen.
    pub(super) fn matches(&self, file: &File) -> io::Result<bool> {
        let Fingerprint { length, .. } = self.fingerprint;
        Ok(self.matches_head(file)? == Some(true)
            && seek(file, length)?.is_some_and(|(_, it)| it.fingerprint() == self.fingerprint))
    }

    /// Like `matches`, for the first bytes only. Returns `None` if the file is too short to decide.
    pub(super) fn matches_head(&self, file: &File) -> io::Result<Option<bool>> {
        let head = seek(file, self.fingerprint.length.min(SAMPLE_BYTES as u64))?;
        Ok(head.map(|(_, it)| it.fingerprint().head == self.fingerprint.head))
    }

    /// Whether the file may be an unfinished copy of this cursor's file.
    pub(super) fn may_match_later(&self, file: &File) -> io::Result<bool> {
        Ok(Stat::of(file)?.age() < SETTLE_TIME
            && self.matches_head(file)? != Some(false)
            && seek(file, self.fingerprint.length)?
                .is_none_or(|it| it.1.fingerprint() == self.fingerprint))
    }
}

impl Reader {
    /// Starts at the beginning.
    pub(super) fn new(file: &File, options: LineOptions) -> io::Result<Self> {
        Self::at(file, 0, options)?.ok_or_else(|| ErrorKind::Interrupted.into())
    }

    /// Starts at a cursor. Returns `None` if the cursor belongs to other content.
    pub(super) fn resume(
        file: &File,
        cursor: &Cursor,
        options: LineOptions,
    ) -> io::Result<Option<Self>> {
        if !cursor.matches(file)? {
            return Ok(None);
        }
        let reader = Self::at(file, cursor.offset, options)?;
        Ok(reader.map(|reader| Self { inherited: cursor.fingerprint, ..reader }))
    }

    /// Starts at an offset that was stored without a fingerprint. Returns `None` if no line ends
    /// there.
    pub(super) fn resume_unverified(
        file: &File,
        offset: u64,
        options: LineOptions,
    ) -> io::Result<Option<Self>> {
        // Such offsets count compressed bytes.
        let reader = Self::at(file, offset, options)?;
        let reader = reader.filter(|it| it.compressed.is_none() || offset == 0);
        Ok(reader.filter(|it| !it.is_mid_line() || it.stat.length == offset))
    }

    fn at(file: &File, offset: u64, options: LineOptions) -> io::Result<Option<Self>> {
        let stat = Stat::of(file)?;
        let compressed = sample(file, stat.length)?.filter(|it| is_gzip(&it.head));
        let Some((content, before)) = seek(file, offset)? else { return Ok(None) };
        Ok(Some(Self {
            file: file.try_clone()?,
            content,
            splitter: Splitter::new(before, options),
            compressed,
            inherited: Fingerprint::default(),
            stat,
            unchanged_since: Instant::now(),
            writer_seen_at: None,
            defect: None,
        }))
    }

    /// Returns the number of unread bytes; for gzip, compressed bytes.
    pub(super) fn unread(&self) -> u64 {
        let read = if self.is_compressed() {
            (&self.file).stream_position().unwrap_or(0)
        } else {
            self.splitter.offset()
        };
        Stat::of(&self.file).map_or(0, |stat| stat.length.saturating_sub(read))
    }

    pub(super) fn cursor(&self) -> Cursor {
        let own = self.splitter.sample().fingerprint();
        let fingerprint = if own.length < self.inherited.length { self.inherited } else { own };
        let Stat { inode, modified, .. } = self.stat;
        Cursor { offset: self.splitter.offset(), fingerprint, inode, modified }
    }

    /// The offset of the next chunk.
    pub(super) fn bytes_read(&self) -> u64 {
        self.splitter.sample().length
    }

    /// Whether the last line is held back because the file is open for writing.
    pub(super) fn awaits_writer(&self) -> bool {
        self.writer_seen_at.is_some()
    }

    /// Returns the file's metadata as of the last read.
    pub(super) fn stat(&self) -> Stat {
        self.stat
    }

    /// Whether the last line had no terminator.
    pub(super) fn is_mid_line(&self) -> bool {
        self.splitter.is_mid_line()
    }

    pub(super) fn is_compressed(&self) -> bool {
        self.compressed.is_some()
    }

    /// Whether the file changed recently and is still open for writing.
    pub(super) fn is_being_written(&self) -> bool {
        self.idle_time() < SETTLE_TIME && has_writer(&self.file)
    }

    /// Reads one chunk, and adds the lines that end in it.
    pub(super) fn read(&mut self, lines: &mut Vec<Line>) -> io::Result<Progress> {
        self.read_at_most(CHUNK_BYTES, lines)
    }

    /// Like `read`, but also adds an unterminated last line once the file has settled.
    pub(super) fn read_settled(&mut self, lines: &mut Vec<Line>) -> io::Result<Progress> {
        let progress = self.read(lines)?;
        let is_whole_gzip = self.compressed.is_some() && self.content.check_complete().is_ok();
        if progress != Progress::Partial || (self.idle_time() < SETTLE_TIME && !is_whole_gzip) {
            return Ok(progress);
        }
        if self.writer_seen_at.is_none_or(|at| at.elapsed() > Duration::from_secs(1)) {
            let is_open = self.idle_time() < WRITER_IDLE_MAX && has_writer(&self.file);
            self.writer_seen_at = is_open.then(Instant::now);
        }
        Ok(if self.writer_seen_at.is_some() && self.idle_time() > 3 * SETTLE_TIME {
            Progress::Blocked("its writer has stalled in the middle of a line".to_owned())
        } else if self.writer_seen_at.is_some() || Stat::of(&self.file)? != self.stat {
            Progress::Partial
        } else {
            self.finish(lines)
                .map_or_else(|it| Progress::Blocked(it.to_string()), |()| Progress::End)
        })
    }

    /// Adds the lines up to `end`, where an earlier reader stopped. Returns false if they are gone.
    pub(super) fn replay(&mut self, end: u64, lines: &mut Vec<Line>) -> io::Result<bool> {
        while let rest @ 1.. = end.saturating_sub(self.splitter.sample().length) {
            if self.read_at_most(rest, lines)? != Progress::More {
                return Ok(false);
            }
        }
        Ok(self.splitter.flush(lines).is_ok())
    }

    /// Treats the end of the file as final, and adds an unterminated last line.
    pub(super) fn finish(&mut self, lines: &mut Vec<Line>) -> io::Result<()> {
        self.content.check_complete()?;
        self.splitter.flush(lines)
    }

    fn idle_time(&self) -> Duration {
        self.stat.age().max(self.unchanged_since.elapsed())
    }

    fn read_at_most(&mut self, bytes_max: u64, lines: &mut Vec<Line>) -> io::Result<Progress> {
        let before = Stat::of(&self.file)?;
        let chunk = if self.defect.is_none() { self.content.chunk(bytes_max) } else { Ok(vec![]) };
        let stat = Stat::of(&self.file)?;
        let expected = self.compressed.as_ref().unwrap_or(self.splitter.sample());
        if sample(&self.file, expected.length)?.as_ref() != Some(expected) {
            return Ok(Progress::Overwritten);
        }
        if stat != self.stat {
            (self.stat, self.unchanged_since) = (stat, Instant::now());
        }
        let has_more = chunk.and_then(|chunk| match chunk.as_slice() {
            [] => Ok(stat != before),
            chunk => self.splitter.push(chunk, lines).map(|()| true),
        });
        match has_more {
            Ok(true) => return Ok(Progress::More),
            Ok(false) => {}
            Err(error) if error.kind() == ErrorKind::InvalidData => {
                self.defect = Some(format!("at offset {}: {error}", self.splitter.offset()));
            }
            Err(error) => return Err(error),
        }
        let is_at_line_end = self.splitter.offset() == self.splitter.sample().length;
        Ok(match &self.defect {
            Some(defect) => Progress::Blocked(defect.clone()),
            None if is_at_line_end && self.content.check_complete().is_ok() => Progress::End,
            None => Progress::Partial,
        })
    }
}

/// Samples the first `length` bytes on disk. Returns `None` if the file is shorter.
fn sample(file: &File, length: u64) -> io::Result<Option<Sample>> {
    let size = usize::try_from(length).unwrap_or(usize::MAX).min(SAMPLE_BYTES);
    let (mut head, mut tail) = (vec![0; size], vec![0; size]);
    let read = file.read_exact_at(&mut head, 0);
    match read.and_then(|()| file.read_exact_at(&mut tail, length - size as u64)) {
        Ok(()) => Ok(Some(Sample { length, head, tail })),
        Err(error) if error.kind() == ErrorKind::UnexpectedEof => Ok(None),
        Err(error) => Err(error),
    }
}

/// Returns the content after `offset` and a sample of what precedes it, or `None` if the content is
/// shorter. Moves the file position, so `file` must not be in use by a reader.
fn seek(file: &File, offset: u64) -> io::Result<Option<(Content, Sample)>> {
    let (mut input, mut head) = (file.try_clone()?, [0; 2]);
    let read = file.read_at(&mut head, 0)?;
    if !is_gzip(&head[..read]) {
        input.seek(SeekFrom::Start(offset))?;
        return Ok(sample(file, offset)?.map(|before| (Content::new(input, false), before)));
    }
    input.rewind()?;
    let (mut content, mut before) = (Content::new(input, true), Sample::default());
    while before.length < offset {
        match content.chunk(offset - before.length) {
            Ok(chunk) if !chunk.is_empty() => before.extend(&chunk),
            Err(error) if error.kind() != ErrorKind::InvalidData => return Err(error),
            _ => return Ok(None),
        }
    }
    Ok(Some((content, before)))
}
