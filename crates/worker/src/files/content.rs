//! The bytes of a file or pipe, decompressed if it is gzip. Reading can continue after the input grows.

use std::io::{self, BufRead as _, BufReader, ErrorKind, Read};

use flate2::bufread::GzDecoder;

/// The size of one read.
pub(super) const CHUNK_BYTES: u64 = 64 << 10;

const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];

/// Reports the end of input as `WouldBlock`, the one error after which the decoder can continue.
struct Growing(Box<dyn Read + Send>);

impl Read for Growing {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            match self.0.read(buffer) {
                Ok(0) => return Err(ErrorKind::WouldBlock.into()),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(io::Error::other(error)),
                read => return read,
            }
        }
    }
}

/// Invariant: exactly one of `input` and `member` is set.
pub(super) struct Content {
    input: Option<BufReader<Growing>>,
    member: Option<GzDecoder<BufReader<Growing>>>,
    is_gzip: bool,
}

/// Returns whether `head` matches the gzip magic number, as far as it goes.
pub(super) fn is_gzip(head: &[u8]) -> bool {
    head.starts_with(&GZIP_MAGIC) || head == &GZIP_MAGIC[..1]
}

impl Content {
    pub(super) fn new(input: impl Read + Send + 'static, is_gzip: bool) -> Self {
        Self { input: Some(BufReader::new(Growing(Box::new(input)))), member: None, is_gzip }
    }

    /// Fails if the input ended in the middle of a gzip member. Call it at the end of input.
    pub(super) fn check_complete(&self) -> io::Result<()> {
        match self.member {
            Some(_) => Err(io::Error::new(ErrorKind::InvalidData, "the gzip data is truncated")),
            None => Ok(()),
        }
    }

    /// Reads the next chunk, which is empty at the end of input. Corrupt gzip fails with
    /// `InvalidData`.
    pub(super) fn chunk(&mut self, bytes_max: u64) -> io::Result<Vec<u8>> {
        let mut chunk = vec![0; usize::try_from(bytes_max.min(CHUNK_BYTES)).unwrap_or_default()];
        match self.read(&mut chunk) {
            Ok(read) => chunk.truncate(read),
            Err(error) if error.kind() == ErrorKind::WouldBlock => chunk.clear(),
            Err(error) if error.kind() == ErrorKind::Other => return Err(error),
            Err(error) => {
                let why = format!("the gzip data is corrupt: {error}");
                return Err(io::Error::new(ErrorKind::InvalidData, why));
            }
        }
        Ok(chunk)
    }

    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            match (&mut self.member, &mut self.input) {
                (Some(member), _) => match member.read(buffer)? {
                    0 => self.input = self.member.take().map(GzDecoder::into_inner),
                    read => return Ok(read),
                },
                (None, Some(input)) if !self.is_gzip => return input.read(buffer),
                // Like gzip, accept zero padding after a member.
                (None, Some(input)) => match input.fill_buf()? {
                    [0, ..] => input.consume(1),
                    _ => self.member = self.input.take().map(GzDecoder::new),
                },
                (None, None) => return Ok(0),
            }
        }
    }
}
