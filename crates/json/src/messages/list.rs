//! Lists as JSON: their pagination, and their conversion one item at a time.
//!
//! Any list takes `page_size` and `page_token` next to its own fields. With either, the call goes to
//! `ListService.Page`, and its response has `next_page_token` next to its own fields.

use std::collections::BTreeMap;

use prost::{
    DecodeError, Message as _,
    encoding::{DecodeContext, decode_key, skip_field},
};
use prost_reflect::{DynamicMessage, FieldDescriptor, MessageDescriptor};
use quorate_proto::ConvertError;
use serde_json::{Map, Value};

use super::{request, response, text};

pub(super) const GRPC_PATH: &str = "/quorate.v1.ListService/Page";
pub(super) const PAGE_FIELDS: [&str; 2] = ["page_size", "page_token"];

/// Returns the field of `ListPageRequest` for a request, if it is that of a list.
pub(super) fn field_for(input: &MessageDescriptor) -> Option<FieldDescriptor> {
    let page = input.parent_pool().get_message_by_name("quorate.v1.ListPageRequest")?;
    page.fields().find(|field| field.kind().as_message() == Some(input))
}

/// Encodes a list's request, wrapped in a `ListPageRequest`.
pub(super) fn page_request(
    field: &FieldDescriptor,
    input: &MessageDescriptor,
    json: &Value,
) -> Result<Vec<u8>, ConvertError> {
    let given = json.as_object().cloned().unwrap_or_default().into_iter();
    let (page, list): (Map<_, _>, Map<_, _>) =
        given.partition(|(name, _)| PAGE_FIELDS.contains(&name.as_str()));
    let mut page = request::from_value(field.parent_message(), &page.into())?;
    let list = request::from_value(input, &list.into())?;
    prost::encoding::bytes::encode(field.number(), &list, &mut page);
    Ok(page)
}

/// Converts a `ListPageResponse`, which has the list under the same field number as the request.
pub(super) fn page_response(
    field: &FieldDescriptor,
    output: &MessageDescriptor,
    mut encoded: &[u8],
) -> Result<String, ConvertError> {
    let (mut list, mut rest) = (&[][..], Vec::new());
    while !encoded.is_empty() {
        let (number, mut bytes) = next_field(&mut encoded).map_err(malformed)?;
        if number == field.number() {
            decode_key(&mut bytes)
                .and_then(|_| prost::decode_length_delimiter(&mut bytes))
                .map_err(malformed)?;
            list = bytes;
        } else {
            rest.extend(bytes);
        }
    }
    let page = quorate_proto::v1::ListPageResponse::decode(&rest[..]).map_err(malformed)?;
    itemwise(output, list, Some(page.next_page_token))
}

/// Converts a list's response one item at a time, since a tree of JSON values takes many times the
/// memory of its text.
pub(super) fn itemwise(
    output: &MessageDescriptor,
    mut encoded: &[u8],
    next_page_token: Option<String>,
) -> Result<String, ConvertError> {
    let decode = |bytes: &[u8]| DynamicMessage::decode(output.clone(), bytes).map_err(malformed);
    let (mut lists, mut rest) = (BTreeMap::<String, Vec<&[u8]>>::new(), Vec::new());
    while !encoded.is_empty() {
        let (number, bytes) = next_field(&mut encoded).map_err(malformed)?;
        match output.get_field(number).filter(|it| it.is_list() && !it.is_packed()) {
            Some(field) => lists.entry(field.name().to_owned()).or_default().push(bytes),
            None => rest.extend(bytes),
        }
    }
    let mut object = response::message(&decode(&rest)?)?;
    if let Some(token) = next_page_token {
        object["next_page_token"] = token.into();
    }
    let mut json = String::from("{");
    for (at, (name, value)) in object.as_object().into_iter().flatten().enumerate() {
        json += &format!("{}{}:", if at == 0 { "" } else { "," }, text(name));
        let Some(items) = lists.get(name) else {
            json += &text(value);
            continue;
        };
        for (at, item) in items.iter().enumerate() {
            json.push(if at == 0 { '[' } else { ',' });
            json += &text(&response::message(&decode(item)?)?[name][0]);
        }
        json.push(']');
    }
    Ok(json + "}")
}

/// Splits off the next field of an encoded message: its number, and its bytes including the tag.
fn next_field<'a>(encoded: &mut &'a [u8]) -> Result<(u32, &'a [u8]), DecodeError> {
    let all = *encoded;
    let (number, wire_type) = decode_key(encoded)?;
    skip_field(wire_type, number, encoded, DecodeContext::default())?;
    Ok((number, &all[..all.len() - encoded.len()]))
}

pub(super) fn malformed(error: DecodeError) -> ConvertError {
    ConvertError::new("", error.to_string())
}
