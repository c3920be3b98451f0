//! Payloads as JSON values of the line protocol. No IO.
//!
//! A JSON object or array is passed as such, other text as a string, and binary data as `{"base64": "..."}`.
//!
//! Invariant: payloads are copied token by token and never parsed into numbers or maps, so digits and member order
//! survive, at any depth. Only whitespace and the spelling of string escapes are normalized.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use serde::de::IgnoredAny;
use serde_json::{Value, value::RawValue};

use crate::message::Message;

/// Deeper input is passed as a string, because it would crash recursive parsers such as Python's.
const DEPTH_MAX: usize = 500;

/// Encodes a message as a request line. Shell scripts rely on the order of the fields.
pub(super) fn request(id: u64, message: &Message, state: Option<&Bytes>) -> String {
    let (data, key) = (encode(&message.data, DEPTH_MAX), encode(&message.key, DEPTH_MAX));
    let state = state.map(|state| format!(",\"state\":{}", encode(state, usize::MAX)));
    let timer = message.timer().map(|name| format!(",\"timer\":{}", Value::from(name)));
    let (state, timer) = (state.unwrap_or_default(), timer.unwrap_or_default());
    format!("{{\"data\":{data},\"id\":{id},\"key\":{key}{state}{timer}}}\n")
}

/// Encodes a payload as programs receive it.
#[cfg(feature = "nats")]
pub(crate) fn encode_payload(bytes: &[u8]) -> String {
    encode(bytes, DEPTH_MAX - 1)
}

/// Whether a text is a valid JSON object or array.
pub(super) fn is_document(text: &str) -> bool {
    text.trim_start().starts_with(['{', '[']) && serde_json::from_str::<IgnoredAny>(text).is_ok()
}

/// Decodes the payload from a value in a reply. `input` is the payload that the program received.
pub(super) fn payload(value: &RawValue, input: &[u8]) -> serde_json::Result<Bytes> {
    if value.get().starts_with('"') {
        return serde_json::from_str::<String>(value.get()).map(Bytes::from);
    }
    let text = compact(value.get());
    // A document that merely looks like encoded bytes stays a document when it is passed on.
    let is_input = || str::from_utf8(input).is_ok_and(|input| compact(input) == text);
    let encoded = text.strip_prefix("{\"base64\":\"").and_then(|it| it.strip_suffix("\"}"));
    let decoded = encoded.and_then(|it| STANDARD.decode(it).ok()).filter(|_| !is_input());
    Ok(decoded.map_or_else(|| text.into(), Bytes::from))
}

/// Decodes a message key. Equal values must map to the same instance and the same saved state, so
/// keys are canonical, with sorted members, unless that would round a number.
pub(super) fn key(value: &RawValue) -> serde_json::Result<Bytes> {
    let is_big_integer = |token: &str| {
        token.bytes().all(|it| it.is_ascii_digit() || it == b'-')
            && token.parse::<i64>().is_err()
            && token.parse::<u64>().is_err()
    };
    if !value.get().starts_with('"')
        && !tokens(value.get()).any(|(_, token)| is_big_integer(token))
        && let Ok(parsed) = serde_json::from_str::<Value>(value.get())
    {
        return payload(&serde_json::value::to_raw_value(&parsed)?, b"");
    }
    payload(value, b"")
}

/// Rewrites JSON as release 0.1 did, with sorted members.
pub(super) fn canonical(json: &[u8]) -> Option<Bytes> {
    serde_json::from_slice::<Value>(json).ok().map(|value| value.to_string().into())
}

/// Splits JSON, valid or not, into strings, punctuation and bare words, each with the number of brackets around it.
pub(super) fn tokens(mut rest: &str) -> impl Iterator<Item = (usize, &str)> {
    let mut depth = 0_usize;
    std::iter::from_fn(move || {
        rest = rest.trim_ascii_start();
        let (&first, after) = rest.as_bytes().split_first()?;
        let is_punctuation = |byte| matches!(byte, b'{' | b'}' | b'[' | b']' | b':' | b',');
        let length = if first == b'"' {
            let mut is_escaped = false;
            let ends = |&byte: &u8| {
                let ends = byte == b'"' && !is_escaped;
                is_escaped = byte == b'\\' && !is_escaped;
                ends
            };
            after.iter().position(ends).map(|at| at + 2)
        } else if is_punctuation(first) {
            Some(1)
        } else {
            rest.bytes().position(|it| is_punctuation(it) || it == b'"' || it.is_ascii_whitespace())
        };
        let token;
        (token, rest) = rest.split_at(length.unwrap_or(rest.len()));
        let own = depth.saturating_sub(usize::from(matches!(first, b'}' | b']')));
        depth = own + usize::from(matches!(first, b'{' | b'['));
        Some((own, token))
    })
}

fn encode(bytes: &[u8], depth_max: usize) -> String {
    let is_shallow = |text| bytes.len() <= depth_max || tokens(text).all(|it| it.0 <= depth_max);
    match str::from_utf8(bytes) {
        Ok(text) if is_document(text) && is_shallow(text) => compact(text),
        Ok(text) => Value::from(text).to_string(),
        Err(_) => format!("{{\"base64\":\"{}\"}}", STANDARD.encode(bytes)),
    }
}

fn compact(text: &str) -> String {
    let mut compact = String::with_capacity(text.len());
    for (_, token) in tokens(text) {
        // Python escapes all non-ASCII text, which would hide it from a `grep` downstream.
        match token.contains('\\').then(|| serde_json::from_str::<Value>(token)) {
            Some(Ok(string)) => compact.push_str(&string.to_string()),
            _ => compact.push_str(token),
        }
    }
    compact
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::{MessageId, Origin};

    fn raw(text: &str) -> &RawValue {
        serde_json::from_str(text).unwrap()
    }

    #[test]
    fn payloads_survive_a_round_trip() {
        let deep = [200, 100_000].map(|depth| "[".repeat(depth) + &"]".repeat(depth));
        let texts = [
            r#"{"z":1.10,"a":[25000000000000000001,1e400,-0,945.2706955539223],"z":null}"#,
            r#"["a \" b\\"," é ","\ud800"]"#,
            r#"{"base64":"aGk="}"#,
            "text",
            "12",
            "null",
            "",
            "{no json",
            "[NaN]",
            &deep[0],
            &deep[1],
        ];
        for data in texts.map(str::as_bytes).into_iter().chain([&[0xff, 1][..]]) {
            assert_eq!(payload(raw(&encode(data, DEPTH_MAX)), data).unwrap(), data);
        }
        assert_eq!(payload(raw(&deep[1]), b"").unwrap(), deep[1]);
        assert_eq!(payload(raw(r#"{"base64": "aGk="}"#), b"").unwrap(), "hi");
    }

    #[test]
    fn a_request_is_one_compact_line() {
        let (id, key, origin) = (MessageId(1), Bytes::from("k"), Origin::default());
        let message = Message { id, key, data: "{\"\\u00e9\":\r\n 1}".into(), origin, hops: 1 };
        let expected = "{\"data\":{\"é\":1},\"id\":7,\"key\":\"k\",\"state\":\"5\"}\n";
        assert_eq!(request(7, &message, Some(&"5".into())), expected);
    }

    #[test]
    fn keys_are_canonical_but_never_rounded() {
        assert_eq!(key(raw(r#"{"b": 1.50, "a": 2}"#)).unwrap(), r#"{"a":2,"b":1.5}"#);
        assert_eq!(key(raw("25000000000000000001")).unwrap(), "25000000000000000001");
    }
}
