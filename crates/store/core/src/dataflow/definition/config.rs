//! A process's configuration, held as JSON text.
//!
//! Apply copies the text into the options entry verbatim, so the state does not depend on how a
//! replica's JSON library orders keys or prints floats. Invariant: the text is valid JSON.

use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize, Serializer, de, ser};
use serde_json::{Value, value::RawValue};

use crate::base::extensible::Since;

/// Any JSON value. The default is null: no configuration.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ProcessConfig(Option<Arc<str>>);

impl ProcessConfig {
    /// Returns the parsed value, or null if it is nested too deeply to parse. Apply rejects such a
    /// value.
    #[must_use]
    pub fn to_value(&self) -> Value {
        serde_json::from_str(self.text()).unwrap_or_default()
    }

    pub(super) fn text(&self) -> &str {
        self.0.as_deref().unwrap_or("null")
    }
}

impl From<&Value> for ProcessConfig {
    fn from(value: &Value) -> Self {
        Self((!value.is_null()).then(|| value.to_string().into()))
    }
}

impl Since for ProcessConfig {}

impl Serialize for ProcessConfig {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        if !to.is_human_readable() {
            return to.serialize_str(self.text());
        }
        serde_json::from_str::<&RawValue>(self.text()).map_err(ser::Error::custom)?.serialize(to)
    }
}

impl<'de> Deserialize<'de> for ProcessConfig {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        if from.is_human_readable() {
            return Ok(Self::from(&Value::deserialize(from)?));
        }
        let text = String::deserialize(from)?;
        let json = serde_json::from_str::<&RawValue>(&text).map_err(de::Error::custom)?.get();
        Ok(Self((json != "null").then(|| json.into())))
    }
}
