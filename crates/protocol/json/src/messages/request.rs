//! Converts JSON to encoded request messages.
//!
//! Each value is encoded as soon as it is parsed. No tree of the request is built, because that would take a hundred
//! times the size of the text.
//!
//! Strict about field names, since a misspelled or repeated one would otherwise be silently ignored.

use std::fmt;

use prost::{
    Message as _,
    encoding::{self, WireType},
};
use prost_reflect::{DynamicMessage, FieldDescriptor, Kind, MessageDescriptor, Value as Field};
use quorate_proto::ConvertError;
use serde::{
    Deserialize as _, Deserializer,
    de::{self, DeserializeSeed, MapAccess, SeqAccess, Visitor},
};
use serde_json::{Value, value::RawValue};

use super::{
    scalar::{from_base64, shorthand, single, type_error},
    shape::Shape,
};
use crate::bytes_field::BASE64_SUFFIX;

/// An error quotes this much of a name.
const QUOTED_CHARS_MAX: usize = 256;

/// Encodes a message from parsed JSON.
pub(super) fn from_value(
    descriptor: &MessageDescriptor,
    json: &Value,
) -> Result<Vec<u8>, ConvertError> {
    let mut encoder = Encoder::default();
    let parsed = encoder.at(Slot::Root(descriptor)).deserialize(json);
    encoder.finish(parsed)
}

/// Encodes a message from JSON text.
pub(super) fn from_text(
    descriptor: &MessageDescriptor,
    text: &[u8],
) -> Result<Vec<u8>, ConvertError> {
    // The message is seldom longer than its text.
    let mut encoder = Encoder { encoded: Vec::with_capacity(text.len()), error: None };
    let mut json = serde_json::Deserializer::from_slice(text);
    let parsed = encoder.at(Slot::Root(descriptor)).deserialize(&mut json);
    encoder.finish(parsed.and_then(|()| json.end()))
}

#[derive(Default)]
struct Encoder {
    encoded: Vec<u8>,
    /// Why parsing was aborted. The parser's own errors cannot carry a field's path.
    error: Option<ConvertError>,
}

