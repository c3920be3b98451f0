//! Typed access to a document. Every error carries the field's path and the violated rule.
//!
//! A [`Field`] is a value with its path, which is formatted only on error. Must not know the
//! document's schema.

use std::{
    collections::BTreeMap,
    fmt::{self, Write as _},
};

use quorate_core::{
    Name, Resources,
    base::{
        amount::{self, InvalidAmount},
        units::Unit,
    },
    dataflow::network::RESOURCES_MAX,
};

use super::document::{Node, Value};

/// A field violates a rule.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Invalid {
    /// The field's byte offset, if the parser provides one.
    pub(super) offset: Option<usize>,
    pub(super) field: String,
    pub(super) rule: String,
}

/// A value with its path from the root.
#[derive(Debug, Clone, Copy)]
pub(super) struct Field<'d, 'p> {
    node: &'d Node,
    parent: Option<&'p Field<'d, 'p>>,
    segment: Segment<'d>,
}

#[derive(Debug, Clone, Copy)]
enum Segment<'d> {
    Root,
    Key(&'d str),
    Index(usize),
}

impl<'d, 'p> Field<'d, 'p> {
    /// Returns the field for the whole document.
    pub(super) fn root(node: &'d Node) -> Self {
        Self { node, parent: None, segment: Segment::Root }
    }

    /// Creates the error for this field violating `rule`.
    pub(super) fn invalid(&self, rule: impl Into<String>) -> Invalid {
        Invalid { offset: self.node.offset, field: self.path(), rule: rule.into() }
    }

    /// Formats the path, such as `processes[3].needs`. Empty for the whole document.
    pub(super) fn path(&self) -> String {
        let mut way: Vec<&Self> = Vec::new();
        let mut at = Some(self);
        while let Some(field) = at {
            way.push(field);
            at = field.parent;
        }
        way.iter().rev().fold(String::new(), |mut path, field| {
            push_segment(&mut path, field.segment);
            path
        })
    }

    fn mismatch(&self, expected: &str) -> Invalid {
        self.invalid(format!("must be {expected}, is {}", Shown(&self.node.value)))
    }

    /// Checks that this is a table with no keys other than `keys`.
    pub(super) fn only(&self, keys: &[&str]) -> Result<(), Invalid> {
        let Value::Table(entries) = &self.node.value else {
            return Err(self.mismatch("a table"));
        };
        match entries.iter().find(|entry| !keys.contains(&entry.key.as_str())) {
            Some(entry) => {
                let mut field = self.path();
                push_segment(&mut field, Segment::Key(&entry.key));
                let rule = format!("unknown key; known: {}", keys.join(", "));
                Err(Invalid { offset: entry.offset, field, rule })
            }
            None => Ok(()),
        }
    }

    /// Iterates over the keys and values of a table.
    pub(super) fn entries(
        &self,
    ) -> Result<impl Iterator<Item = (&'d str, Field<'d, '_>)>, Invalid> {
        match &self.node.value {
            Value::Table(entries) => Ok(entries.iter().map(|entry| {
                let segment = Segment::Key(&entry.key);
                (entry.key.as_str(), Field { node: &entry.node, parent: Some(self), segment })
            })),
            _ => Err(self.mismatch("a table")),
        }
    }

    /// Looks up a key in a table. A null value counts as absent.
    pub(super) fn optional(&self, key: &str) -> Result<Option<Field<'d, '_>>, Invalid> {
        let found = self.entries()?.find(|(found, _)| *found == key);
        Ok(found.map(|(_, field)| field).filter(|field| field.node.value != Value::Null))
    }

    /// Looks up a key in a table, and fails if it is absent.
    pub(super) fn required(&self, key: &str) -> Result<Field<'d, '_>, Invalid> {
        self.optional(key)?.ok_or_else(|| {
            let mut field = self.path();
            push_segment(&mut field, Segment::Key(key));
            Invalid { offset: self.node.offset, field, rule: "is missing".to_owned() }
        })
    }

