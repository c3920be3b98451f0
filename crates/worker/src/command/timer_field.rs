//! The `timers` field of a reply. No IO.
//!
//! ```text
//! [{"name": "w", "after_ms": 500}, {"name": "x", "at_ms": 1800000000000}, {"name": "y", "cancel": true}]
//! ```

use std::time::{Duration, UNIX_EPOCH};

use serde::de::Error as _;
use serde_json::{Error, Map, Value, value::RawValue};

use super::excerpt::excerpt;
use crate::process::{Failure, Output};

const ACTIONS: [&str; 3] = ["after_ms", "at_ms", "cancel"];

/// The parsed `timers` field of a reply.
#[derive(Debug, Default, PartialEq)]
pub(super) struct TimerField(Vec<Map<String, Value>>);

impl TimerField {
    /// Parses a list of changes, or a single one. Fails if a change has an unknown member.
    pub(super) fn of(field: &RawValue) -> Result<Self, Error> {
        let items = match serde_json::from_str(field.get())? {
            Value::Array(items) => items,
            // Lua writes an empty list like this.
            Value::Object(members) if members.is_empty() => Vec::new(),
            one => vec![one],
        };
        let is_known = |name: &str| name == "name" || ACTIONS.contains(&name);
        let mut changes = Vec::new();
        for item in items {
            let Value::Object(change) = item else {
                return Err(Error::custom("`timers` must be a list of objects"));
            };
            let unknown = change.iter().find(|(name, value)| !is_known(name) && !value.is_null());
            if let Some((name, _)) = unknown {
                return Err(Error::custom(format!("unexpected field `{name:.64}` in a timer")));
            }
            changes.push(change);
        }
        Ok(Self(changes))
    }

    pub(super) fn has_changes(&self) -> bool {
        !self.0.is_empty()
    }

    pub(super) fn apply(self, output: &mut Output) -> Result<(), Failure> {
        self.0.into_iter().try_for_each(|change| {
            apply(&change, output).ok_or_else(|| {
                Failure::refuse(format!(
                    r#"invalid reply (a timer needs a string as "name", and either a number as "after_ms" or "at_ms", or "cancel": true): {}"#,
                    excerpt(Value::Object(change).to_string().as_bytes())
                ))
            })
        })
    }
}

/// Applies one timer change. Returns `None` if it is malformed.
fn apply(change: &Map<String, Value>, output: &mut Output) -> Option<()> {
    let name = change.get("name")?.as_str()?;
    // Statically typed languages also serialize unused members.
    let given = |member| change.get(member).filter(|it| !it.is_null() && **it != false);
    match ACTIONS.map(given) {
        [Some(after), None, None] => output.set_timer(name, milliseconds(after)?),
        [None, Some(at), None] => {
            output.set_timer_at(name, UNIX_EPOCH.checked_add(milliseconds(at)?)?);
        }
        [None, None, Some(Value::Bool(true))] => output.cancel_timer(name),
        _ => return None,
    }
    Some(())
}

/// Parses milliseconds. A negative value counts as zero.
fn milliseconds(value: &Value) -> Option<Duration> {
    match value.as_u64() {
        Some(whole) => Some(Duration::from_millis(whole)),
        None => Duration::try_from_secs_f64(value.as_f64()?.max(0.0) / 1_000.0).ok(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::process::now_ms;

    fn field(text: &str) -> TimerField {
        TimerField::of(serde_json::from_str(text).unwrap()).unwrap()
    }

    fn changes(text: &str) -> Result<Vec<Option<u64>>, Failure> {
        let mut output = Output::default();
        field(text).apply(&mut output)?;
        Ok(output.into_parts().1.timers.into_values().collect())
    }

    #[test]
    fn timers_are_set_and_cancelled() {
        let both = r#"[{"name":"a","at_ms":1800000000123,"cancel":false},{"name":"b","cancel":true,"at_ms":null}]"#;
        assert_eq!(changes(both), Ok(vec![Some(1_800_000_000_123), None]));
        assert_eq!(changes(r#"{"name":"a","at_ms":-5}"#), Ok(vec![Some(0)]));
        let before = now_ms();
        let at = changes(r#"[{"name":"a","after_ms":500.5}]"#).unwrap()[0].unwrap();
        assert!((before + 500..=now_ms() + 502).contains(&at));
    }

    #[test]
    fn a_malformed_timer_fails_its_message() {
        for text in [
            r#"[{"after_ms":1}]"#,
            r#"[{"name":"a"}]"#,
            r#"[{"name":1,"after_ms":1}]"#,
            r#"[{"name":"a","after_ms":"1"}]"#,
            r#"[{"name":"a","after_ms":1,"at_ms":1}]"#,
            r#"[{"name":"a","at_ms":1e300}]"#,
            r#"[{"name":"a","cancel":false}]"#,
        ] {
            assert!(changes(text).unwrap_err().why.contains("a timer needs"), "{text}");
        }
    }
}