/// What a JSON value stands for.
#[derive(Clone, Copy)]
enum Slot<'a> {
    /// The request.
    Root(&'a MessageDescriptor),
    /// A whole field, which may be a list or a map.
    Field(&'a FieldDescriptor),
    /// One item of a list.
    Item(&'a FieldDescriptor),
    /// A field of bytes, under its name with the suffix `_base64`.
    Base64(&'a FieldDescriptor),
}

/// Encodes the next JSON value.
struct Next<'a> {
    encoder: &'a mut Encoder,
    slot: Slot<'a>,
}

/// Encodes the value of an object's member, unless it is null.
struct Member<'a> {
    encoder: &'a mut Encoder,
    message: &'a MessageDescriptor,
    name: &'a str,
    /// The fields that earlier members have set.
    set: &'a mut Vec<FieldDescriptor>,
}

impl Encoder {
    fn at<'a>(&'a mut self, slot: Slot<'a>) -> Next<'a> {
        Next { encoder: self, slot }
    }

    fn finish(self, parsed: serde_json::Result<()>) -> Result<Vec<u8>, ConvertError> {
        match (parsed, self.error) {
            (Ok(()), _) => Ok(self.encoded),
            (Err(_), Some(error)) => Err(error),
            (Err(error), None) => {
                Err(ConvertError::new("body", format!("must be a JSON object: {error}")))
            }
        }
    }

    fn abort<E: de::Error>(&mut self, error: ConvertError) -> E {
        self.error = Some(error);
        E::custom("invalid field")
    }

    /// Adds `name` to the path of the error that is being returned.
    fn within(&mut self, name: &str) {
        let name: String = name.chars().take(QUOTED_CHARS_MAX).collect();
        self.error = self.error.take().map(|error| error.within(&name));
    }

    fn scalar<E: de::Error>(&mut self, slot: Slot<'_>, json: Value) -> Result<(), E> {
        let message = message_with(slot, json).map_err(|error| self.abort::<E>(error))?;
        message.encode(&mut self.encoded).map_err(E::custom)
    }

    /// Fails with the error that says what the slot takes. No slot takes null.
    fn mismatch<E: de::Error>(&mut self, slot: Slot<'_>) -> Result<(), E> {
        self.scalar(slot, Value::Null)
    }

    /// Encodes a field whose value is the message that `write` encodes.
    fn nested<E>(
        &mut self,
        field: &FieldDescriptor,
        write: impl FnOnce(&mut Self) -> Result<(), E>,
    ) -> Result<(), E> {
        encoding::encode_key(field.number(), WireType::LengthDelimited, &mut self.encoded);
        let start = self.encoded.len();
        write(self)?;

        let mut length = Vec::new();
        encoding::encode_varint((self.encoded.len() - start) as u64, &mut length);
        self.encoded.splice(start..start, length);
        Ok(())
    }

    fn members<'de, A: MapAccess<'de>>(
        &mut self,
        message: &MessageDescriptor,
        mut object: A,
    ) -> Result<(), A::Error> {
        if Shape::of(message) == Shape::Amounts
            && let Some(amounts) = message.get_field_by_name("amounts")
        {
            return self.at(Slot::Field(&amounts)).visit_map(object);
        }
        if Shape::of(message) == Shape::AmountsOrNames
            && let Some(amounts) = message.get_field_by_name("amounts")
            && let Some(units) = message.get_field_by_name("units")
        {
            return self.amounts_or_names(&amounts, &units, object);
        }

        let mut set = Vec::new();
        while let Some(name) = object.next_key::<String>()? {
            let member = Member { encoder: self, message, name: &name, set: &mut set };
            object.next_value_seed(member).inspect_err(|_| self.within(&name))?;
        }
        Ok(())
    }

    fn entries<'de, A: MapAccess<'de>>(
        &mut self,
        map: &FieldDescriptor,
        mut object: A,
    ) -> Result<(), A::Error> {
        while let Some(key) = object.next_key::<String>()? {
            self.entry(map, &key, |value| object.next_value_seed(value))?;
        }
        Ok(())
    }

    /// Encodes each member as an entry of the map `units` if it is a list, or of `amounts` if it is a number.
    fn amounts_or_names<'de, A: MapAccess<'de>>(
        &mut self,
        amounts: &FieldDescriptor,
        units: &FieldDescriptor,
        mut object: A,
    ) -> Result<(), A::Error> {
        while let Some((key, text)) = object.next_entry::<String, Box<RawValue>>()? {
            let map = match text.get().chars().next() {
                Some('[') => units,
                Some('0'..='9') => amounts,
                _ => {
                    let error = self.abort(type_error("a whole number, or a list of names"));
                    self.within(&key);
                    return Err(error);
                }
            };
            let mut json = serde_json::Deserializer::from_str(text.get());
            self.entry(map, &key, |value| value.deserialize(&mut json))
                .map_err(<A::Error as de::Error>::custom)?;
        }
        Ok(())
    }

    /// Encodes an entry of a map, whose value `read` parses.
    fn entry<E: de::Error>(
        &mut self,
        map: &FieldDescriptor,
        key: &String,
        read: impl FnOnce(Next<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        let Kind::Message(entry) = map.kind() else { return self.mismatch(Slot::Field(map)) };
        let written = self.nested(map, |encoder| {
            let key_number = entry.map_entry_key_field().number();
            encoding::string::encode(key_number, key, &mut encoder.encoded);
            read(encoder.at(Slot::Field(&entry.map_entry_value_field())))
        });
        written.inspect_err(|_| self.within(key))
    }

    /// Encodes a message whose field `json` holds the next value as text.
    fn document<'de, D: Deserializer<'de>>(
        &mut self,
        field: &FieldDescriptor,
        text_field: &FieldDescriptor,
        json: D,
    ) -> Result<(), D::Error> {
        let text = String::from(Box::<str>::from(Box::<RawValue>::deserialize(json)?));
        if !text.starts_with('{') {
            return Err(self.abort(type_error("an object")));
        }
        self.nested(field, |encoder| encoder.scalar(Slot::Field(text_field), text.into()))
    }
}

impl<'de> DeserializeSeed<'de> for Next<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, json: D) -> Result<(), D::Error> {
        if let Slot::Field(field) = self.slot
            && let Kind::Message(message) = field.kind()
            && Shape::of(&message) == Shape::Document
            && let Some(text_field) = message.get_field_by_name("json")
        {
            return self.encoder.document(field, &text_field, json);
        }
        json.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Next<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_unit<E: de::Error>(self) -> Result<(), E> {
        self.encoder.mismatch(self.slot)
    }

    fn visit_bool<E: de::Error>(self, value: bool) -> Result<(), E> {
        self.encoder.scalar(self.slot, value.into())
    }

    fn visit_i64<E: de::Error>(self, value: i64) -> Result<(), E> {
        self.encoder.scalar(self.slot, value.into())
    }

    fn visit_u64<E: de::Error>(self, value: u64) -> Result<(), E> {
        self.encoder.scalar(self.slot, value.into())
    }

    fn visit_f64<E: de::Error>(self, value: f64) -> Result<(), E> {
        self.encoder.scalar(self.slot, value.into())
    }

    fn visit_str<E: de::Error>(self, value: &str) -> Result<(), E> {
        // A string may be as large as the request, so it is copied only once.
        if let Slot::Field(field) | Slot::Item(field) = self.slot
            && matches!(field.kind(), Kind::String | Kind::Bytes)
            && !value.is_empty()
        {
            let encoded = &mut self.encoder.encoded;
            encoding::encode_key(field.number(), WireType::LengthDelimited, encoded);
            encoding::encode_varint(value.len() as u64, encoded);
            encoded.extend_from_slice(value.as_bytes());
            return Ok(());
        }
        self.encoder.scalar(self.slot, value.into())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<(), A::Error> {
        let Self { encoder, slot } = self;
        if let Slot::Field(field) = slot
            && let Kind::Message(message) = field.kind()
            && Shape::of(&message) == Shape::Names
            && let Some(names) = message.get_field_by_name("names")
        {
            return encoder
                .nested(field, |encoder| encoder.at(Slot::Field(&names)).visit_seq(items));
        }

        let field = match slot {
            Slot::Field(field) if field.is_list() => field,
            _ => return encoder.mismatch(slot),
        };
        for at in 0_usize.. {
            let item = items.next_element_seed(encoder.at(Slot::Item(field)));
            if item.inspect_err(|_| encoder.within(&format!("[{at}]")))?.is_none() {
                break;
            }
        }
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, object: A) -> Result<(), A::Error> {
        let Self { encoder, slot } = self;
        let field = match slot {
            Slot::Root(message) => return encoder.members(message, object),
            Slot::Field(field) | Slot::Item(field) | Slot::Base64(field) => field,
        };
        match field.kind() {
            Kind::Message(_) if field.is_map() => encoder.entries(field, object),
            Kind::Message(message) if !matches!(Shape::of(&message), Shape::Id | Shape::Resume) => {
                encoder.nested(field, |encoder| encoder.members(&message, object))
            }
            _ => encoder.mismatch(slot),
        }
    }
}

impl<'de> DeserializeSeed<'de> for Member<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, json: D) -> Result<(), D::Error> {
        json.deserialize_option(self)
    }
}

