//! Converts encoded response messages to JSON text.
//!
//! A response's header is flattened into its other fields, like `revision` with `--output json`.
//! Unset fields are null, and a oneof shows only the variant that is set. An object's fields are sorted by name.
//! A message that holds a record is the exception: it is decoded, and written as the row that the command line shows too.
//!
//! Invariant: the text is written straight from the encoding. A decoded message or a tree of JSON values would take many
//! times the memory of the text, and most of the time of a large list.

use std::collections::BTreeMap;

use base64::{Engine as _, prelude::BASE64_STANDARD};
use prost::encoding::WireType;
use prost_reflect::{EnumDescriptor, FieldDescriptor, Kind, MessageDescriptor};
use quorate_proto::{ConvertError, v1};
use serde_json::{Map, Value, json};

use super::{
    event::resume_token,
    rows,
    shape::{Shape, enum_prefix, is_hex},
    wire::{Encoded, Fields, malformed},
    write,
};
use crate::{
    bytes_field::BASE64_SUFFIX,
    values::{GrantRow, view},
};

/// The field of a page that is not one of its list's.
const PAGE_TOKEN: &str = "next_page_token";

/// A field of a JSON object, before it is written.
enum Member<'a> {
    /// A field, and the message that it is a part of.
    Field(FieldDescriptor, &'a Fields<'a>),
    Null(FieldDescriptor),
    PageToken(&'a str),
}

impl Member<'_> {
    fn name(&self) -> &str {
        match self {
            Self::Field(field, _) | Self::Null(field) => field.name(),
            Self::PageToken(_) => PAGE_TOKEN,
        }
    }
}

/// Appends a message as JSON.
pub(super) fn message(
    json: &mut Vec<u8>,
    descriptor: &MessageDescriptor,
    encoded: &[u8],
) -> Result<(), ConvertError> {
    match Shape::of(descriptor) {
        Shape::Id => {
            let id: v1::SessionId = typed(encoded)?;
            write(json, &format_args!("{}.{}", id.restore, id.revision));
        }
        Shape::Amounts | Shape::Names => {
            let only = descriptor.fields().next().ok_or_else(|| malformed("there is no field"))?;
            field(json, &only, &Fields::of(encoded)?)?;
        }
        Shape::AmountsOrNames => write(json, &amounts_or_names(typed(encoded)?)),
        Shape::Document => {
            let document = serde_json::from_str(&typed::<v1::NetworkOptions>(encoded)?.json);
            write::<Value>(json, &document.map_err(malformed)?);
        }
        Shape::Resume => write(json, &resume_token(&typed(encoded)?)),
        Shape::Fields | Shape::Key | Shape::Selector => match descriptor.name() {
            "Record" => rows::listed(json, typed(encoded)?)?,
            "WorkerSummary" => rows::worker(json, typed(encoded)?)?,
            "PoolSummary" => rows::pool(json, typed(encoded)?)?,
            "Route" => write(json, &view::route(&typed::<v1::Route>(encoded)?.try_into()?)),
            "Grant" => write(json, &GrantRow::new(&typed::<v1::Grant>(encoded)?.try_into()?)),
            "Path" => write(json, &view::path(&typed::<v1::Path>(encoded)?.try_into()?)),
            _ => object(json, descriptor, encoded, None)?,
        },
    }
    Ok(())
}

fn amounts_or_names(resources: v1::WorkerResources) -> Map<String, Value> {
    let amounts = resources.amounts.into_iter().map(|(name, amount)| (name, json!(amount)));
    let units = resources.units.into_iter().map(|(name, units)| (name, json!(units.names)));
    amounts.chain(units).collect()
}

