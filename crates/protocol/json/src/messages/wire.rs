//! Splits an encoded protobuf message into its fields, without copying or decoding their contents.

use prost::encoding::{WireType, decode_key, decode_varint};
use quorate_proto::ConvertError;

/// One value as it is encoded. The field's type says what it means.
#[derive(Debug, Clone, Copy)]
pub(super) enum Encoded<'a> {
    /// An integer, a boolean, an enum value, or the bits of a floating-point number.
    Number(u64),
    /// A string, bytes, a message, or a packed list of numbers.
    Bytes(&'a [u8]),
}

/// The fields of a message, with their numbers, in the order of the encoding.
#[derive(Debug)]
pub(super) struct Fields<'a>(Vec<(u32, Encoded<'a>)>);

impl<'a> Encoded<'a> {
    /// The value of a field that is not set: 0, or empty.
    pub(super) const DEFAULT: Self = Self::Number(0);

    /// Splits off a value.
    pub(super) fn read(wire_type: WireType, rest: &mut &'a [u8]) -> Result<Self, ConvertError> {
        let fixed = |bytes: &[u8]| bytes.iter().rfold(0, |bits, byte| bits << 8 | u64::from(*byte));
        Ok(match wire_type {
            WireType::Varint => Self::Number(decode_varint(rest).map_err(malformed)?),
            WireType::ThirtyTwoBit => Self::Number(fixed(take(rest, 4)?)),
            WireType::SixtyFourBit => Self::Number(fixed(take(rest, 8)?)),
            WireType::LengthDelimited => {
                let length = prost::decode_length_delimiter(&mut *rest).map_err(malformed)?;
                Self::Bytes(take(rest, length)?)
            }
            WireType::StartGroup | WireType::EndGroup => return Err(malformed("a group")),
        })
    }

    pub(super) fn number(self) -> u64 {
        if let Self::Number(number) = self { number } else { 0 }
    }

    pub(super) fn bytes(self) -> &'a [u8] {
        if let Self::Bytes(bytes) = self { bytes } else { &[] }
    }

    pub(super) fn text(self) -> Result<&'a str, ConvertError> {
        std::str::from_utf8(self.bytes()).map_err(malformed)
    }
}

impl<'a> Fields<'a> {
    pub(super) fn of(mut message: &'a [u8]) -> Result<Self, ConvertError> {
        let mut fields = Vec::new();
        while !message.is_empty() {
            let (number, wire_type) = decode_key(&mut message).map_err(malformed)?;
            fields.push((number, Encoded::read(wire_type, &mut message)?));
        }
        Ok(Self(fields))
    }

    /// Returns the values of a repeated field.
    pub(super) fn all(&self, number: u32) -> impl Iterator<Item = Encoded<'a>> {
        self.0.iter().filter(move |(found, _)| *found == number).map(|(_, value)| *value)
    }

    /// Returns the value of a single field, if it is set.
    pub(super) fn get(&self, number: u32) -> Option<Encoded<'a>> {
        self.all(number).last()
    }

    /// Returns the value of a single field, or its default.
    pub(super) fn value(&self, number: u32) -> Encoded<'a> {
        self.get(number).unwrap_or(Encoded::DEFAULT)
    }
}

fn take<'a>(rest: &mut &'a [u8], length: usize) -> Result<&'a [u8], ConvertError> {
    rest.split_off(..length).ok_or_else(|| malformed("a field is cut short"))
}

pub(super) fn malformed(error: impl ToString) -> ConvertError {
    ConvertError::new("", error.to_string())
}
