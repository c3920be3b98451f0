//! A TOML or JSON document as one tree of values, with positions where the parser provides them.
//!
//! Invariants: integers are kept exactly; the keys of a table are unique. Must not know the
//! document's schema.

use std::fmt;

use quorate_core::internal::invisible_character;
use serde::{
    Deserialize, Deserializer,
    de::{Error as _, MapAccess, SeqAccess, Visitor},
};
use toml::{Spanned, de::DeValue};

use super::error::Position;

/// The maximum length of the text that a syntax error quotes.
const FOUND_CHARS_MAX: usize = 40;

/// A value and the byte offset at which it starts.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Node {
    pub(super) offset: Option<usize>,
    pub(super) value: Value,
}

#[derive(Debug, Clone, PartialEq)]
pub(super) enum Value {
    Null,
    Boolean(bool),
    Integer(i128),
    Float(f64),
    Text(String),
    List(Vec<Node>),
    Table(Vec<Entry>),
    /// An out-of-range number or a date, as written in the file.
    Other(String),
}

/// A key of a table with its value.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Entry {
    pub(super) key: String,
    pub(super) offset: Option<usize>,
    pub(super) node: Node,
}

/// The text is not valid TOML or JSON.
#[derive(Debug)]
pub(super) struct SyntaxError {
    pub(super) position: Position,
    pub(super) message: String,
}

impl Node {
    pub(super) fn from_toml(text: &str) -> Result<Self, SyntaxError> {
        let (table, errors) = toml::de::DeTable::parse_recoverable(text);
        // The parser recovers from errors; the first one in the text causes the others.
        let start = |error: &toml::de::Error| error.span().map_or(0, |span| span.start);
        if let Some(first) = errors.iter().min_by_key(|error| start(error)) {
            let position = Position::of(text, start(first));
            let found = match first.span().and_then(|span| text.get(span)) {
                Some(part) if !part.is_empty() => part,
                _ => token_at(text, start(first)),
            };
            let remark = invisible_character(text, start(first)).map(|it| format!("; {it}"));
            let message = with_found(first.message(), found) + &remark.unwrap_or_default();
            return Err(SyntaxError { position, message });
        }
        let root = Spanned::new(table.span(), DeValue::Table(table.into_inner()));
        Ok(Self { offset: None, ..Self::of_toml(root) })
    }

    fn of_toml(spanned: Spanned<DeValue<'_>>) -> Self {
        let offset = Some(spanned.span().start);
        let value = match spanned.into_inner() {
            DeValue::String(text) => Value::Text(text.into_owned()),
            DeValue::Integer(number) => {
                match i128::from_str_radix(number.as_str(), number.radix()) {
                    Ok(number) => Value::Integer(number),
                    Err(_) => Value::Other(number.as_str().to_owned()),
                }
            }
            DeValue::Float(number) => match number.as_str().parse() {
                Ok(number) => Value::Float(number),
                Err(_) => Value::Other(number.as_str().to_owned()),
            },
            DeValue::Boolean(value) => Value::Boolean(value),
            DeValue::Datetime(date) => Value::Other(date.to_string()),
            DeValue::Array(list) => Value::List(list.into_iter().map(Self::of_toml).collect()),
            DeValue::Table(table) => {
                let entry = |(key, value): (Spanned<_>, _)| Entry {
                    offset: Some(key.span().start),
                    key: std::borrow::Cow::into_owned(key.into_inner()),
                    node: Self::of_toml(value),
                };
                Value::Table(table.into_iter().map(entry).collect())
            }
        };
        Self { offset, value }
    }

    pub(super) fn from_json(text: &str) -> Result<Self, SyntaxError> {
        serde_json::from_str(text).map_err(|error| json_error(text, &error))
    }
}

fn json_error(text: &str, error: &serde_json::Error) -> SyntaxError {
    let full = error.to_string();
    let message = full.rsplit_once(" at line ").map_or(&*full, |(message, _)| message);
    // The parser's column counts bytes, and is 0 right after a line break.
    let lines = text.split_inclusive('\n').take(error.line().saturating_sub(1));
    let line_start: usize = lines.map(str::len).sum();
    let at = (line_start + error.column()).saturating_sub(1);
    let message = match message {
        // A word such as `nan`, which begins like `null`. The parser may have stopped after it.
        "expected ident" => with_found("expected value", token_at(text, at.saturating_sub(1))),
        _ if !error.is_syntax() || message.contains("found") => message.to_owned(),
        _ => with_found(message, token_at(text, at)),
    };
    SyntaxError { position: Position::of(text, at.max(line_start)), message }
}

/// Returns the word or number around byte `offset`, or else the character there. Empty at the end
/// of the text.
fn token_at(text: &str, offset: usize) -> &str {
    let of_word = |it: char| it.is_alphanumeric() || "+-._".contains(it);
    let offset = (0..=offset).rfind(|at| text.is_char_boundary(*at)).unwrap_or(0);
    let (before, rest) = text.split_at(offset);
    match rest.chars().next() {
        Some(first) if of_word(first) => {
            let end = text.len() - rest.trim_start_matches(of_word).len();
            &text[before.trim_end_matches(of_word).len()..end]
        }
        first => &rest[..first.map_or(0, char::len_utf8)],
    }
}

/// Appends the offending text to a parser's message. Invisible characters are shown by name or code
/// point.
fn with_found(message: &str, found: &str) -> String {
    let is_invisible = |it: char| !it.is_ascii_graphic() && it.escape_debug().len() > 1;
    let found = match found.chars().next() {
        None => "the end of the file".to_owned(),
        Some('\n' | '\r') => "the end of the line".to_owned(),
        Some(it) if is_invisible(it) => format!("U+{:04X}", u32::from(it)),
        Some(_) => {
            let visible = found.chars().take_while(|it| !is_invisible(*it));
            let shown: String = visible.take(FOUND_CHARS_MAX).collect();
            format!("`{shown}{}`", if shown.len() < found.len() { "..." } else { "" })
        }
    };
    format!("{message}, found {found}")
}

impl<'de> Deserialize<'de> for Node {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let value = deserializer.deserialize_any(JsonVisitor)?;
        Ok(Self { offset: None, value })
    }
}

struct JsonVisitor;

impl<'de> Visitor<'de> for JsonVisitor {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Value, E> {
        Ok(Value::Boolean(value))
    }

    fn visit_i64<E>(self, number: i64) -> Result<Value, E> {
        Ok(Value::Integer(number.into()))
    }

    fn visit_u64<E>(self, number: u64) -> Result<Value, E> {
        Ok(Value::Integer(number.into()))
    }

    fn visit_f64<E>(self, number: f64) -> Result<Value, E> {
        Ok(Value::Float(number))
    }

    fn visit_str<E>(self, text: &str) -> Result<Value, E> {
        Ok(Value::Text(text.to_owned()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Value, A::Error> {
        let mut list = Vec::new();
        while let Some(item) = items.next_element()? {
            list.push(item);
        }
        Ok(Value::List(list))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Value, A::Error> {
        let mut table = Vec::new();
        while let Some((key, node)) = entries.next_entry::<String, Node>()? {
            table.push(Entry { key, offset: None, node });
        }
        table.sort_by(|a, b| a.key.cmp(&b.key));
        if let Some(twice) = table.windows(2).find(|two| two[0].key == two[1].key) {
            return Err(A::Error::custom(format_args!("duplicate key {:?}", twice[0].key)));
        }
        Ok(Value::Table(table))
    }
}
