//! Takes the key of a source's message from a field of its JSON payload. No IO.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::Deserialize;
use serde_json::value::RawValue;

const ARRAY: &str = "the input looks like a JSON array, but each line must be one JSON value (JSON Lines): \
                     convert it with `jq -c '.[]'`";

/// A path such as `user.id`, or a JSON Pointer (RFC 6901) such as `/user/id`.
#[derive(Debug, Clone, Deserialize)]
#[serde(try_from = "String")]
pub(crate) struct KeyField {
    text: String,
    path: Vec<String>,
}

impl TryFrom<String> for KeyField {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        let path: Vec<String> = match text.strip_prefix('/') {
            Some(rest) => {
                rest.split('/').map(|it| it.replace("~1", "/").replace("~0", "~")).collect()
            }
            None => text.split('.').map(Into::into).collect(),
        };
        if path.iter().any(String::is_empty) {
            return Err("key_field must be a path such as \"user.id\"");
        }
        Ok(Self { text, path })
    }
}

impl KeyField {
    /// Extracts the key: a string without its quotes, or a number or boolean verbatim.
    ///
    /// # Errors
    /// Fails with the reason if the payload has no usable key.
    pub(super) fn key(&self, data: &[u8]) -> Result<Bytes, String> {
        let failed = |why: &str| format!("key_field {:?}: {why}", self.text);
        let or_array = |why: &str| match data.trim_ascii() {
            [b'[', ..] | [.., b']'] | [.., b'}', b','] => failed(&format!("{why}; {ARRAY}")),
            _ => failed(why),
        };
        let not_json = |error| or_array(&format!("the message is not JSON: {error}"));
        let mut value: &RawValue = serde_json::from_slice(data).map_err(not_json)?;
        for name in &self.path {
            value = member(value, name).ok_or_else(|| or_array("the message has no such field"))?;
        }
        match value.get().as_bytes() {
            [b'"', ..] => {
                serde_json::from_str::<String>(value.get()).map(Bytes::from).map_err(not_json)
            }
            [b'{' | b'[' | b'n', ..] => {
                Err(failed("the field must be a string, number or boolean"))
            }
            text => Ok(Bytes::copy_from_slice(text)),
        }
    }
}

fn member<'a>(value: &'a RawValue, name: &str) -> Option<&'a RawValue> {
    let text = value.get();
    if text.starts_with('[') {
        return serde_json::from_str::<Vec<&RawValue>>(text)
            .ok()?
            .get(name.parse::<usize>().ok()?)
            .copied();
    }
    serde_json::from_str::<BTreeMap<String, &RawValue>>(text).ok()?.remove(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(path: &str, data: &str) -> Result<Bytes, String> {
        KeyField::try_from(path.to_owned())?.key(data.as_bytes())
    }

    #[test]
    fn scalars_are_keys() {
        for (path, data, expected) in [
            ("user.id", r#" {"a": [1], "user": {"id": "\u00e9"}} "#, "é"),
            ("id", r#"{"id": 123456789012345678901234567890}"#, "123456789012345678901234567890"),
            ("items.1.ok", r#"{"items": [0, {"ok": true}]}"#, "true"),
            ("/a.b/c~1d", r#"{"a.b": {"c/d": 7}}"#, "7"),
        ] {
            assert_eq!(key(path, data).unwrap(), expected);
        }
    }

    #[test]
    fn everything_else_has_a_reason() {
        for (path, data, why) in [
            ("a..b", "{}", "must be a path"),
            ("", "{}", "must be a path"),
            ("id", "", "not JSON"),
            ("id", r#"{"id": 1} more"#, "not JSON"),
            ("id", "7", "no such field"),
            ("id", r#"[{"id": 1}, {"id": 2}]"#, "a JSON array"),
            ("id", "[", "a JSON array"),
            ("id", r#"  {"id": 1},"#, "a JSON array"),
            ("user.id", r#"{"user": "ann"}"#, "no such field"),
            ("id", r#"{"id": null}"#, "must be a string"),
            ("id", r#"{"id": {}}"#, "must be a string"),
        ] {
            assert!(key(path, data).unwrap_err().contains(why), "{path} of {data}");
        }
    }
}
