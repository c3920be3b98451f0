//! Finds the lines of a file in its encoding, and converts them to UTF-8. No IO.
//!
//! `encoding_rs` converts one line at a time, because a source stores the offset of each line in the file, and an invalid
//! line must fail alone. Files that are not UTF-16 are not decoded, because messages may hold any bytes. No parser would
//! therefore reject a compressed file, so [`Encoding::detect`] does.

use std::io::{self, BufRead as _};

use encoding_rs::{UTF_16BE, UTF_16LE};

/// How many bytes [`Encoding::detect`] inspects.
pub(super) const MAGIC_BYTES: usize = 10;

const BOM: &[u8] = "\u{feff}".as_bytes();

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Encoding {
    /// UTF-8, or any other bytes: passed through.
    Bytes,
    Utf16Le,
    Utf16Be,
}

impl Encoding {
    /// Detects the encoding from the first bytes. Fails with `InvalidData` for formats whose lines
    /// would be garbage.
    pub(super) fn detect(head: &[u8]) -> io::Result<Self> {
        let format = match head {
            [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => "UTF-32",
            [0xff, 0xfe, ..] => return Ok(Self::Utf16Le),
            [0xfe, 0xff, ..] => return Ok(Self::Utf16Be),
            [b'\t'..=b'~', 0, b'\t'..=b'~', 0, ..] | [0, b'\t'..=b'~', 0, b'\t'..=b'~', ..] => {
                "UTF-16 without a byte order mark"
            }
            [0x1f, 0x8b, ..] => "nested gzip",
            [0x28, 0xb5, 0x2f, 0xfd, ..] => "zstd",
            [0x04, 0x22, 0x4d, 0x18, ..] => "LZ4",
            [0xfd, b'7', b'z', b'X', b'Z', ..] => "xz",
            [b'P', b'K', 3, 4, ..] => "ZIP",
            [b'B', b'Z', b'h', _, rest @ ..] if rest.starts_with(b"1AY&SY") => "bzip2",
            _ => return Ok(Self::Bytes),
        };
        let why = format!("{format} is not supported; convert it to UTF-8 text, plain or gzipped");
        Err(io::Error::new(io::ErrorKind::InvalidData, why))
    }

    /// Returns the encoded line feed, which is one code unit.
    pub(super) fn newline(self) -> &'static [u8] {
        match self {
            Self::Bytes => b"\n",
            Self::Utf16Le => b"\n\0",
            Self::Utf16Be => b"\0\n",
        }
    }

    /// Returns the length up to and including the first line feed, or else that of all whole code
    /// units.
    pub(super) fn line_length(self, mut bytes: &[u8]) -> usize {
        if self == Self::Bytes {
            return bytes.skip_until(b'\n').expect("reading a slice cannot fail");
        }
        let newline = bytes.as_chunks::<2>().0.iter().position(|unit| unit == self.newline());
        newline.map_or(bytes.len() / 2, |index| index + 1) * 2
    }

    /// Converts a line to UTF-8 without its terminator, and returns whether it was valid. Invalid
    /// UTF-16 becomes U+FFFD.
    pub(super) fn decode(self, raw: Vec<u8>, is_first: bool) -> (Vec<u8>, bool) {
        let utf16 = |encoding: &'static encoding_rs::Encoding| {
            let (text, is_malformed) = encoding.decode_without_bom_handling(&raw);
            (text.into_owned().into_bytes(), !is_malformed)
        };
        let (mut line, is_valid) = match self {
            Self::Bytes => (raw, true),
            Self::Utf16Le => utf16(UTF_16LE),
            Self::Utf16Be => utf16(UTF_16BE),
        };
        line.pop_if(|last| *last == b'\n');
        line.pop_if(|last| *last == b'\r');
        if is_first && line.starts_with(BOM) {
            line.drain(..BOM.len());
        }
        (line, is_valid)
    }
}
