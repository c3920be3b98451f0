//! Checkpoint blocks: checksummed chunks with the same format on disk and on the wire.
//!
//! ```text
//! crc32 u32 of the rest | version u8 | kind u8 | format of core's types u8 | count u32 | item*
//! ```
//!
//! The format of core's types is the state's feature level ([`Level`]) when the block was written.
//! Items use bincode's standard configuration, and are a manifest, records with their keys, or
//! events. Numbers are little-endian.

use std::sync::Arc;

use bytes::{Buf, Bytes};
use quorate_core::{
    Event, Key, Level, Record, Versioned,
    base::codec::{self, DecodeError},
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::error::CheckpointError;

/// The block format version that this build writes.
const VERSION: u8 = 1;
const HEADER_BYTES: usize = 11;
/// Offset of the kind byte.
const CODE_AT: usize = 5;
/// Offset of the byte that holds the format of core's types.
const FORMAT_AT: usize = 6;

/// A record with its key, as stored in a block.
pub(crate) type Item = (Key, Arc<Versioned<Record>>);

/// The type of a block's items.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Kind {
    /// The manifest.
    Manifest,
    /// Records in key order.
    Records,
    /// Events in order.
    Events,
    /// The first block of a backup.
    BackupHeader,
    /// The last block of a backup.
    BackupEnd,
}

impl Kind {
    const fn code(self) -> u8 {
        match self {
            Self::Manifest => 0,
            Self::Records => 1,
            Self::Events => 2,
            Self::BackupHeader => 3,
            Self::BackupEnd => 4,
        }
    }
}

/// Returns a block's declared kind without verifying the block.
pub(crate) fn kind(block: &[u8]) -> Option<Kind> {
    const ALL: [Kind; 5] =
        [Kind::Manifest, Kind::Records, Kind::Events, Kind::BackupHeader, Kind::BackupEnd];
    let code = *block.get(CODE_AT)?;
    ALL.into_iter().find(|kind| kind.code() == code)
}

/// Collects items into a block.
pub(crate) struct Encoder {
    count: u32,
    bytes: Vec<u8>,
}

impl Encoder {
    /// Starts a block for a state at feature level `level`.
    pub(crate) fn new(kind: Kind, level: Level) -> Self {
        let mut bytes = vec![0; HEADER_BYTES];
        bytes[4..7].copy_from_slice(&[VERSION, kind.code(), level.get()]);
        Self { count: 0, bytes }
    }

    pub(crate) fn push<T: Serialize>(&mut self, item: &T) {
        bincode::serde::encode_into_std_write(item, &mut self.bytes, bincode::config::standard())
            .expect("writing to a Vec does not fail, and every stored type is encodable");
        self.count += 1;
    }

    /// Returns the encoded size so far, including the header.
    pub(crate) fn len(&self) -> usize {
        self.bytes.len()
    }

    /// Returns the number of items so far.
    pub(crate) fn count(&self) -> u32 {
        self.count
    }

    /// Fills in the count and the checksum, and returns the block.
    pub(crate) fn finish(mut self) -> Bytes {
        self.bytes[7..11].copy_from_slice(&self.count.to_le_bytes());
        let sum = crc32fast::hash(&self.bytes[4..]);
        self.bytes[..4].copy_from_slice(&sum.to_le_bytes());
        self.bytes.into()
    }
}

/// Returns the checksum stored in a block, or 0 if the input is too short to hold one.
pub(crate) fn checksum(block: &[u8]) -> u32 {
    block.first_chunk().map_or(0, |sum| u32::from_le_bytes(*sum))
}

/// Verifies a block, and returns its encoded items and their count.
pub(crate) fn open(block: &Bytes, kind: Kind) -> Result<(Bytes, u32), CheckpointError> {
    if block.len() < HEADER_BYTES {
        return Err(damaged(format!("a block of {} bytes is too short", block.len())));
    }
    let mut rest = block.clone();
    let sum = rest.get_u32_le();
    if crc32fast::hash(&rest) != sum {
        return Err(damaged("block checksum mismatch".into()));
    }
    let (version, code, format) = (rest.get_u8(), rest.get_u8(), rest.get_u8());
    if version != VERSION {
        let message = format!("a block of version {version}, this build reads {VERSION}");
        return Err(damaged(message));
    }
    check_format(format, Level::NEWEST)?;
    if code != kind.code() {
        return Err(damaged(format!("found a block of kind {code}, expected {kind:?}")));
    }
    let count = rest.get_u32_le();
    Ok((rest, count))
}

/// Returns a block's feature level. Fails if it is newer than `known`.
pub(crate) fn level(block: &Bytes, known: Level) -> Result<Level, CheckpointError> {
    check_format(block.get(FORMAT_AT).copied().unwrap_or_default(), known)
}

fn check_format(format: u8, known: Level) -> Result<Level, CheckpointError> {
    codec::check_version(format, known).map_err(|error| match error {
        DecodeError::Newer { .. } => CheckpointError::Newer(error.to_string()),
        error => damaged(error.to_string()),
    })
}

/// Verifies a block and passes each decoded item to `take`. Returns the item count.
pub(crate) fn decode<T: DeserializeOwned>(
    block: &Bytes,
    kind: Kind,
    mut take: impl FnMut(T) -> Result<(), CheckpointError>,
) -> Result<u32, CheckpointError> {
    let (mut rest, count) = open(block, kind)?;
    for _ in 0..count {
        let (item, used) = codec::decode_part(&rest)
            .map_err(|error| damaged(format!("an item of a block: {error}")))?;
        rest.advance(used);
        take(item)?;
    }
    if rest.is_empty() { Ok(count) } else { Err(damaged("trailing bytes in a block".into())) }
}

/// Decodes a block of records.
pub(crate) fn records(
    block: &Bytes,
    take: impl FnMut(Item) -> Result<(), CheckpointError>,
) -> Result<u32, CheckpointError> {
    decode(block, Kind::Records, take)
}

/// Decodes a block of events.
pub(crate) fn events(
    block: &Bytes,
    take: impl FnMut(Arc<Event>) -> Result<(), CheckpointError>,
) -> Result<u32, CheckpointError> {
    decode(block, Kind::Events, take)
}

/// Creates the error for a corrupt block.
pub(crate) fn damaged(message: String) -> CheckpointError {
    CheckpointError::Damaged(message)
}
