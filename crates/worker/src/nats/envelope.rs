//! A message with its subject and headers, as one JSON object. No IO.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde_json::{Value, json};

use super::stream::Stored;
use crate::command::encode_payload;

/// `{"subject": …, "headers": {…}, "sequence": …, "data": …}`. The values of a repeated header are joined with commas.
pub(super) fn envelope(message: &Stored) -> Bytes {
    let mut headers = BTreeMap::<&str, String>::new();
    for (name, values) in message.headers.iter().flat_map(|it| it.iter()) {
        let values: Vec<&str> = values.iter().map(|it| it.as_str()).collect();
        headers.insert(name.as_ref(), values.join(", "));
    }
    let (subject, headers) = (Value::from(message.subject.as_str()), json!(headers));
    let (sequence, data) = (message.cursor.sequence, encode_payload(&message.data));
    format!(r#"{{"subject":{subject},"headers":{headers},"sequence":{sequence},"data":{data}}}"#)
        .into()
}
