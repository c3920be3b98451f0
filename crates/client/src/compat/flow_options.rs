//! The options of release 0.1, as an adapter over [`crate::definition`], which new code should use.
//!
//! These structs cannot gain fields. Writing through them keeps the stored options that they cannot hold.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
pub use quorate_core::network::options_key;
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
    definition::{self, NetworkDefinition, NetworkOptions},
    error::Error,
    network::AppliedNetwork,
};

/// See the module. What is not named is left as it is by default.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct FlowOptions {
    /// The load to which its processes are scaled, in parts per million. None: as the cluster's settings say.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub scale_target_ppm: Option<u32>,
    /// Whether a partition starts only once the pool has granted what it needs.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub wait_for_grant: bool,
    /// Of processes.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub processes: BTreeMap<Name, ProcessOptions>,
    /// Of edges, by the process that sends and the one that receives.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub connections: BTreeMap<Name, BTreeMap<Name, EdgeOptions>>,
}

/// How a process is configured.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ProcessOptions {
    /// Handed to its component. Null: nothing is.
    #[serde(skip_serializing_if = "Value::is_null")]
    pub config: Value,
    /// How often a message is tried that makes it crash. None: as the worker has it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub attempts: Option<u32>,
    /// The load to which it is scaled, in parts per million. None: as its network.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub scale_target_ppm: Option<u32>,
}

/// Which messages go over an edge.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct EdgeOptions {
    /// Those that the process sends from this port. None: from `out`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub port: Option<Name>,
    /// Who else gets them.
    #[serde(skip_serializing_if = "EdgeShare::is_copy")]
    pub share: EdgeShare,
}

/// Which of the edges of a port get a message.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum EdgeShare {
    /// Each gets a copy.
    #[default]
    Copy,
    /// One of those that say so gets it, chosen by the message's key.
    Key,
}

impl EdgeShare {
    fn is_copy(&self) -> bool {
        *self == Self::Copy
    }
}

impl FlowOptions {
    /// Reads the value of the entry.
    ///
    /// # Errors
    /// What is wrong with it.
    pub fn decode(value: &[u8]) -> Result<Self, serde_json::Error> {
        NetworkOptions::decode(value).map(|options| Self::narrow(&options))
    }

    /// Whether nothing is said.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Of one edge.
    #[must_use]
    pub fn edge(&self, from: &Name, to: &Name) -> EdgeOptions {
        let found = self.connections.get(from).and_then(|edges| edges.get(to));
        found.cloned().unwrap_or_default()
    }

    /// The part of the options that this type can hold.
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

/// Why a network was not applied together with its options.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{error}")]
#[non_exhaustive]
pub struct NotApplied {
    /// What went wrong.
    pub error: Error,
    /// Why workers could not be told again what they were told before: they keep the options of the refused network. None: they
    /// have the right ones.
    pub options_stay: Option<Error>,
}

impl From<Error> for NotApplied {
    fn from(error: Error) -> Self {
        Self { error, options_stay: None }
    }
}

impl Client {
    /// What workers are told of a network.
    ///
    /// # Errors
    /// When the cluster does not answer, or somebody has written something else there.
    pub async fn flow_options(&self, network: &Name) -> Result<FlowOptions, Error> {
        Ok(FlowOptions::narrow(&decode(network, self.options_entry(network).await?)?))
    }

    /// Applies a network with its options, and reports whether those changed. This is atomic if the cluster is at
    /// feature level 8 and the options are valid for the spec. Otherwise the options are written first, and
    /// restored if the network is rejected.
    ///
    /// # Errors
    /// [`NotApplied`] when the cluster does not answer, or refuses the network.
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
        // As released, this call accepts options that a definition may not have.
        let is_valid = validate_options(&options, &spec).is_ok();
        let call = self.apply_definition(name, NetworkDefinition::new(spec, options));
        let Response { header, value } =
            if is_valid { call.or_in_steps().await? } else { call.in_steps().await? };
        let applied = AppliedNetwork { outcome: value.outcome, network: value.network };
        Ok((Response { header, value: applied }, value.options_changed))
    }

    /// Tells workers these options of a network.
    ///
    /// # Errors
    /// When the cluster does not answer, or refuses them.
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
