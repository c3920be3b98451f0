//! What a coordinator is told: every released configuration key and its environment variable is read,
//! and a key that is not given means what it meant.
//!
//! `config.toml` has every key with its default. Settings of the cluster are in `store`'s lists.

use quorate_node::config::{Advertise, InitialSettings, SecurityMode, ServerConfig};
use toml::{Table, Value};

use crate::released::{
    Release,
    exceptions::{Broken, check},
};

const FILE: &str = "config.toml";
/// Sections without which there is no configuration.
const NEEDED: &[&str] = &["node", "cluster"];

#[test]
#[ignore = "slow"]
fn configuration_keys_and_variables_are_read() -> anyhow::Result<()> {
    Release::ALL.into_iter().try_for_each(check_keys)
}

fn check_keys(release: Release) -> anyhow::Result<()> {
    let all: Table = release.read(FILE)?.parse()?;
    let needed: Table =
        all.iter().filter(|(name, _)| NEEDED.contains(&name.as_str())).map(owned).collect();
    let plain = ServerConfig::from_toml_with(&needed.to_string(), [])?;
    let mut broken = Vec::new();
    for (section, keys) in &all {
        for (key, value) in keys.as_table().into_iter().flatten() {
            let mut text = needed.clone();
            let keys = text.entry(section).or_insert_with(|| Value::Table(Table::new()));
            if let Value::Table(keys) = keys {
                keys.insert(key.clone(), value.clone());
            }
            let item = format!("key {section}.{key}");
            match ServerConfig::from_toml_with(&text.to_string(), []) {
                Err(error) => broken.push(Broken::new(item, one_line(&error))),
                Ok(config) if common(config.clone()) != common(plain.clone()) => {
                    broken.push(Broken::new(item, format!("its default is not {value} any more")));
                }
                Ok(_) => {}
            }
            if value.is_array() {
                continue; // Lists are not set by variables.
            }
            let variable = format!("QUORATE_{}_{}", section.to_uppercase(), key.to_uppercase());
            let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
            let set = [(variable.clone(), text)];
            if let Err(error) = ServerConfig::from_toml_with(&needed.to_string(), set) {
                broken.push(Broken::new(format!("variable {variable}"), one_line(&error)));
            }
        }
    }
    check(
        release,
        "configuration keys and variables",
        "read the old key too (`#[serde(alias = ...)]`), and put its default back.",
        broken,
    );
    Ok(())
}

fn owned((name, value): (&String, &Value)) -> (String, Value) {
    (name.clone(), value.clone())
}

/// Without what is no default: addresses follow from others, and settings are kept as given.
fn common(mut server: ServerConfig) -> ServerConfig {
    server.config.advertise = Advertise::default();
    server.config.settings = InitialSettings::default();
    server.silence_ms_max.get_or_insert(server.config.raft.election_ms_min);
    server.etcd_write_bytes_max.get_or_insert(quorate_etcd_api::request::WRITE_BYTES_DEFAULT);
    server.slow_request_ms.get_or_insert(100);
    server.security.mode.get_or_insert(SecurityMode::Plain);
    server
}

fn one_line(error: &impl ToString) -> String {
    error.to_string().split_whitespace().collect::<Vec<_>>().join(" ")
}