/// Appends a message as an object of its fields. A page of a list also has the token of the next page.
pub(super) fn object(
    json: &mut Vec<u8>,
    descriptor: &MessageDescriptor,
    encoded: &[u8],
    next_page_token: Option<&str>,
) -> Result<(), ConvertError> {
    let fields = Fields::of(encoded)?;
    let header = header(descriptor, &fields)?;
    let nulls = if descriptor.name() == "OwnedShard" { unused(descriptor, &fields) } else { &[] };

    let mut members = Vec::with_capacity(descriptor.fields().len());
    for field in descriptor.fields() {
        let is_unset = field.supports_presence() && fields.get(field.number()).is_none();
        if is_unset && field.containing_oneof().is_some_and(|choice| !choice.is_synthetic()) {
            continue;
        }
        match &header {
            _ if is_unset || nulls.contains(&field.name()) => members.push(Member::Null(field)),
            Some((kind, header)) if field.name() == "header" => {
                members.extend(kind.fields().map(|field| Member::Field(field, header)));
            }
            _ => members.push(Member::Field(field, &fields)),
        }
    }
    members.extend(next_page_token.map(Member::PageToken));
    members.sort_unstable_by(|a, b| a.name().cmp(b.name()));

    joined(json, *b"{}", &members, member)
}

/// Returns the fields of a response's header, if it has one.
fn header<'a>(
    descriptor: &MessageDescriptor,
    fields: &Fields<'a>,
) -> Result<Option<(MessageDescriptor, Fields<'a>)>, ConvertError> {
    if let Some(field) = descriptor.get_field_by_name("header")
        && let Kind::Message(kind) = field.kind()
        && let Some(header) = fields.get(field.number())
    {
        return Ok(Some((kind, Fields::of(header.bytes())?)));
    }
    Ok(None)
}

/// Returns the fields that an `OwnedShard` does not use. It has either a name or a number, and 0 would look like a number.
fn unused(shard: &MessageDescriptor, fields: &Fields<'_>) -> &'static [&'static str] {
    let name = shard.get_field_by_name("name").map(|name| fields.value(name.number()).bytes());
    if name.is_none_or(<[u8]>::is_empty) { &["name"] } else { &["shard", "shard_count"] }
}

fn member(json: &mut Vec<u8>, member: &Member<'_>) -> Result<(), ConvertError> {
    // The name of a field needs no escapes.
    json.push(b'"');
    json.extend_from_slice(member.name().as_bytes());
    if let Member::Field(field, fields) = member
        && field.kind() == Kind::Bytes
        && !field.is_list()
        && let value = fields.value(field.number())
        && value.text().is_err()
    {
        for part in [BASE64_SUFFIX, "\":\"", &BASE64_STANDARD.encode(value.bytes()), "\""] {
            json.extend_from_slice(part.as_bytes());
        }
        return Ok(());
    }

    json.extend_from_slice(b"\":");
    match member {
        Member::Field(descriptor, fields) => {
            field(json, descriptor, fields).map_err(|error| error.within(descriptor.name()))?;
        }
        Member::Null(_) => write(json, &()),
        Member::PageToken(token) => write(json, token),
    }
    Ok(())
}

/// Appends the value of one of a message's fields.
fn field(
    json: &mut Vec<u8>,
    field: &FieldDescriptor,
    fields: &Fields<'_>,
) -> Result<(), ConvertError> {
    let kind = field.kind();
    let values = fields.all(field.number());
    match &kind {
        Kind::Message(entry) if field.is_map() => map(json, entry, values),
        _ if field.is_packed() => {
            let numbers = unpacked(&kind, values)?;
            joined(json, *b"[]", numbers, |json, number| single(json, field, &kind, number))
        }
        _ if field.is_list() => {
            joined(json, *b"[]", values, |json, value| single(json, field, &kind, value))
        }
        _ => single(json, field, &kind, fields.value(field.number())),
    }
}

fn map<'a>(
    json: &mut Vec<u8>,
    entry: &MessageDescriptor,
    entries: impl Iterator<Item = Encoded<'a>>,
) -> Result<(), ConvertError> {
    let key_field = entry.map_entry_key_field();
    let value_field = entry.map_entry_value_field();
    let mut sorted = BTreeMap::new();
    for entry in entries {
        let entry = Fields::of(entry.bytes())?;
        let key = entry.value(key_field.number());
        let key = match key_field.kind() {
            Kind::String => key.text()?.to_owned(),
            kind => number(&kind, key.number()).to_string(),
        };
        sorted.insert(key, entry.value(value_field.number()));
    }

    joined(json, *b"{}", sorted, |json, (key, value)| {
        write(json, &key);
        json.push(b':');
        single(json, &value_field, &value_field.kind(), value)
    })
}

