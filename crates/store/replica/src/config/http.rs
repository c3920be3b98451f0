//! `[listen] http_data` and `http_names`: HTTP access to anything other than metrics and probes.

use serde::{Deserialize, Deserializer, de::Error as _};

/// Access to the web UI and the HTTP API without authentication.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Http {
    /// Whether any client that can reach the address has access. If false, only local clients do.
    pub data: bool,
    /// Additional host names under which this coordinator is reached.
    pub names: Vec<String>,
}

/// Deserializes a boolean, or the string `true` or `false` from an environment variable.
pub(super) fn bool_or_string<'de, D: Deserializer<'de>>(from: D) -> Result<bool, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged)]
    enum Given {
        Value(bool),
        Text(String),
    }
    match Given::deserialize(from) {
        Ok(Given::Value(yes)) => Ok(yes),
        Ok(Given::Text(text)) if text == "true" => Ok(true),
        Ok(Given::Text(text)) if text == "false" => Ok(false),
        _ => Err(D::Error::custom("must be true or false")),
    }
}

/// Deserializes a list of names, or a comma-separated string from an environment variable.
pub(super) fn names<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<String>, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged)]
    enum Given {
        List(Vec<String>),
        Text(String),
    }
    match Given::deserialize(from) {
        Ok(Given::List(names)) => Ok(names),
        Ok(Given::Text(text)) => Ok(text
            .split(',')
            .map(|name| name.trim().to_owned())
            .filter(|it| !it.is_empty())
            .collect()),
        Err(_) => {
            Err(D::Error::custom("must be a list of host names, such as [\"quorate.example\"]"))
        }
    }
}
