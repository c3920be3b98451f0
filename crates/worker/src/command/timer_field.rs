//! The `timers` field of a reply. No IO.
//!
//! ```text
//! [{"name": "w", "after_ms": 500}, {"name": "x", "at_ms": 1800000000000}, {"name": "y", "cancel": true}]
//! ```
//!
//! Programs may use the field for something else, such as profiling. It is read as timers only
//! if every item is an object of these members alone.

use std::time::{Duration, UNIX_EPOCH};

use serde_json::{Map, Value, value::RawValue};

use super::reader::excerpt;
use crate::process::{Failure, Output};

const ACTIONS: [&str; 3] = ["after_ms", "at_ms", "cancel"];

/// The parsed `timers` field of a reply.
#[derive(Debug, Default, PartialEq)]
pub(super) enum TimerField {
    /// Absent, or unrelated to timers.
    #[default]
    None,
    /// Ignored, though it may have been meant as timers.
    NearMiss,
    Changes(Vec<Map<String, Value>>),
}

impl TimerField {
    pub(super) fn of(field: &RawValue) -> Self {
        let items = match serde_json::from_str(field.get()) {
            Ok(Value::Array(items)) => items,
            Ok(one @ Value::Object(_)) => vec![one],
            _ => return Self::None,
        };
        let is_action = |member: &String| ACTIONS.contains(&member.as_str());
        let is_known = |member: &String| member == "name" || is_action(member);
        let objects = || items.iter().filter_map(Value::as_object);
        let changes =
            objects().filter(|it| it.keys().all(is_known) && it.keys().any(is_action)).cloned();
        match changes.collect::<Vec<_>>() {
            _ if !objects().any(|it| it.keys().any(is_known)) => Self::None,
            changes if changes.len() == items.len() => Self::Changes(changes),
            _ => Self::NearMiss,
        }
    }

    pub(super) fn has_changes(&self) -> bool {
        matches!(self, Self::Changes(_))
    }

    pub(super) fn apply(self, output: &mut Output) -> Result<(), Failure> {
        let Self::Changes(changes) = self else { return Ok(()) };
        changes.into_iter().try_for_each(|change| {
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
        TimerField::of(serde_json::from_str(text).unwrap())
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
            r#"[{"name":1,"after_ms":1}]"#,
            r#"[{"name":"a","after_ms":"1"}]"#,
            r#"[{"name":"a","after_ms":1,"at_ms":1}]"#,
            r#"[{"name":"a","at_ms":1e300}]"#,
            r#"[{"name":"a","cancel":false}]"#,
        ] {
            assert!(changes(text).unwrap_err().why.contains("a timer needs"), "{text}");
        }
    }

    #[test]
    fn other_uses_of_the_field_are_ignored() {
        for text in ["3", r#""x""#, "[]", "{}", "[1.5]", r#"{"db":3}"#, r#"[{"db":1e999}]"#] {
            assert_eq!(field(text), TimerField::None, "{text}");
        }
        for text in [r#"[{"name":"db","at_ms":1,"took":2}]"#, r#"[{"name":"a","at_ms":1},2]"#] {
            assert_eq!(field(text), TimerField::NearMiss, "{text}");
        }
    }
}
