//! Reads and verifies a backup.

use std::io::Read;

use bytes::Bytes;
use quorate_core::{Key, Level, State, base::codec, store::checkpoint::Builder};
use xxhash_rust::xxh3::Xxh3;

use super::{BLOCK_BYTES_MAX, BackupError, End, Header, MAGIC, Origin, VERSION};
use crate::{
    checkpoint::block::{self, Kind},
    error::CheckpointError,
};

/// A backup that has been read completely and verified.
#[derive(Debug, Clone)]
pub struct Backup {
    /// The cluster, time and software version of the backup.
    pub origin: Origin,
    /// The saved state, without its history.
    pub state: State,
    /// The size of the backup in bytes.
    pub bytes: u64,
}

/// Reads a backup to its end and checks everything: checksums, counts, the state's hash and its
/// invariants. Holds the state in memory, as a coordinator does.
///
/// # Errors
/// [`BackupError`]: nothing of it can be trusted.
pub fn read(input: impl Read) -> Result<Backup, BackupError> {
    let mut blocks = Blocks { input, sum: Xxh3::new(), bytes: 0, blocks: 0 };
    let level = blocks.prelude()?;
    let (kind, first) = blocks.next(level)?;
    if kind != Some(Kind::BackupHeader) {
        return Err(BackupError::Damaged("it does not begin with a header".into()));
    }
    let header: Header = single(&first, Kind::BackupHeader)?;
    let follows = header.next_revision() == Some(header.summary.oldest);
    if !follows || header.summary.events > 0 {
        return Err(BackupError::Damaged("its header declares a history".into()));
    }
    let mut builder = Builder::new(header.summary).at_level(level);
    loop {
        let expected = blocks.total();
        let (kind, block) = blocks.next(level)?;
        match kind {
            Some(Kind::Records) => records(&block, &mut builder)?,
            Some(Kind::BackupEnd) => {
                let end: End = single(&block, Kind::BackupEnd)?;
                if end != expected {
                    let message = format!("read {expected:?}, but its trailer records {end:?}");
                    return Err(BackupError::Damaged(message));
                }
                break;
            }
            _ => return Err(BackupError::Damaged("unexpected block kind".into())),
        }
    }
    let bytes = blocks.finish()?;
    let state = builder.finish().map_err(|error| BackupError::Damaged(error.to_string()))?;
    Ok(Backup { origin: header.origin, state, bytes })
}

fn records(block: &Bytes, builder: &mut Builder) -> Result<(), BackupError> {
    let add = |(key, record): (Key, _)| {
        builder.record(key, record).map_err(|error| block::damaged(error.to_string()))
    };
    block::records(block, add).map_err(damaged)?;
    Ok(())
}

/// Decodes a block that must hold exactly one item.
fn single<T: serde::de::DeserializeOwned>(block: &Bytes, kind: Kind) -> Result<T, BackupError> {
    let mut items = Vec::new();
    let take = |item| {
        items.push(item);
        Ok(())
    };
    block::decode(block, kind, take).map_err(damaged)?;
    match (items.pop(), items.is_empty()) {
        (Some(item), true) => Ok(item),
        _ => Err(BackupError::Damaged(format!("a block of kind {kind:?} must hold one item"))),
    }
}

fn damaged(error: CheckpointError) -> BackupError {
    match error {
        CheckpointError::Damaged(message) | CheckpointError::Newer(message) => {
            BackupError::Damaged(message)
        }
        CheckpointError::Io(error) => BackupError::Io(error),
    }
}

/// Reads the blocks of a file in order, and keeps a running checksum and totals.
struct Blocks<R> {
    input: R,
    sum: Xxh3,
    bytes: u64,
    blocks: u64,
}

impl<R: Read> Blocks<R> {
    /// Reads the signature and versions before the first block. Returns the state's feature level.
    fn prelude(&mut self) -> Result<Level, BackupError> {
        let mut bytes = [0; MAGIC.len() + 2];
        let read = fill(&mut self.input, &mut bytes)?;
        let magic = &bytes[..MAGIC.len()];
        if read == 0 {
            return Err(BackupError::CutOff(0));
        }
        if magic.get(..read.min(MAGIC.len())) != MAGIC.get(..read.min(MAGIC.len())) {
            return Err(BackupError::Foreign);
        }
        self.bytes = read as u64;
        if read < bytes.len() {
            return Err(BackupError::CutOff(self.bytes));
        }
        let (version, format) = (bytes[MAGIC.len()], bytes[MAGIC.len() + 1]);
        let level = codec::check_version(format, Level::NEWEST).ok();
        let Some(level) = level.filter(|_| version == VERSION) else {
            let (found, newest) = (format!("{version}.{format}"), Level::NEWEST);
            return Err(BackupError::Version { found, wanted: format!("{VERSION}.{newest}") });
        };
        self.sum.update(&bytes);
        Ok(level)
    }

    /// Returns the totals that the end block must contain if it comes next.
    fn total(&self) -> End {
        End { blocks: self.blocks, bytes: self.bytes, checksum: self.sum.digest() }
    }

    /// Reads the next block, which must have the backup's feature level. Returns it with its
    /// declared kind.
    fn next(&mut self, level: Level) -> Result<(Option<Kind>, Bytes), BackupError> {
        let mut length = [0; 4];
        let read = fill(&mut self.input, &mut length)?;
        if read < length.len() {
            return Err(BackupError::CutOff(self.bytes + read as u64));
        }
        let bytes = u32::from_le_bytes(length);
        if bytes > BLOCK_BYTES_MAX {
            return Err(BackupError::Damaged(format!("a block of {bytes} bytes")));
        }
        // Allocate as data arrives: the declared length is untrusted.
        let mut block = Vec::new();
        self.input.by_ref().take(bytes.into()).read_to_end(&mut block)?;
        if block.len() as u64 != u64::from(bytes) {
            return Err(BackupError::CutOff(self.bytes + 4 + block.len() as u64));
        }
        self.sum.update(&length);
        self.sum.update(&block);
        self.bytes += 4 + u64::from(bytes);
        self.blocks += 1;
        let block = Bytes::from(block);
        if block::level(&block, Level::NEWEST).map_err(damaged)? != level {
            return Err(BackupError::Damaged(format!("a block's feature level is not {level}")));
        }
        Ok((block::kind(&block), block))
    }

    /// Checks that no bytes follow, and returns the total size.
    fn finish(mut self) -> Result<u64, BackupError> {
        if fill(&mut self.input, &mut [0])? > 0 {
            return Err(BackupError::Damaged(format!("trailing bytes at {}", self.bytes)));
        }
        Ok(self.bytes)
    }
}

/// Reads until the buffer is full or the input ends. Returns the number of bytes read.
fn fill(input: &mut impl Read, buffer: &mut [u8]) -> Result<usize, BackupError> {
    let mut filled = 0;
    while let Some(rest) = buffer.get_mut(filled..).filter(|rest| !rest.is_empty()) {
        match input.read(rest) {
            Ok(0) => break,
            Ok(read) => filled += read,
            Err(error) if error.kind() == std::io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(filled)
}
