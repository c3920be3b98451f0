//! Environment variables that override the configuration file: `QUORATE_<SECTION>_<FIELD>`, and
//! `QUORATE_DATA_DIR` for `node.data_dir`. Only `QUORATE_CLUSTER_SEEDS` is parsed here as a
//! comma-separated list.
//!
//! Kubernetes injects variables for each Service into every container. Those of a Service named
//! `quorate-metrics` look like overrides, so they are recognized by their suffix and ignored.

use serde::Deserialize;
use toml::{Table, Value};

use super::{ConfigError, file::File};

const PREFIX: &str = "QUORATE_";
const SECTIONS: [&str; 14] = [
    "node",
    "listen",
    "advertise",
    "cluster",
    "raft",
    "limits",
    "storage",
    "log",
    "metrics",
    "partitions",
    "resources",
    "connections",
    "health",
    "security",
];

/// Returns the environment variables of this process.
///
/// # Errors
/// Fails if the value of a configuration variable is not UTF-8. Other non-UTF-8 variables are
/// skipped.
pub(super) fn variables() -> Result<Vec<(String, String)>, ConfigError> {
    let mut variables = Vec::new();
    for (name, value) in std::env::vars_os() {
        let Ok(name) = name.into_string() else { continue };
        match value.into_string() {
            Ok(value) => variables.push((name, value)),
            Err(value) if path(&name, &value.to_string_lossy()).is_some() => {
                let message = "its value is not UTF-8 text".to_owned();
                return Err(ConfigError::Environment { variable: name, message });
            }
            Err(_) => {}
        }
    }
    Ok(variables)
}

/// Applies the variables as overrides to `file`, which was parsed from `text`. Variables that name
/// no configuration section are ignored.
pub(super) fn overlay(
    file: File,
    text: &str,
    variables: impl IntoIterator<Item = (String, String)>,
) -> Result<File, ConfigError> {
    let mut fields: Vec<_> = variables
        .into_iter()
        .filter_map(|(variable, value)| Some((path(&variable, &value)?, variable, value)))
        .collect();
    if fields.is_empty() {
        return Ok(file);
    }
    fields.sort();
    let mut table: Table =
        text.parse().map_err(|error: toml::de::Error| ConfigError::Syntax(error.to_string()))?;
    let mut file = file;
    for ((section, field), variable, value) in fields {
        set(&mut table, section, &field, &value);
        let value = if field.starts_with("webhook_") && field != "webhook_timeout_ms" {
            "<redacted>"
        } else {
            &value
        };
        file = File::deserialize(table.clone()).map_err(|error| ConfigError::Environment {
            variable,
            message: format!("{section}.{field} = {value:?}: {}", error.message()),
        })?;
    }
    Ok(file)
}

/// Returns the fields that the variables set, such as `node.data_dir`.
pub(super) fn fields(variables: &[(String, String)]) -> Vec<String> {
    let paths = variables.iter().filter_map(|(variable, value)| path(variable, value));
    paths.map(|(section, field)| format!("{section}.{field}")).collect()
}

/// Returns the section and field that a variable sets, or `None` if it is not a configuration
/// variable.
fn path(variable: &str, value: &str) -> Option<(&'static str, String)> {
    let name = variable.strip_prefix(PREFIX)?.to_ascii_lowercase();
    if name == "data_dir" {
        return Some(("node", name));
    }
    let (section, field) = name.split_once('_')?;
    let section = SECTIONS.into_iter().find(|known| *known == section)?;
    (!is_of_a_service(field, value)).then(|| (section, field.to_owned()))
}

/// Returns whether `field` is a suffix that Kubernetes appends to a Service's name: `SERVICE_HOST`,
/// `SERVICE_PORT`, `SERVICE_PORT_GRPC`, `PORT` (with the value `tcp://host:port`), `PORT_7301_TCP`,
/// `PORT_7301_TCP_ADDR`.
fn is_of_a_service(field: &str, value: &str) -> bool {
    let numbered = |rest: &str| rest.starts_with(|c: char| c.is_ascii_digit());
    field == "service_host"
        || field.starts_with("service_port")
        || field == "port" && value.contains("://")
        || field.strip_prefix("port_").is_some_and(numbered)
}

/// Inserts `value` into the table. Integers become TOML integers unless the field holds text.
fn set(table: &mut Table, section: &str, field: &str, value: &str) {
    let is_text = matches!(section, "listen" | "advertise" | "log")
        || matches!(
            (section, field),
            ("node", "data_dir") | ("cluster", "name") | ("health", "webhook_url")
        );
    let value = match value.parse::<i64>() {
        // An empty variable gives an invalid address. As an empty list, it would found a cluster.
        _ if (section, field) == ("cluster", "seeds") => {
            Value::Array(value.split(',').map(|seed| seed.trim().into()).collect())
        }
        Ok(number) if !is_text => Value::Integer(number),
        _ => Value::String(value.to_owned()),
    };
    let entry = table.entry(section).or_insert_with(|| Value::Table(Table::new()));
    if let Value::Table(fields) = entry {
        fields.insert(field.to_owned(), value);
    }
}