impl<'de> Visitor<'de> for Member<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_none<E: de::Error>(self) -> Result<(), E> {
        Ok(())
    }

    fn visit_some<D: Deserializer<'de>>(self, json: D) -> Result<(), D::Error> {
        let Self { encoder, message, name, set } = self;
        let field =
            field_named(message, name, set).map_err(|error| encoder.abort::<D::Error>(error))?;
        let slot = if field.name() == name { Slot::Field(&field) } else { Slot::Base64(&field) };
        encoder.at(slot).deserialize(json)?;
        set.push(field);
        Ok(())
    }
}

/// Returns the field that a member sets. It must not conflict with those that are `set` already.
fn field_named(
    message: &MessageDescriptor,
    name: &str,
    set: &[FieldDescriptor],
) -> Result<FieldDescriptor, ConvertError> {
    let as_base64 = || {
        let field = message.get_field_by_name(name.strip_suffix(BASE64_SUFFIX)?)?;
        (field.kind() == Kind::Bytes).then_some(field)
    };
    let field = message.get_field_by_name(name).or_else(as_base64);
    let field = field.ok_or_else(|| unknown(message))?;

    if set.iter().any(|other| other.number() == field.number()) {
        return Err(ConvertError::new("", "is given twice"));
    }
    if let Some(choice) = field.containing_oneof()
        && let Some(other) = choice.fields().find(|other| set.contains(other))
    {
        let rule = format!("only one of this and {} can be set", other.name());
        return Err(ConvertError::new("", rule));
    }
    Ok(field)
}

/// Returns a message in which only the slot is set. Protobuf merges messages that are encoded one after the other.
fn message_with(slot: Slot<'_>, json: Value) -> Result<DynamicMessage, ConvertError> {
    let (field, value) = match slot {
        Slot::Root(message) => return shorthand(message, json),
        Slot::Base64(field) => (field, from_base64(&json)?),
        Slot::Field(field) if field.is_map() => return Err(type_error("an object")),
        // Units such as GPUs are often numbered.
        Slot::Item(field) if json.is_u64() && Shape::of(field.parent_message()) == Shape::Names => {
            (field, Field::String(json.to_string()))
        }
        Slot::Field(field) | Slot::Item(field) => {
            (field, single(field.name(), &field.kind(), json)?)
        }
    };

    // A single value is accepted as a list too, as a URL query provides it.
    let value = if field.is_list() { Field::List(vec![value]) } else { value };
    let mut message = DynamicMessage::new(field.parent_message().clone());
    message.set_field(field, value);
    Ok(message)
}

fn unknown(descriptor: &MessageDescriptor) -> ConvertError {
    let known: Vec<String> = descriptor.fields().map(|field| field.name().to_owned()).collect();
    let rule = match known.as_slice() {
        [] => "there is no such field, nor any other".to_owned(),
        known => format!("there is no such field; there are: {}", known.join(", ")),
    };
    ConvertError::new("", rule)
}
