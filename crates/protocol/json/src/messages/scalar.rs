//! Converts a JSON string, number or boolean to the value of a request's field.
//!
//! Accepts numbers as strings, since URL query parameters are always strings.

use base64::{Engine as _, prelude::BASE64_STANDARD};
use prost_reflect::{DynamicMessage, EnumDescriptor, Kind, MessageDescriptor, Value as Field};
use quorate_core::SessionId;
use quorate_proto::ConvertError;
use serde_json::Value;

use super::shape::{Shape, enum_prefix, is_hex};

/// Converts a message that is written as a string, such as an id.
pub(super) fn shorthand(
    descriptor: &MessageDescriptor,
    json: Value,
) -> Result<DynamicMessage, ConvertError> {
    let mut message = DynamicMessage::new(descriptor.clone());
    match (Shape::of(descriptor), json) {
        (Shape::Id, json) => {
            let id = json.as_str().and_then(SessionId::parse);
            let id = id.ok_or_else(|| ConvertError::new("", "must be text such as \"0.7\""))?;
            message.set_field_by_name("restore", Field::U64(id.restore.get()));
            message.set_field_by_name("revision", Field::U64(id.revision.get()));
        }
        (Shape::Resume, json) => resume(&mut message, &json)?,
        (Shape::Key | Shape::Selector, Value::String(key)) => {
            message.set_field_by_name("key", Field::Bytes(key.into()));
        }
        (Shape::Names, _) => return Err(type_error("a list of names, such as [\"0\", \"1\"]")),
        _ => return Err(type_error("an object")),
    }
    Ok(message)
}

pub(super) fn from_base64(json: &Value) -> Result<Field, ConvertError> {
    let bytes = json.as_str().and_then(|text| BASE64_STANDARD.decode(text).ok());
    Ok(Field::Bytes(bytes.ok_or_else(|| type_error("base64"))?.into()))
}

fn resume(message: &mut DynamicMessage, json: &Value) -> Result<(), ConvertError> {
    let parse = || {
        let (cluster, position) = json.as_str()?.split_once('.')?;
        Some((u64::from_str_radix(cluster, 16).ok()?, SessionId::parse(position)?))
    };
    let rule = "must be the id of an event, such as \"0123456789abcdef.0.7\"";
    let (cluster, position) = parse().ok_or_else(|| ConvertError::new("", rule))?;
    message.set_field_by_name("cluster_id", Field::U64(cluster));
    message.set_field_by_name("restore_epoch", Field::U64(position.restore.get()));
    message.set_field_by_name("revision", Field::U64(position.revision.get()));
    Ok(())
}

/// Converts one value of a field.
pub(super) fn single(name: &str, kind: &Kind, json: Value) -> Result<Field, ConvertError> {
    let hex = |text: &str| u64::from_str_radix(text, 16).ok().filter(|_| text.len() == 16);
    let whole = || json.as_u64().or_else(|| json.as_str()?.parse().ok());
    let signed = || json.as_i64().or_else(|| json.as_str()?.parse().ok());
    let fraction = || json.as_f64().or_else(|| json.as_str()?.parse().ok());
    let found = match kind {
        Kind::Bool => json
            .as_bool()
            .or_else(|| json.as_str()?.parse().ok())
            .map(Field::Bool)
            .ok_or("true or false"),
        Kind::Uint64 | Kind::Fixed64 if is_hex(name) => {
            json.as_str().and_then(hex).map(Field::U64).ok_or("16 hex digits, as text")
        }
        Kind::Uint64 | Kind::Fixed64 => whole().map(Field::U64).ok_or("a whole number, at least 0"),
        Kind::Uint32 | Kind::Fixed32 => {
            let number = whole().and_then(|number| u32::try_from(number).ok());
            number.map(Field::U32).ok_or("a whole number from 0 to 4294967295")
        }
        Kind::Int64 | Kind::Sint64 | Kind::Sfixed64 => {
            signed().map(Field::I64).ok_or("a whole number")
        }
        Kind::Int32 | Kind::Sint32 | Kind::Sfixed32 => {
            let number = signed().and_then(|number| i32::try_from(number).ok());
            number.map(Field::I32).ok_or("a whole number of 32 bits")
        }
        Kind::Double => fraction().map(Field::F64).ok_or("a number"),
        #[expect(clippy::cast_possible_truncation, reason = "the field has no more digits")]
        Kind::Float => fraction().map(|number| Field::F32(number as f32)).ok_or("a number"),
        Kind::String => into_text(json).map(Field::String).ok_or("text"),
        Kind::Bytes => {
            let text = into_text(json).map(|text| Field::Bytes(text.into()));
            text.ok_or(
                "a string; encode JSON as a string too, and bytes as base64 in the field \
                        with the suffix _base64",
            )
        }
        Kind::Enum(descriptor) => return enum_value(descriptor, &json),
        Kind::Message(descriptor) => return shorthand(descriptor, json).map(Field::Message),
    };
    found.map_err(type_error)
}

fn into_text(json: Value) -> Option<String> {
    if let Value::String(text) = json { Some(text) } else { None }
}

pub(super) fn type_error(what: &str) -> ConvertError {
    ConvertError::new("", format!("must be {what}"))
}

fn enum_value(descriptor: &EnumDescriptor, json: &Value) -> Result<Field, ConvertError> {
    let prefix = enum_prefix(descriptor);
    let known = descriptor.values().map(|value| {
        let name = value.name().strip_prefix(&prefix).unwrap_or(value.name()).to_lowercase();
        (name, value.number())
    });
    let known: Vec<_> = known.filter(|(name, _)| name != "unspecified").collect();
    let found = json.as_str().and_then(|text| known.iter().find(|(name, _)| name == text));
    let names = || known.iter().map(|(name, _)| name.as_str()).collect::<Vec<_>>().join(", ");
    found
        .map(|(_, number)| Field::EnumNumber(*number))
        .ok_or_else(|| ConvertError::new("", format!("must be one of: {}", names())))
}
