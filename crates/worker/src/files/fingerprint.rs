//! Identifies a file by its content, which survives renaming, compression and copying.

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

/// How many bytes are sampled at each end.
pub(super) const SAMPLE_BYTES: usize = 4096;

/// Both ends of the first `length` bytes of a file. The tail distinguishes files with equal headers.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Sample {
    pub(super) length: u64,
    pub(super) head: Vec<u8>,
    pub(super) tail: Vec<u8>,
}

/// The stored form of a [`Sample`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Fingerprint {
    pub(super) length: u64,
    pub(super) head: u64,
    tail: u64,
}

impl Sample {
    pub(super) fn extend(&mut self, bytes: &[u8]) {
        self.length += bytes.len() as u64;
        self.head.extend_from_slice(&bytes[..bytes.len().min(SAMPLE_BYTES - self.head.len())]);
        self.tail.extend_from_slice(&bytes[bytes.len().saturating_sub(SAMPLE_BYTES)..]);
        self.tail.drain(..self.tail.len().saturating_sub(SAMPLE_BYTES));
    }

    pub(super) fn fingerprint(&self) -> Fingerprint {
        Fingerprint { length: self.length, head: xxh3_64(&self.head), tail: xxh3_64(&self.tail) }
    }
}