    /// Iterates over the items of a list.
    pub(super) fn items(&self) -> Result<impl ExactSizeIterator<Item = Field<'d, '_>>, Invalid> {
        match &self.node.value {
            Value::List(items) => Ok(items.iter().enumerate().map(|(at, node)| Field {
                node,
                parent: Some(self),
                segment: Segment::Index(at),
            })),
            _ => Err(self.mismatch("a list")),
        }
    }

    pub(super) fn is_table(&self) -> bool {
        matches!(self.node.value, Value::Table(_))
    }

    /// Reads a string.
    pub(super) fn text(&self) -> Result<&'d str, Invalid> {
        match &self.node.value {
            Value::Text(text) => Ok(text),
            _ => Err(self.mismatch("a text")),
        }
    }

    /// Reads a boolean.
    pub(super) fn bool(&self) -> Result<bool, Invalid> {
        match &self.node.value {
            Value::Boolean(value) => Ok(*value),
            _ => Err(self.mismatch("true or false")),
        }
    }

    /// Reads a string of 1 to `bytes_max` bytes.
    pub(super) fn bounded_text(&self, bytes_max: usize) -> Result<&'d str, Invalid> {
        let text = self.text()?;
        if text.is_empty() || text.len() > bytes_max {
            return Err(
                self.invalid(format!("must have 1 to {bytes_max} bytes, has {}", text.len()))
            );
        }
        Ok(text)
    }

    /// Reads a string that must be a valid name.
    pub(super) fn name(&self) -> Result<Name, Invalid> {
        let text = self.text()?;
        Name::new(text).map_err(|_| {
            self.invalid(format!("must match {}, is {}", Name::PATTERN, Shown(&self.node.value)))
        })
    }

    /// Converts any value to JSON.
    pub(super) fn json(&self) -> Result<serde_json::Value, Invalid> {
        use serde_json::{Number, Value as Json};
        let number = match &self.node.value {
            Value::Null => return Ok(Json::Null),
            Value::Boolean(value) => return Ok(Json::Bool(*value)),
            Value::Text(text) => return Ok(Json::String(text.clone())),
            Value::List(_) => {
                return self
                    .items()?
                    .map(|item| item.json())
                    .collect::<Result<_, _>>()
                    .map(Json::Array);
            }
            Value::Table(_) => {
                let entries =
                    self.entries()?.map(|(key, value)| Ok((key.to_owned(), value.json()?)));
                return entries.collect::<Result<_, _>>().map(Json::Object);
            }
            Value::Integer(number) => i64::try_from(*number).map(Number::from).ok(),
            Value::Float(number) => Number::from_f64(*number),
            Value::Other(_) => None,
        };
        let rule = "a text, a number of 64 bits, true or false, or a list or table of them";
        number.map(Json::Number).ok_or_else(|| self.mismatch(rule))
    }

    /// Reads an integer in `min..=max`.
    pub(super) fn integer(&self, min: u64, max: u64) -> Result<u64, Invalid> {
        let number = match &self.node.value {
            Value::Integer(number) => Some(*number),
            Value::Float(number) => amount::whole(&number.to_string()).map(i128::from),
            _ => None,
        };
        self.within(number.ok_or_else(|| self.mismatch("a whole number"))?, min, max)
    }

    /// Reads milliseconds in `min..=max`, given as an integer or as a duration with a unit.
    pub(super) fn millis(&self, min: u64, max: u64) -> Result<u64, Invalid> {
        self.number(Unit::Millis, min, max)
    }

    /// Reads a number in `min..=max`, given as an integer. A duration or a size may also be a string with a unit.
    pub(super) fn number(&self, unit: Unit, min: u64, max: u64) -> Result<u64, Invalid> {
        match (&self.node.value, unit) {
            (Value::Text(text), Unit::Millis | Unit::Bytes) => {
                self.within(unit.parse(text).map_err(|rule| self.invalid(rule))?.into(), min, max)
            }
            _ => self.integer(min, max),
        }
    }

    fn within(&self, number: i128, min: u64, max: u64) -> Result<u64, Invalid> {
        match u64::try_from(number) {
            Ok(number) if (min..=max).contains(&number) => Ok(number),
            _ if number < i128::from(min) => Err(self.mismatch(&format!("at least {min}"))),
            _ => Err(self.mismatch(&format!("at most {max}"))),
        }
    }

    /// Reads resource amounts in human-readable form: `{ cpu = 0.5, memory = "2GiB", gpu = 1 }`.
    pub(super) fn resources(&self) -> Result<Resources, Invalid> {
        let mut resources = Resources::default();
        let mut written: BTreeMap<Name, &str> = BTreeMap::new();
        for (key, field) in self.entries()? {
            let text = match &field.node.value {
                // `integer` reports which bound is violated.
                Value::Integer(_) => field.integer(0, u64::MAX)?.to_string(),
                Value::Float(number) => number.to_string(),
                Value::Text(text) => text.clone(),
                _ => String::new(),
            };
            let (name, amount) = amount::read(key, &text).map_err(|error| match error {
                InvalidAmount::Name => field.invalid(error.to_string()),
                _ => field.invalid(format!("{error}, is {}", Shown(&field.node.value))),
            })?;
            if let Some(other) = written.insert(name.clone(), key) {
                return Err(field.invalid(format!("is the same resource as {other}")));
            }
            resources.set(name, amount);
        }
        if resources.len() > RESOURCES_MAX {
            let rule =
                format!("must be at most {RESOURCES_MAX} resources, are {}", resources.len());
            return Err(self.invalid(rule));
        }
        Ok(resources)
    }

    /// Reads a `u32` in `min..=max`.
    pub(super) fn integer_u32(&self, min: u32, max: u32) -> Result<u32, Invalid> {
        let number = self.integer(min.into(), max.into())?;
        u32::try_from(number).map_err(|_| self.mismatch("a 32-bit number"))
    }

    /// Reads a finite, non-negative number.
    pub(super) fn amount(&self) -> Result<f64, Invalid> {
        let number = match &self.node.value {
            #[expect(clippy::cast_precision_loss, reason = "an amount is measured, not counted")]
            Value::Integer(number) => Some(*number as f64),
            Value::Float(number) => Some(*number),
            _ => None,
        };
        number
            .filter(|number| number.is_finite() && *number >= 0.0)
            .ok_or_else(|| self.mismatch("a number of at least 0"))
    }
}

