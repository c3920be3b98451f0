//! Parses the exports of Quorate, etcd and Consul. Pure.
//!
//! | source | layout | an entry is recognized by | base64 |
//! | --- | --- | --- | --- |
//! | `kv export`, `kv list --output json` | one object per key | nothing else | `key_base64`, `value_base64` |
//! | `etcdctl get -w json` | an object with `header` and `kvs` | `mod_revision` | `key`, `value` |
//! | `consul kv export` | an array | the array, or `flags` | `value` |
//!
//! Invariant: whether text is base64 follows from the format, and is never guessed from the text. An array that may
//! be of another format is refused.

use std::{
    fmt,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use bytes::Bytes;
use quorate_core::internal::expiry::TTL_MS_MAX;
use serde_json::{Deserializer, Map, Value};

const FORMATS: &str =
    "expected the JSON of `quorate kv export`, `etcdctl get -w json` or `consul kv export`";

const PLAIN_ARRAY: &str = "the values of an array must be in base64, as from `consul kv export`, and these look \
     like plain text; if they are, convert the file with `jq -c '.[]'`, and otherwise with `jq 'map(.flags = 0)'`";

type Fields = Map<String, Value>;

/// The keys of a file, and what cannot be imported of it.
#[derive(Debug, Default)]
pub(super) struct Contents {
    pub(super) puts: Vec<Put>,
    /// The number of keys that were left out because they have expired.
    pub(super) expired: u64,
    /// The number of keys that were left out because they are bound to a lease of etcd.
    pub(super) leased: u64,
    /// The number of keys that lose their Consul flags.
    pub(super) flagged: u64,
}

#[derive(Debug)]
pub(super) struct Put {
    pub(super) position: Position,
    pub(super) key: Bytes,
    pub(super) value: Bytes,
    pub(super) expires_at: Option<SystemTime>,
}

/// The line on which a JSON document begins, and the number of an entry in its array.
#[derive(Debug, Clone, Copy)]
pub(super) struct Position {
    line: usize,
    entry: Option<usize>,
}

struct Parser {
    contents: Contents,
    position: Position,
    now: SystemTime,
}

/// Parses a sequence of JSON documents. An error begins with its position.
pub(super) fn parse(text: &[u8], now: SystemTime) -> Result<Contents, String> {
    let position = Position { line: 1, entry: None };
    let mut parser = Parser { contents: Contents::default(), position, now };
    let mut documents = Deserializer::from_slice(text).into_iter::<Value>();
    let mut counted = 0;
    loop {
        let start = text.len() - text[documents.byte_offset()..].trim_ascii_start().len();
        parser.position.line += text[counted..start].iter().filter(|it| **it == b'\n').count();
        parser.position.entry = None;
        counted = start;

        let parsed = match documents.next() {
            None => return Ok(parser.contents),
            Some(Ok(document)) => parser.document(document),
            Some(Err(error)) => Err(format!("{FORMATS}: {error}")),
        };
        parsed.map_err(|why| format!("{}: {why}", parser.position))?;
    }
}

impl Parser {
    fn document(&mut self, document: Value) -> Result<(), String> {
        let fields = match document {
            Value::Array(entries) if may_be_plain(&entries) => return Err(PLAIN_ARRAY.into()),
            Value::Array(entries) => return self.each(entries, Self::array_entry),
            Value::Object(fields) => fields,
            _ => return Err(FORMATS.into()),
        };
        let has = |name: &str| fields.contains_key(name);
        if has("kvs") || has("header") && !has("key") {
            self.etcd_response(fields)
        } else if has("flags") || has("mod_revision") {
            self.array_entry(fields)
        } else {
            self.own_entry(fields)
        }
    }

    fn each(
        &mut self,
        entries: Vec<Value>,
        parse_entry: fn(&mut Self, Fields) -> Result<(), String>,
    ) -> Result<(), String> {
        for (entry, number) in entries.into_iter().zip(1..) {
            self.position.entry = Some(number);
            let Value::Object(fields) = entry else { return Err(FORMATS.into()) };
            parse_entry(self, fields)?;
        }
        Ok(())
    }

    fn array_entry(&mut self, fields: Fields) -> Result<(), String> {
        match fields.contains_key("mod_revision") {
            true => self.etcd_entry(fields),
            false => self.consul_entry(fields),
        }
    }

    fn own_entry(&mut self, mut fields: Fields) -> Result<(), String> {
        let key = take_bytes(&mut fields, "key")?;
        let value = take_bytes(&mut fields, "value")?;
        let expires_at_ms = match fields.remove("expires_at_ms") {
            None | Some(Value::Null) => 0,
            Some(number) => number.as_u64().ok_or("expires_at_ms must be a whole number")?,
        };
        allow_only(&fields, &["created", "modified", "version"])?;

        let expires_at =
            (expires_at_ms > 0).then(|| UNIX_EPOCH + Duration::from_millis(expires_at_ms));
        if expires_at > Some(self.now + Duration::from_millis(TTL_MS_MAX)) {
            return Err("expires_at_ms is more than 100 years ahead".into());
        }
        self.push(key, value, expires_at)
    }

    fn etcd_response(&mut self, mut fields: Fields) -> Result<(), String> {
        let entries = match fields.remove("kvs") {
            Some(Value::Array(entries)) => entries,
            None if !is_set(fields.get("count")) => return Ok(()),
            _ => {
                return Err("expected the array kvs: run `etcdctl get` without --count-only".into());
            }
        };
        // etcd omits an empty value, so a list of keys would erase every value.
        if !entries.is_empty() && entries.iter().all(|it| it.get("value").is_none()) {
            return Err(
                "no key has a value: run `etcdctl get` without --keys-only; if all values \
                        are empty, convert the file with `jq -c '.kvs[]'`"
                    .into(),
            );
        }
        if fields.get("more") == Some(&Value::Bool(true)) {
            return Err("etcd has more keys than this file: run `etcdctl get` without --limit; \
                        to import only these, convert the file with `jq -c '.kvs[]'`"
                .into());
        }
        self.each(entries, Self::etcd_entry)
    }

    fn etcd_entry(&mut self, mut fields: Fields) -> Result<(), String> {
        let key = take_base64(&mut fields, "key")?;
        let value = take_base64(&mut fields, "value")?;
        allow_only(&fields, &["create_revision", "mod_revision", "version", "lease"])?;

        // Without its lease, a lock or a registration would stay forever.
        if is_set(fields.get("lease")) {
            self.contents.leased += 1;
            return Ok(());
        }
        self.push(key, value, None)
    }

    fn consul_entry(&mut self, mut fields: Fields) -> Result<(), String> {
        let key = take_bytes(&mut fields, "key")?;
        let value = take_base64(&mut fields, "value")?;
        allow_only(&fields, &["flags", "namespace", "partition"])?;

        self.contents.flagged += u64::from(is_set(fields.get("flags")));
        self.push(key, value, None)
    }

    fn push(
        &mut self,
        key: Bytes,
        value: Bytes,
        expires_at: Option<SystemTime>,
    ) -> Result<(), String> {
        if key.is_empty() {
            return Err("the key is empty".into());
        }
        if expires_at.is_some_and(|at| at <= self.now) {
            self.contents.expired += 1;
        } else {
            self.contents.puts.push(Put { position: self.position, key, value, expires_at });
        }
        Ok(())
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.entry {
            Some(entry) => write!(f, "entry {entry} of the JSON at line {}", self.line),
            None => write!(f, "line {}", self.line),
        }
    }
}

/// Returns whether nothing shows that an array's values are base64. Consul's own export has `flags`, but one that a script wrote
/// may not, and a word such as `blue` is valid base64 too. Padding shows it, and so does a value that decodes to text.
fn may_be_plain(entries: &[Value]) -> bool {
    let is_export = |it: &Value| it.get("flags").or(it.get("mod_revision")).is_some();
    let values = entries.iter().filter_map(|it| it.get("value")?.as_str());
    let values: Vec<_> = values.filter(|it| !it.is_empty()).collect();
    let is_encoded = |text: &&str| {
        BASE64_STANDARD
            .decode(text)
            .is_ok_and(|it| text.ends_with('=') || str::from_utf8(&it).is_ok())
    };
    !(values.is_empty() || entries.iter().any(is_export) || values.iter().any(is_encoded))
}

/// Returns whether a number is present and not 0. etcd's JSON gateway quotes its numbers.
fn is_set(number: Option<&Value>) -> bool {
    number.is_some_and(|it| !it.is_null() && *it != 0 && *it != "0")
}

fn allow_only(fields: &Fields, names: &[&str]) -> Result<(), String> {
    match fields.keys().find(|it| !names.contains(&it.as_str())) {
        Some(other) => Err(format!("unknown field {other:?}")),
        None => Ok(()),
    }
}

fn take_bytes(fields: &mut Fields, name: &str) -> Result<Bytes, String> {
    let encoded = format!("{name}_base64");
    match (fields.remove(name), fields.get(&encoded)) {
        (Some(Value::String(text)), None) => Ok(text.into()),
        (None, Some(Value::String(_))) => take_base64(fields, &encoded),
        _ => Err(format!("expected either {name} or {encoded}, as a string")),
    }
}

/// A field that is absent or null is empty.
fn take_base64(fields: &mut Fields, name: &str) -> Result<Bytes, String> {
    match fields.remove(name) {
        None | Some(Value::Null) => Ok(Bytes::new()),
        Some(Value::String(text)) => BASE64_STANDARD
            .decode(text)
            .map(Bytes::from)
            .map_err(|it| format!("{name} is not base64: {it}")),
        Some(_) => Err(format!("{name} must be a string in base64")),
    }
}
