//! Networks: their processes and the edges between them.

use std::collections::BTreeMap;

use quorate_core::{Network, Process, ProcessEdge};
use serde::Serialize;
use serde_json::{Value, json};

use super::{amounts, connection::policy};

/// An edge between two processes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct EdgeRow {
    /// The sending process.
    pub from: String,
    /// The receiving process.
    pub to: String,
    /// Declared traffic, bytes per second.
    pub rate: u64,
}

impl EdgeRow {
    /// Builds the row of an edge.
    #[must_use]
    pub fn new(edge: &ProcessEdge) -> Self {
        Self { from: edge.from.to_string(), to: edge.to.to_string(), rate: edge.rate }
    }
}

/// A process of a network.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ProcessRow {
    /// The process's id.
    pub id: String,
    /// The component that the process runs.
    pub component: String,
    /// The resources that each instance needs.
    pub needs: BTreeMap<String, u64>,
    /// Minimum number of instances.
    pub parallelism_min: u32,
    /// Maximum number of instances.
    pub parallelism_max: u32,
    /// Labels that its worker must have.
    pub requires: BTreeMap<String, String>,
    /// Its affinity group.
    pub affinity: Option<String>,
    /// Its anti-affinity group.
    pub anti_affinity: Option<String>,
}

impl ProcessRow {
    /// Builds the row of a process.
    #[must_use]
    pub fn new(process: &Process) -> Self {
        Self {
            id: process.id.to_string(),
            component: process.component.clone(),
            needs: amounts(&process.needs),
            parallelism_min: process.parallelism.min,
            parallelism_max: process.parallelism.max,
            requires: process.requires.clone(),
            affinity: process.affinity.as_ref().map(ToString::to_string),
            anti_affinity: process.anti_affinity.as_ref().map(ToString::to_string),
        }
    }
}

/// Converts a network's definition to JSON.
#[must_use]
pub fn network_value(network: &Network) -> Value {
    let spec = &network.spec;
    json!({
        "generation": network.generation.get(),
        "partitions": spec.policy.partitions,
        "strategy": spec.policy.strategy.as_str(),
        "shares": spec.policy.shares,
        "pool": spec.policy.pool.as_ref().map(|name| name.as_str()),
        "tenant": spec.policy.tenant.as_ref().map(|name| name.as_str()),
        "processes": spec.processes.iter().map(ProcessRow::new).collect::<Vec<_>>(),
        "connections": spec.connections.iter().map(EdgeRow::new).collect::<Vec<_>>(),
        "connection": policy(&spec.connection),
    })
}
