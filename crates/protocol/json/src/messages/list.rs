//! Lists as JSON: their pagination.
//!
//! Any list takes `page_size` and `page_token` next to its own fields. With either, the call goes to
//! `ListService.Page`, and its response has `next_page_token` next to its own fields.

use prost_reflect::{FieldDescriptor, MessageDescriptor};
use quorate_proto::ConvertError;
use serde_json::{Map, Value};

use super::{request, response, wire::Fields};

pub(super) const GRPC_PATH: &str = "/quorate.v1.ListService/Page";
pub(super) const PAGE_FIELDS: [&str; 2] = ["page_size", "page_token"];
/// The number of the field `ListPageResponse.next_page_token`.
const NEXT_PAGE_TOKEN: u32 = 1;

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
    json: &mut Vec<u8>,
    field: &FieldDescriptor,
    output: &MessageDescriptor,
    encoded: &[u8],
) -> Result<(), ConvertError> {
    let page = Fields::of(encoded)?;
    let token = page.value(NEXT_PAGE_TOKEN).text()?;
    response::object(json, output, page.value(field.number()).bytes(), Some(token))
}
