//! `[listen] http_data` and `http_names`: who may use more than metrics and probes over HTTP.

use serde::{Deserialize, Deserializer, de::Error as _};

/// Access to the web UI and the HTTP API without authentication.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Http {
    /// Whether anyone who reaches the address may use them. Otherwise only this machine may.
    pub data: bool,
    /// More names by which this coordinator is reached.
    pub names: Vec<String>,
}

/// Reads true or false, also from a variable of the environment, which is text.
pub(super) fn yes_or_no<'de, D: Deserializer<'de>>(from: D) -> Result<bool, D::Error> {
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

/// Reads a list of names, also from a variable of the environment, where commas separate them.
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