/// Returns the numbers of a packed list.
fn unpacked<'a>(
    kind: &Kind,
    parts: impl Iterator<Item = Encoded<'a>>,
) -> Result<Vec<Encoded<'a>>, ConvertError> {
    let wire_type = match kind {
        Kind::Double | Kind::Fixed64 | Kind::Sfixed64 => WireType::SixtyFourBit,
        Kind::Float | Kind::Fixed32 | Kind::Sfixed32 => WireType::ThirtyTwoBit,
        _ => WireType::Varint,
    };
    let mut numbers = Vec::new();
    for part in parts {
        let Encoded::Bytes(mut rest) = part else {
            numbers.push(part);
            continue;
        };
        while !rest.is_empty() {
            numbers.push(Encoded::read(wire_type, &mut rest)?);
        }
    }
    Ok(numbers)
}

/// Appends one value of a field.
fn single(
    json: &mut Vec<u8>,
    field: &FieldDescriptor,
    kind: &Kind,
    value: Encoded<'_>,
) -> Result<(), ConvertError> {
    match kind {
        Kind::Message(inner) if inner.name() == "Record" && is_of_store(field) => {
            rows::stored(json, typed(value.bytes())?)?;
        }
        Kind::Message(inner) => message(json, inner, value.bytes())?,
        Kind::String => write(json, value.text()?),
        Kind::Bytes => write(json, &String::from_utf8_lossy(value.bytes())),
        Kind::Uint64 | Kind::Fixed64 if is_hex(field.name()) => {
            write(json, &format_args!("{:016x}", value.number()));
        }
        _ => write(json, &number(kind, value.number())),
    }
    Ok(())
}

/// Returns whether a field belongs to `StoreService`, whose records can be of any kind.
fn is_of_store(field: &FieldDescriptor) -> bool {
    field.parent_file().name() == "quorate/v1/store.proto"
}

#[expect(clippy::cast_possible_truncation, reason = "a field of 32 bits has no more")]
fn number(kind: &Kind, bits: u64) -> Value {
    match kind {
        Kind::Bool => (bits != 0).into(),
        Kind::Int32 | Kind::Sfixed32 => (bits as i32).into(),
        Kind::Int64 | Kind::Sfixed64 => bits.cast_signed().into(),
        Kind::Sint32 | Kind::Sint64 => {
            ((bits >> 1).cast_signed() ^ -(bits & 1).cast_signed()).into()
        }
        Kind::Float => f32::from_bits(bits as u32).into(),
        Kind::Double => f64::from_bits(bits).into(),
        Kind::Enum(descriptor) => enum_value(descriptor, bits as i32),
        _ => bits.into(),
    }
}

/// Converts an enum value, such as `EVENT_TYPE_SNAPSHOT_END` to `snapshot_end`. An unspecified
/// value becomes null, and an unknown one stays a number.
fn enum_value(descriptor: &EnumDescriptor, number: i32) -> Value {
    let Some(found) = descriptor.get_value(number) else { return number.into() };
    let name = found.name().to_owned();
    let word = name.strip_prefix(&enum_prefix(descriptor)).unwrap_or(&name).to_lowercase();
    if word == "unspecified" { Value::Null } else { word.into() }
}

/// Appends items between two brackets, with commas between them.
fn joined<T>(
    json: &mut Vec<u8>,
    [open, close]: [u8; 2],
    items: impl IntoIterator<Item = T>,
    mut write_item: impl FnMut(&mut Vec<u8>, T) -> Result<(), ConvertError>,
) -> Result<(), ConvertError> {
    json.push(open);
    for (position, item) in items.into_iter().enumerate() {
        if position > 0 {
            json.push(b',');
        }
        write_item(json, item)?;
    }
    json.push(close);
    Ok(())
}

fn typed<T: prost::Message + Default>(encoded: &[u8]) -> Result<T, ConvertError> {
    T::decode(encoded).map_err(malformed)
}
