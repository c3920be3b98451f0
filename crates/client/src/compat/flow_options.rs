//! The options of release 0.1, as an adapter over [`crate::definition`], which new code should use.
//!
//! These structs cannot gain fields. Writing through them keeps the stored options that they cannot hold.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
pub use quorate_core::registry::network::options_key;
use quorate_core::{
    Name, NetworkSpec,
    internal::{logical_id, validate_options},
};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::older_cluster::{decode, entry, value_of};
use crate::{
    call::Response,
    client::Client,
    dataflow::definition::{self, NetworkDefinition, NetworkOptions},
    error::Error,
    registry::network::AppliedNetwork,
};

/// A network's options in the format of release 0.1. Omitted fields have their defaults.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct FlowOptions {
    /// The autoscaling target load of the network's processes, in parts per million. `None` uses
    /// the cluster setting.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub scale_target_ppm: Option<u32>,
    /// Whether a partition starts only once the pool has granted what it needs.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub wait_for_grant: bool,
    /// Options by process.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub processes: BTreeMap<Name, ProcessOptions>,
    /// Edge options, by sending process and then receiving process.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub connections: BTreeMap<Name, BTreeMap<Name, EdgeOptions>>,
}

/// The options of a process.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ProcessOptions {
    /// The configuration passed to the process's component. Null means none.
    #[serde(skip_serializing_if = "Value::is_null")]
    pub config: Value,
    /// The number of attempts for a message that crashes the process. `None` uses the worker's
    /// default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub attempts: Option<u32>,
    /// The autoscaling target load, in parts per million. `None` uses the network's target.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub scale_target_ppm: Option<u32>,
}

/// The routing options of an edge.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct EdgeOptions {
    /// The output port whose messages the edge carries. `None` means `out`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub port: Option<Name>,
    /// How messages are shared with the port's other edges.
    #[serde(skip_serializing_if = "EdgeShare::is_copy")]
    pub share: EdgeShare,
}

/// How a port's messages are distributed among its edges.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum EdgeShare {
    /// Every edge gets a copy (broadcast).
    #[default]
    Copy,
    /// One of the edges with this mode gets the message, chosen by the message's key.
    Key,
}

impl EdgeShare {
    fn is_copy(&self) -> bool {
        *self == Self::Copy
    }
}

impl FlowOptions {
    /// Decodes the value of the options entry.
    ///
    /// # Errors
    /// Fails if `value` is not valid JSON for network options.
    pub fn decode(value: &[u8]) -> Result<Self, serde_json::Error> {
        NetworkOptions::decode(value).map(|options| Self::narrow(&options))
    }

    /// Returns whether all options have their defaults.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Returns the options of one edge, or the defaults if it has none.
    #[must_use]
    pub fn edge(&self, from: &Name, to: &Name) -> EdgeOptions {
        let found = self.connections.get(from).and_then(|edges| edges.get(to));
        found.cloned().unwrap_or_default()
    }

    /// Extracts the part of `options` that this type can hold.
    pub(super) fn narrow(options: &NetworkOptions) -> Self {
        let process = |it: &definition::ProcessOptions| ProcessOptions {
            config: it.config.to_value(),
            attempts: it.attempts,
            scale_target_ppm: it.scale_target_ppm,
        };
        let edge = |it: &definition::EdgeOptions| {
            let by_key = it.share == definition::EdgeShare::Key;
            let share = if by_key { EdgeShare::Key } else { EdgeShare::Copy };
            EdgeOptions { port: it.port.clone(), share }
        };
        Self {
            scale_target_ppm: options.scale_target_ppm,
            wait_for_grant: options.wait_for_grant,
            processes: map_values(&options.processes, process),
            connections: map_values(&options.connections, |edges| map_values(edges, edge)),
        }
    }

    /// Replaces the part of `options` that this type can hold.
    pub(super) fn overlay(&self, mut options: NetworkOptions) -> NetworkOptions {
        let set = |to: &mut definition::ProcessOptions, from: &ProcessOptions| {
            to.config = (&from.config).into();
            to.attempts = from.attempts;
            to.scale_target_ppm = from.scale_target_ppm;
        };
        let edge = |from: &EdgeOptions| {
            let mut to = definition::EdgeOptions::default();
            to.port = from.port.clone();
            to.share = match from.share {
                EdgeShare::Copy => definition::EdgeShare::Copy,
                EdgeShare::Key => definition::EdgeShare::Key,
            };
            to
        };
        options.scale_target_ppm = self.scale_target_ppm;
        options.wait_for_grant = self.wait_for_grant;
        options.processes.retain(|_, process| {
            set(process, &ProcessOptions::default());
            *process != definition::ProcessOptions::default()
        });
        for (id, process) in &self.processes {
            set(options.processes.entry(id.clone()).or_default(), process);
        }
        options.connections = map_values(&self.connections, |edges| map_values(edges, edge));
        options
    }
}

