//! The encoding of this crate's values on disk and between coordinators: a format version byte,
//! then bincode's standard configuration.
//!
//! The version is the lowest feature level that can decode the value ([`crate::base::level`]); it is
//! [`FORMAT`] for everything in the first release. Fields and variants are stored by position: new
//! variants go at the end of their enum and declare their level, and only `extensible!` structs
//! gain fields. A test pins the bytes of each.
//!
//! Invariant: decoding never panics, and allocates in proportion to the input size regardless of
//! the lengths that the input claims.

use std::borrow::Cow;

use bincode::{BorrowDecode, de::BorrowDecoder, serde::BorrowCompat};
use serde::{Serialize, de::DeserializeOwned};

use crate::base::level::Level;

/// The format version of the first release, equal to `Level::OLDEST`.
pub const FORMAT: u8 = 5;

/// Returns the lowest feature level that can decode `bytes`, or `None` if `bytes` is empty.
#[must_use]
pub fn level(bytes: &[u8]) -> Option<Level> {
    bytes.first().copied().map(Level::new)
}

/// The initial buffer capacity. Most values fit, so encoding them allocates once.
const USUAL: usize = 512;

/// The error for bytes that cannot be decoded.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum DecodeError {
    /// The input is empty.
    #[error("empty")]
    Empty,
    /// The input has an unsupported format version.
    #[error("format version {0}, this build reads version {FORMAT}")]
    Format(u8),
    /// The input was written at a feature level that this release does not support.
    #[error(
        "written at feature level {level}, but this release supports only {known}: use a \
             newer release"
    )]
    Newer {
        /// The feature level of the input.
        level: Level,
        /// The highest supported feature level.
        known: Level,
    },
    /// The input is corrupt.
    #[error("corrupt: {0}")]
    Damaged(String),
}

/// Encodes a value at the feature level of the first release.
#[must_use]
pub fn encode<T: Serialize>(value: &T) -> Vec<u8> {
    encode_at(Level::OLDEST, value)
}

/// Encodes a value that requires feature level `level`.
#[must_use]
pub fn encode_at<T: Serialize>(level: Level, value: &T) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(USUAL);
    bytes.push(level.get());
    bincode::serde::encode_into_std_write(value, &mut bytes, bincode::config::standard())
        .expect("writing to a Vec does not fail, and every type of this crate is encodable");
    bytes
}

/// Encodes a value into `buffer`, or into a new allocation if it does not fit.
pub(crate) fn encode_within<'a, T: Serialize>(buffer: &'a mut [u8], value: &T) -> Cow<'a, [u8]> {
    let config = bincode::config::standard();
    buffer[0] = FORMAT;
    match bincode::serde::encode_into_slice(value, &mut buffer[1..], config) {
        Ok(used) => Cow::Borrowed(&buffer[..=used]),
        Err(_) => Cow::Owned(encode(value)),
    }
}

/// Decodes a value; all bytes must be used.
///
/// # Errors
/// Fails with [`DecodeError`] unless the bytes are exactly one value in a supported format.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, DecodeError> {
    let (&version, rest) = bytes.split_first().ok_or(DecodeError::Empty)?;
    check_version(version, Level::NEWEST)?;
    let (value, used) = decode_part(rest)?;
    if used == rest.len() { Ok(value) } else { Err(DecodeError::Damaged("trailing bytes".into())) }
}

/// Returns the feature level of a format version, if a reader that supports levels up to `known`
/// can decode it.
///
/// # Errors
/// Fails with [`DecodeError::Format`] if the version predates the first release, and with
/// [`DecodeError::Newer`] if it is above `known`.
pub fn check_version(version: u8, known: Level) -> Result<Level, DecodeError> {
    match Level::new(version) {
        level if level < Level::OLDEST => Err(DecodeError::Format(version)),
        level if level > known => Err(DecodeError::Newer { level, known }),
        level => Ok(level),
    }
}

/// Decodes a value without a version byte from the start of `bytes`, and returns it with the number
/// of bytes consumed. For formats that hold several values and carry their own version.
///
/// # Errors
/// Fails with [`DecodeError::Damaged`] if the bytes do not start with a valid value.
pub fn decode_part<T: DeserializeOwned>(bytes: &[u8]) -> Result<(T, usize), DecodeError> {
    // bincode checks its limit before it allocates, and counts integers at their full width: up to
    // sixteen times their encoded size.
    let bytes_max = bytes.len().saturating_mul(16).clamp(LIMIT_MIN, LIMIT_MAX);
    let config = bincode::config::standard().with_limit::<LIMIT_MAX>();
    bincode::borrow_decode_from_slice_with_context(bytes, config, bytes_max)
        .map(|(Limited(value), used)| (value, used))
        .map_err(|error| DecodeError::Damaged(error.to_string()))
}

const LIMIT_MIN: usize = 1 << 20;
const LIMIT_MAX: usize = u32::MAX as usize;

/// A value whose limit is the decoder's context.
///
/// bincode's own limit is a const generic, so each one would compile all decoders again. This uses
/// up the difference beforehand.
struct Limited<T>(T);

impl<'de, T: DeserializeOwned> BorrowDecode<'de, usize> for Limited<T> {
    fn borrow_decode<D: BorrowDecoder<'de, Context = usize>>(
        decoder: &mut D,
    ) -> Result<Self, bincode::error::DecodeError> {
        let unused = LIMIT_MAX - *decoder.context();
        decoder.claim_bytes_read(unused)?;
        BorrowCompat::borrow_decode(decoder).map(|BorrowCompat(value)| Self(value))
    }
}
