//! Scans an encoded message while it arrives, and adds up what decoding it will allocate.
//!
//! Invariant: input that the scan cannot follow is an error, so the decoder never gets bytes that were not counted.

use prost::encoding::WireType;

use super::{
    json::JsonScan,
    schema::{Content, Field, MessageId, Schema},
};

/// The decoder's own limit of nesting.
const DEPTH_MAX: usize = 100;
/// The allocator rounds the size of a string up by about this.
const STRING_OVERHEAD_BYTES: usize = 16;
/// A byte of a packed list may be a 64-bit number, in a `Vec` that is being copied to double its capacity.
const PACKED_EXPANSION: usize = 24;

/// Why a message must not be decoded.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum ScanError {
    /// The estimate has passed the limit in this field.
    TooLarge { field: String },
    /// It is not proto3's encoding.
    Malformed,
}

/// The scan of one message.
pub(crate) struct ProtobufScan<'a> {
    schema: &'a Schema,
    /// The innermost message around `position`.
    current: Open<'a>,
    /// The messages around `current`, outermost first.
    outer: Vec<Open<'a>>,
    /// The number of bytes scanned.
    position: usize,
    next: Next,
    /// The bits of an incomplete varint, and their number.
    varint: u64,
    varint_bits: u32,
    bytes: usize,
    bytes_max: usize,
}

/// A message whose end has not arrived.
struct Open<'a> {
    message: MessageId,
    end: usize,
    /// Its latest field. `None` if that is unknown, and so skipped by the decoder.
    field: Option<&'a Field>,
}

/// What the next byte belongs to.
enum Next {
    Key,
    Number,
    Length,
    Payload { end: usize, json: Option<Box<JsonScan>> },
}

impl<'a> ProtobufScan<'a> {
    pub(super) fn new(
        schema: &'a Schema,
        message: MessageId,
        length: usize,
        bytes_max: usize,
    ) -> Self {
        Self {
            schema,
            current: Open { message, end: length, field: None },
            outer: Vec::new(),
            position: 0,
            next: Next::Key,
            varint: 0,
            varint_bits: 0,
            bytes: 0,
            bytes_max,
        }
    }

    /// Returns the estimate for what has been scanned.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Scans the next bytes of the message.
    pub(crate) fn feed(&mut self, mut data: &[u8]) -> Result<(), ScanError> {
        while let [byte, rest @ ..] = data {
            let Next::Payload { end, json } = &mut self.next else {
                self.varint_byte(*byte)?;
                data = rest;
                continue;
            };

            let (piece, rest) = data.split_at(data.len().min(*end - self.position));
            data = rest;
            self.position += piece.len();
            if let Some(json) = json {
                json.feed(piece);
            }
            if self.position == *end {
                let tree_bytes = json.as_deref().map_or(0, JsonScan::tree_bytes);
                // The typed form of the document is built beside its tree.
                self.charge(tree_bytes + tree_bytes / 2)?;
                self.end_field();
            }
        }
        Ok(())
    }

    fn varint_byte(&mut self, byte: u8) -> Result<(), ScanError> {
        if self.position == self.current.end || self.varint_bits >= u64::BITS {
            return Err(ScanError::Malformed);
        }
        self.position += 1;
        self.varint |= u64::from(byte & 0x7f) << self.varint_bits;
        self.varint_bits += 7;
        if byte >= 0x80 {
            return Ok(());
        }

        let value = self.varint;
        self.varint = 0;
        self.varint_bits = 0;
        match self.next {
            Next::Key => self.begin_field(value),
            Next::Length => self.begin_value(value),
            Next::Number | Next::Payload { .. } => {
                self.end_field();
                Ok(())
            }
        }
    }

    fn begin_field(&mut self, key: u64) -> Result<(), ScanError> {
        let number = key >> 3;
        let is_further = self.current.field.is_some_and(|latest| latest.number == number);
        if !is_further {
            self.current.field = self.schema.field(self.current.message, number);
        }
        if let Some(Field { repeated: Some(list), .. }) = self.current.field {
            self.charge(if is_further { list.further_bytes } else { list.first_bytes })?;
        }

        self.next = match WireType::try_from(key & 7) {
            Ok(WireType::Varint) => Next::Number,
            Ok(WireType::LengthDelimited) => Next::Length,
            Ok(WireType::SixtyFourBit) => Next::Payload { end: self.end_after(8)?, json: None },
            Ok(WireType::ThirtyTwoBit) => Next::Payload { end: self.end_after(4)?, json: None },
            Ok(WireType::StartGroup | WireType::EndGroup) | Err(_) => {
                return Err(ScanError::Malformed);
            }
        };
        Ok(())
    }

    fn begin_value(&mut self, length: u64) -> Result<(), ScanError> {
        let end = self.end_after(length)?;
        let length = end - self.position;
        if length == 0 {
            self.end_field();
            return Ok(());
        }

        let mut json = None;
        match self.current.field.map_or(Content::Bytes, |field| field.content) {
            Content::Message(message) => return self.enter(message, end),
            Content::Bytes => {}
            Content::Number => self.charge(length.saturating_mul(PACKED_EXPANSION))?,
            Content::String => self.charge(length + STRING_OVERHEAD_BYTES)?,
            Content::Json => {
                self.charge(length)?;
                json = Some(Box::default());
            }
        }
        self.next = Next::Payload { end, json };
        Ok(())
    }

    fn enter(&mut self, message: MessageId, end: usize) -> Result<(), ScanError> {
        if self.outer.len() == DEPTH_MAX {
            return Err(ScanError::Malformed);
        }
        let inner = Open { message, end, field: None };
        self.outer.push(std::mem::replace(&mut self.current, inner));
        self.next = Next::Key;
        Ok(())
    }

    fn end_field(&mut self) {
        self.next = Next::Key;
        while self.position == self.current.end
            && let Some(outer) = self.outer.pop()
        {
            self.current = outer;
        }
    }

    /// Returns the end of a value that begins here. It must lie within its message.
    fn end_after(&self, length: u64) -> Result<usize, ScanError> {
        match usize::try_from(length) {
            Ok(length) if length <= self.current.end - self.position => Ok(self.position + length),
            _ => Err(ScanError::Malformed),
        }
    }

    fn charge(&mut self, bytes: usize) -> Result<(), ScanError> {
        self.bytes = self.bytes.saturating_add(bytes);
        if self.bytes <= self.bytes_max {
            return Ok(());
        }

        // The path ends at the outermost list, which is the one to split.
        let mut path = Vec::new();
        for field in self.outer.iter().chain([&self.current]).filter_map(|open| open.field) {
            path.push(field.name.as_str());
            if field.repeated.is_some() {
                break;
            }
        }
        Err(ScanError::TooLarge { field: path.join(".") })
    }
}
