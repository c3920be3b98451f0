//! Networks: their processes and the edges between them.

use std::collections::BTreeMap;

use quorate_core::{Network, Process, Resources};
use serde::Serialize;
use serde_json::{Value, json};

use super::connection::policy;

/// A process of a network.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ProcessRow {
    /// The process's id.
    pub id: String,
    /// The component that the process runs.
    pub component: String,
    /// The resources that each instance needs.
    pub needs: Resources,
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
            needs: process.needs.clone(),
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
        "pool": spec.policy.pool,
        "tenant": spec.policy.tenant,
        "processes": spec.processes.iter().map(ProcessRow::new).collect::<Vec<_>>(),
        "connections": spec.connections,
        "connection": policy(&spec.connection),
    })
}
