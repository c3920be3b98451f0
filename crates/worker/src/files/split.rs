//! Splits a byte stream into lines in bounded memory. No IO.
//!
//! Invariant: the lines do not depend on how the stream is cut into chunks.

use std::{io, mem::take, path::Path};

use bytes::Bytes;

use super::{
    encoding::{Encoding, MAGIC_BYTES},
    fingerprint::Sample,
};
use crate::failed::EXCERPT_BYTES;

/// Allowance for byte order marks and the terminator, which do not count towards the limit.
const FRAMING_BYTES: usize = 16;

#[derive(Debug, Clone, Copy)]
pub(super) struct LineOptions {
    /// Maximum length after conversion to UTF-8.
    pub(super) bytes_max: usize,
    /// Drop NUL bytes before the first line: truncation leaves them if the writer lacks `O_APPEND`.
    pub(super) skips_hole: bool,
}

/// A line. Offsets count bytes after decompression and before conversion to UTF-8.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Line {
    pub(super) data: Bytes,
    pub(super) start: u64,
    pub(super) end: u64,
    /// Whether the start of this line was already delivered as an unterminated last line.
    pub(super) is_remainder: bool,
    defect: Option<String>,
}

impl Line {
    /// Returns why the line cannot be a message, in which case `data` is only an excerpt.
    pub(super) fn rejection(&self, path: &Path) -> Option<String> {
        let defect = self.defect.as_ref()?;
        Some(format!("{}: the line at offset {} {defect}", path.display(), self.start))
    }
}

pub(super) struct Splitter {
    options: LineOptions,
    encoding: Option<Encoding>,
    /// A sample of all input so far.
    sample: Sample,
    /// Input that is too short to interpret: the first bytes, or half a code unit.
    carry: Vec<u8>,
    /// The offset of the current line, and its length so far.
    start: u64,
    length: u64,
    /// How many NUL bytes were dropped from the start of the current line.
    hole: u64,
    /// The bytes of the current line, up to the limit.
    raw: Vec<u8>,
    is_remainder: bool,
}

impl Splitter {
    /// Continues after the sampled bytes.
    pub(super) fn new(sample: Sample, options: LineOptions) -> Self {
        let start = sample.length;
        let encoding = Encoding::detect(&sample.head).ok().filter(|_| start > 0);
        let is_remainder = encoding.is_some_and(|it| !sample.tail.ends_with(it.newline()));
        let (carry, raw) = (Vec::new(), Vec::new());
        Self { options, encoding, sample, carry, start, length: 0, hole: 0, raw, is_remainder }
    }

    pub(super) fn sample(&self) -> &Sample {
        &self.sample
    }

    /// The offset after the last line.
    pub(super) fn offset(&self) -> u64 {
        self.start
    }

    /// Whether the last line had no terminator.
    pub(super) fn is_mid_line(&self) -> bool {
        self.is_remainder
    }

    pub(super) fn push(&mut self, chunk: &[u8], lines: &mut Vec<Line>) -> io::Result<()> {
        self.sample.extend(chunk);
        self.carry.extend_from_slice(chunk);
        if self.encoding.is_some() || self.carry.len() >= MAGIC_BYTES || chunk.contains(&b'\n') {
            self.split(lines)?;
        }
        Ok(())
    }

    /// Ends the current line although it has no terminator.
    pub(super) fn flush(&mut self, lines: &mut Vec<Line>) -> io::Result<()> {
        if self.start < self.sample.length {
            let encoding = self.split(lines)?;
            let rest = take(&mut self.carry);
            self.append(&rest, encoding);
            let line = self.end_line(encoding);
            lines.extend(line.filter(|it| !it.data.is_empty() || it.defect.is_some()));
            self.is_remainder = true;
        }
        Ok(())
    }

    fn split(&mut self, lines: &mut Vec<Line>) -> io::Result<Encoding> {
        let encoding = self.encoding.map_or_else(|| Encoding::detect(&self.sample.head), Ok)?;
        self.encoding = Some(encoding);
        let input = take(&mut self.carry);
        let mut rest = input.as_slice();
        while rest.len() >= encoding.newline().len() {
            let (piece, after) = rest.split_at(encoding.line_length(rest));
            self.append(piece, encoding);
            if piece.ends_with(encoding.newline()) {
                lines.extend(self.end_line(encoding));
            }
            rest = after;
        }
        self.carry = rest.to_vec();
        Ok(encoding)
    }

    fn append(&mut self, mut piece: &[u8], encoding: Encoding) {
        self.length += piece.len() as u64;
        if self.options.skips_hole && self.start == 0 && self.raw.is_empty() {
            // Holes can be gigabytes long, so compare whole blocks first.
            let blocks = piece.chunks(1024).take_while(|it| *it == [0; 1024]).count() * 1024;
            let zeros = blocks + piece[blocks..].iter().take_while(|it| **it == 0).count();
            self.hole += zeros as u64;
            piece = &piece[zeros..];
        }
        let raw_max = (self.options.bytes_max + FRAMING_BYTES) * encoding.newline().len();
        self.raw.extend_from_slice(&piece[..piece.len().min(raw_max - self.raw.len())]);
    }

    fn end_line(&mut self, encoding: Encoding) -> Option<Line> {
        let (start, length, hole) = (self.start, take(&mut self.length), take(&mut self.hole));
        self.start += length;
        let is_cut = hole + (self.raw.len() as u64) < length;
        let (mut data, is_valid) = encoding.decode(take(&mut self.raw), start == 0);
        let bytes_max = self.options.bytes_max;
        let defect = if is_cut || data.len() > bytes_max {
            Some(format!("has {length} bytes; the maximum is {bytes_max}"))
        } else if hole > 0 && data.is_empty() {
            Some(format!("consists of {hole} NUL bytes"))
        } else {
            (!is_valid).then(|| "is not valid UTF-16".to_owned())
        };
        if defect.is_some() {
            data.truncate(EXCERPT_BYTES);
        }
        data.shrink_to_fit();
        let is_remainder = take(&mut self.is_remainder);
        let is_late_terminator = is_remainder && data.is_empty();
        let line = Line { data: data.into(), start, end: self.start, is_remainder, defect };
        (!is_late_terminator).then_some(line)
    }
}