fn push_segment(path: &mut String, segment: Segment<'_>) {
    match segment {
        Segment::Root => {}
        Segment::Key(key) => {
            if !path.is_empty() {
                path.push('.');
            }
            path.push_str(key);
        }
        Segment::Index(at) => {
            // Writing to a string cannot fail.
            let _ = write!(path, "[{at}]");
        }
    }
}

/// Displays any value in short form, for error messages.
struct Shown<'v>(&'v Value);

impl fmt::Display for Shown<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const CHARACTERS_MAX: usize = 64;
        match self.0 {
            Value::Null => f.write_str("null"),
            Value::Boolean(value) => write!(f, "{value}"),
            Value::Integer(number) => write!(f, "{number}"),
            Value::Float(number) => write!(f, "{number:?}"),
            Value::Other(text) => write!(f, "{}", text.chars().take(64).collect::<String>()),
            Value::Text(text) if text.chars().nth(CHARACTERS_MAX).is_some() => {
                let start: String = text.chars().take(CHARACTERS_MAX).collect();
                write!(f, "{start:?}... of {} bytes", text.len())
            }
            Value::Text(text) => write!(f, "{text:?}"),
            Value::List(_) => f.write_str("a list"),
            Value::Table(_) => f.write_str("a table"),
        }
    }
}
