//! A network's definition: the spec that coordinators partition, and the options that workers and the
//! scaler follow.
//!
//! One command stores both at one revision. The state holds the options as JSON in the entry
//! `options_key`, where workers of every release watch them.
//! [`NetworkOptions::decode`] is the only parser of that entry.

mod config;
mod shards;
#[cfg(test)]
mod tests;
pub(crate) mod validate;

use std::{collections::BTreeMap, time::Duration};

use serde::{Deserialize, Serialize};

pub use self::{config::ProcessConfig, shards::ShardCount};
pub use crate::registry::options::{OwnershipOptions, Spread};
use crate::{
    base::{
        extensible::{Since, extensible},
        level::{Level, WITH_CHOSEN_DROPS, WITH_DEFINITIONS, WITH_POLICIES},
        name::Name,
    },
    store::record::NetworkSpec,
};

/// Everything that a network file describes.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct NetworkDefinition {
    /// Processes, connections and the partitioning policy.
    pub spec: NetworkSpec,
    /// Configuration, routing and scaling.
    pub options: NetworkOptions,
}

extensible! {
    /// How a network's processes are configured and scaled, and how its messages are routed.
    pub struct NetworkOptions {
        /// Target load for autoscaling, in parts per million. None: the cluster's setting.
        1 => scale_target_ppm: Option<u32>, since WITH_DEFINITIONS;
        /// Whether a partition runs only while its pool grants what it needs. From feature level 13, every partition does.
        2 => wait_for_grant: bool, since WITH_DEFINITIONS;
        /// Options by process.
        3 => processes: BTreeMap<Name, ProcessOptions>, since WITH_DEFINITIONS;
        /// Options by sending process, then by receiving process.
        4 => connections: BTreeMap<Name, BTreeMap<Name, EdgeOptions>>, since WITH_DEFINITIONS;
        /// What happens when a dead-letter queue is full.
        5 => dead_letter_overflow: DeadLetterOverflow, since WITH_DEFINITIONS;
        /// How partitions change owners.
        6 => ownership: OwnershipOptions, since WITH_POLICIES;
    }
}

extensible! {
    /// The options of one process.
    pub struct ProcessOptions {
        /// The configuration that is passed to the process's component.
        1 => config: ProcessConfig, since WITH_DEFINITIONS;
        /// Attempts for a message that crashes the process. None: the worker's default.
        2 => attempts: Option<u32>, since WITH_DEFINITIONS;
        /// Target load for autoscaling, in parts per million. None: the network's.
        3 => scale_target_ppm: Option<u32>, since WITH_DEFINITIONS;
        /// Time limit for one call of its handler, from 1 ms to 30 days. None: unlimited.
        4 => timeout_ms: Option<u64>, since WITH_DEFINITIONS;
        /// The number of shards that the process's keys are divided into.
        5 => shards: ShardCount, since WITH_DEFINITIONS;
        /// Time to live of a key's state, from 1 ms to 3,650 days. None: unlimited.
        6 => state_ttl_ms: Option<u64>, since WITH_DEFINITIONS;
    }
}

extensible! {
    /// Which messages a connection between two processes carries.
    pub struct EdgeOptions {
        /// The sender's output port. None: `out`.
        1 => port: Option<Name>, since WITH_DEFINITIONS;
        /// How the port's messages are distributed.
        2 => share: EdgeShare, since WITH_DEFINITIONS;
    }
}

/// Which of a port's connections get a message.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum EdgeShare {
    /// Each gets a copy.
    #[default]
    Copy,
    /// One of the connections with this setting gets it, chosen by the message's key.
    Key,
}

/// What happens when a message fails and the dead-letter queue is full.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum DeadLetterOverflow {
    /// Failed messages are dropped, and processing continues.
    Drop,
    /// Processing waits until the queue has capacity.
    Block,
    /// The network does not say, which means `Block`. Workers of 0.6.0 take it for `Drop`.
    // A default is never stored. Last, because serde renumbers the variants after a skipped one.
    #[default]
    #[serde(skip)]
    Unset,
}

impl Since for EdgeShare {
    fn since(&self) -> Level {
        match self {
            Self::Copy | Self::Key => WITH_DEFINITIONS,
        }
    }
}

impl Since for DeadLetterOverflow {
    fn since(&self) -> Level {
        match self {
            Self::Block | Self::Unset => WITH_DEFINITIONS,
            Self::Drop => WITH_CHOSEN_DROPS,
        }
    }
}

impl NetworkDefinition {
    /// Combines a spec and its options. They are validated when they are applied.
    #[must_use]
    pub fn new(spec: NetworkSpec, options: NetworkOptions) -> Self {
        Self { spec, options }
    }
}

impl NetworkOptions {
    /// Parses the value of an options entry. Fields of later releases are ignored.
    ///
    /// # Errors
    /// Fails if the value is not JSON, or a field has the wrong type.
    pub fn decode(value: &[u8]) -> Result<Self, serde_json::Error> {
        serde_json::from_slice(value)
    }

    /// Returns the value of the options entry: compact JSON without defaults.
    #[must_use]
    pub fn encode(&self) -> String {
        serde_json::to_string(self).expect("keys are names, and every config is JSON")
    }

    /// Returns the options of one connection, or the defaults if it has none.
    #[must_use]
    pub fn edge(&self, from: &Name, to: &Name) -> EdgeOptions {
        let found = self.connections.get(from).and_then(|edges| edges.get(to));
        found.cloned().unwrap_or_default()
    }
}

impl ProcessOptions {
    /// `timeout_ms` as a duration. An out-of-range value, which only a direct write of the entry can
    /// store, counts as unlimited.
    #[must_use]
    pub fn timeout(&self) -> Option<Duration> {
        let valid = self.timeout_ms.filter(|ms| (1..=validate::TIMEOUT_MS_MAX).contains(ms));
        valid.map(Duration::from_millis)
    }

    /// `state_ttl_ms` as a duration. An out-of-range value counts as unlimited.
    #[must_use]
    pub fn state_ttl(&self) -> Option<Duration> {
        let valid = self.state_ttl_ms.filter(|ms| (1..=validate::STATE_TTL_MS_MAX).contains(ms));
        valid.map(Duration::from_millis)
    }
}