fn map_values<A, B>(map: &BTreeMap<Name, A>, convert: impl Fn(&A) -> B) -> BTreeMap<Name, B> {
    map.iter().map(|(name, value)| (name.clone(), convert(value))).collect()
}

/// A failure to apply a network together with its options.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{error}")]
#[non_exhaustive]
pub struct NotApplied {
    /// The cause.
    pub error: Error,
    /// The error from restoring the previous options, if that failed too. Workers then keep the
    /// options of the rejected network. `None` if they have the correct options.
    pub options_stay: Option<Error>,
}

impl From<Error> for NotApplied {
    fn from(error: Error) -> Self {
        Self { error, options_stay: None }
    }
}

impl Client {
    /// Returns the options that workers use for a network.
    ///
    /// # Errors
    /// Fails if the cluster is unavailable or the options entry is invalid.
    pub async fn flow_options(&self, network: &Name) -> Result<FlowOptions, Error> {
        Ok(FlowOptions::narrow(&decode(network, self.options_entry(network).await?)?))
    }

    /// Applies a network with its options, and reports whether those changed. This is atomic if the cluster is at
    /// feature level 8 and the options are valid for the spec. Otherwise the options are written first, and
    /// restored if the network is rejected.
    ///
    /// # Errors
    /// Returns [`NotApplied`] if the cluster is unavailable or rejects the network.
    pub async fn apply_network_with(
        &self,
        name: &Name,
        spec: NetworkSpec,
        options: &FlowOptions,
    ) -> Result<(Response<AppliedNetwork>, bool), NotApplied> {
        let mut stored = decode(name, self.options_entry(name).await?).unwrap_or_default();
        let ids: BTreeSet<_> = spec.processes.iter().map(|it| logical_id(&it.id)).collect();
        stored.processes.retain(|id, _| ids.contains(id.as_str()));
        let options = options.overlay(stored);
        // For compatibility, this call accepts options that are invalid in a definition.
        let is_valid = validate_options(&options, &spec).is_ok();
        let call = self.apply_definition(name, NetworkDefinition::new(spec, options));
        let Response { header, value } =
            if is_valid { call.or_in_steps().await? } else { call.in_steps().await? };
        let applied = AppliedNetwork { outcome: value.outcome, network: value.network };
        Ok((Response { header, value: applied }, value.options_changed))
    }

    /// Stores the options that workers use for a network.
    ///
    /// # Errors
    /// Fails if the cluster is unavailable or rejects the options.
    pub async fn put_flow_options(
        &self,
        network: &Name,
        options: &FlowOptions,
    ) -> Result<(), Error> {
        let stored = decode(network, self.options_entry(network).await?).unwrap_or_default();
        match entry(&options.overlay(stored)) {
            Some(value) => self.put(options_key(network), value).await.map(drop),
            None => self.delete(options_key(network)).await.map(drop),
        }
    }

    async fn options_entry(&self, network: &Name) -> Result<Option<Bytes>, Error> {
        let found = self.get(options_key(network)).await?.value;
        Ok(found.and_then(|found| value_of(&found.value)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_are_short_text() {
        let text = r#"{"scale_target_ppm":600000,"processes":{"score":{"config":{"least":3},"attempts":5,"scale_target_ppm":500000}},"connections":{"score":{"alerts":{"port":"high","share":"key"}}}}"#;
        let options = FlowOptions::decode(text.as_bytes()).unwrap();
        assert_eq!(serde_json::to_string(&options).unwrap(), text);
        assert_eq!(options.overlay(NetworkOptions::default()).encode(), text);
        let name = |text| Name::new(text).unwrap();
        assert_eq!(options.edge(&name("score"), &name("alerts")).share, EdgeShare::Key);
        assert_eq!(options.edge(&name("score"), &name("other")), EdgeOptions::default());
        assert!(FlowOptions::decode(b"{}").unwrap().is_empty());
    }
}
