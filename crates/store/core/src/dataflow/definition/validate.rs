//! The rules for a network's options.
//!
//! Invariant: a rejection from apply never quotes a message of the JSON library, because rejections
//! are part of the state hash.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::{
    EdgeOptions, NetworkOptions, OwnershipOptions, ProcessConfig, ProcessOptions, ShardCount,
};
use crate::{
    base::extensible::Fields,
    dataflow::shard::{ID_BYTES_MAX, SHARDS_MAX, logical_id},
    registry::options::HOLD_MS_MAX,
    registry::standbys::STANDBYS_MAX,
    store::{
        record::{NetworkSpec, Process},
        rejection::Rejection,
    },
};

/// Maximum attempts for a message that crashes its process.
pub const ATTEMPTS_MAX: u32 = 1_000;
/// Maximum target load, in parts per million.
pub const SCALE_TARGET_PPM_MAX: u32 = 1_000_000;
/// Maximum handler timeout: 30 days.
pub const TIMEOUT_MS_MAX: u64 = 30 * 24 * 60 * 60 * 1_000;
/// Maximum time to live of state: 3,650 days.
pub const STATE_TTL_MS_MAX: u64 = 3_650 * 24 * 60 * 60 * 1_000;
/// Maximum size of a configuration as JSON: commands receive it in their environment.
const CONFIG_BYTES_MAX: usize = 64 << 10;

/// Parses the options of a request. Unlike a reader of the entry, it rejects unknown fields: they are
/// misspelled or too new, and would be lost.
///
/// # Errors
/// Fails if the text is not valid JSON options, or has an unknown field.
pub fn parse_options(json: &str) -> Result<NetworkOptions, Rejection> {
    let invalid = |error: serde_json::Error| Rejection::invalid("options", error.to_string());
    let options = NetworkOptions::decode(json.as_bytes()).map_err(invalid)?;
    let given: Value = serde_json::from_str(json).map_err(invalid)?;
    only_known("options", &given, NetworkOptions::FIELDS)?;
    only_known("options.ownership", &given["ownership"], OwnershipOptions::FIELDS)?;
    for (id, process) in members(&given["processes"]) {
        only_known(&format!("options.processes.{id}"), process, ProcessOptions::FIELDS)?;
    }
    for (from, edges) in members(&given["connections"]) {
        for (to, edge) in members(edges) {
            only_known(&format!("options.connections.{from}.{to}"), edge, EdgeOptions::FIELDS)?;
        }
    }
    Ok(options)
}

/// Checks options against their bounds and against the spec, which may be logical or sharded.
///
/// # Errors
/// Fails with the first violated rule and the path of its field.
pub fn validate_options(options: &NetworkOptions, spec: &NetworkSpec) -> Result<(), Rejection> {
    in_range("options", "scale_target_ppm", options.scale_target_ppm, SCALE_TARGET_PPM_MAX)?;
    for (name, ms) in options.ownership.durations() {
        in_range("options.ownership", name, ms, HOLD_MS_MAX)?;
    }
    let standbys = Some(options.ownership.standbys).filter(|it| *it > 0);
    in_range("options.ownership", "standbys", standbys, STANDBYS_MAX)?;
    if options.wait_for_grant && spec.policy.pool.is_none() {
        return Err(Rejection::invalid("options.wait_for_grant", "requires policy.pool"));
    }
    let ids: BTreeMap<_, _> = spec.processes.iter().map(|it| (logical_id(&it.id), it)).collect();
    for (id, process) in &options.processes {
        let path = format!("options.processes.{id}");
        let Some(described) = ids.get(id.as_str()) else {
            return Err(Rejection::invalid(path, "the network has no such process"));
        };
        let ProcessOptions { config, attempts, scale_target_ppm, timeout_ms, shards, state_ttl_ms } =
            process;
        validate_config(config)
            .map_err(|rule| Rejection::invalid(format!("{path}.config"), rule))?;
        in_range(&path, "attempts", *attempts, ATTEMPTS_MAX)?;
        in_range(&path, "scale_target_ppm", *scale_target_ppm, SCALE_TARGET_PPM_MAX)?;
        in_range(&path, "timeout_ms", *timeout_ms, TIMEOUT_MS_MAX)?;
        in_range(&path, "state_ttl_ms", *state_ttl_ms, STATE_TTL_MS_MAX)?;
        if let ShardCount::Fixed(count) = shards {
            in_range(&path, "shards", Some(*count), SHARDS_MAX)?;
        }
        validate_shards(*shards, described, spec, options)
            .map_err(|rule| Rejection::invalid(format!("{path}.shards"), rule))?;
    }
    let edges = spec.connections.iter().map(|edge| (logical_id(&edge.from), logical_id(&edge.to)));
    let edges: BTreeSet<_> = edges.collect();
    for (from, receivers) in &options.connections {
        if let Some(to) = receivers.keys().find(|to| !edges.contains(&(from.as_str(), to.as_str())))
        {
            let path = format!("options.connections.{from}.{to}");
            return Err(Rejection::invalid(path, "the network has no such connection"));
        }
    }
    Ok(())
}

fn validate_shards(
    shards: ShardCount,
    process: &Process,
    spec: &NetworkSpec,
    options: &NetworkOptions,
) -> Result<(), String> {
    let conflict = if shards == ShardCount::default() {
        return Ok(());
    } else if logical_id(&process.id).len() > ID_BYTES_MAX {
        return Err(format!("requires a process id of at most {ID_BYTES_MAX} bytes"));
    } else if process.affinity.is_some() {
        "affinity: shards are in different partitions"
    } else if !spec.policy.shares.is_empty() {
        "policy.shares: shards add partitions"
    } else if shards == ShardCount::Auto && options.wait_for_grant {
        "wait_for_grant when it is \"auto\": the keys of a new shard would wait for its grant"
    } else {
        return Ok(());
    };
    Err(format!("cannot be combined with {conflict}"))
}

/// Checks that workers can read a configuration and pass it to a command.
///
/// # Errors
/// Fails with the violated rule.
pub fn validate_config(config: &ProcessConfig) -> Result<(), String> {
    let bytes = config.text().len();
    if bytes > CONFIG_BYTES_MAX {
        return Err(format!("must have at most {CONFIG_BYTES_MAX} bytes as JSON, has {bytes}"));
    }
    // The parser limits nesting, and in the entry a configuration is three levels down.
    match serde_json::from_str::<[[[Value; 1]; 1]; 1]>(&format!("[[[{}]]]", config.text())) {
        Ok([[[Value::String(text)]]]) if text.contains('\0') => {
            Err("must have no zero byte".into())
        }
        Ok(_) => Ok(()),
        Err(_) => Err("is nested too deeply".into()),
    }
}

fn in_range<T: Into<u64>>(
    path: &str,
    name: &str,
    value: Option<T>,
    max: T,
) -> Result<(), Rejection> {
    let max = max.into();
    match value.map(T::into) {
        Some(value) if !(1..=max).contains(&value) => Err(Rejection::invalid(
            format!("{path}.{name}"),
            format!("must be 1 to {max}, is {value}"),
        )),
        _ => Ok(()),
    }
}

fn members(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten()
}

fn only_known(path: &str, object: &Value, fields: Fields) -> Result<(), Rejection> {
    let known: Vec<_> = fields.iter().map(|(_, name)| *name).collect();
    let Some((key, _)) = members(object).find(|(key, _)| !known.contains(&key.as_str())) else {
        return Ok(());
    };
    let rule = format!("unknown field; expected one of: {}", known.join(", "));
    Err(Rejection::invalid(format!("{path}.{key:.64}"), rule))
}
