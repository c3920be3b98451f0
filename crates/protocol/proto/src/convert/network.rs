//! Conversions of network specs and of the network service's responses.
//!
//! Defaults: a `parallelism_min` of 0 means 1, a `parallelism_max` of 0 means the minimum, and an
//! empty policy leaves the choice to the coordinator ([`PartitionPolicy::CHOOSE`]).

use quorate_core::{
    ApplyOutcome, Connection, Generation, Name, Network, NetworkSpec, Parallelism, PartitionPolicy,
    Process, ProcessEdge, dataflow::definition::NetworkOptions,
};

use super::{
    ConvertError, Within, decode_enum, each,
    fields::{fields, message_field},
    header::Header,
    name, name_or_empty, nested, optional_name,
    record::resources,
};
use crate::v1;

impl From<&NetworkSpec> for v1::NetworkSpec {
    fn from(spec: &NetworkSpec) -> Self {
        Self {
            processes: spec.processes.iter().map(v1::Process::from).collect(),
            connections: spec.connections.iter().map(v1::ProcessEdge::from).collect(),
            policy: Some((&spec.policy).into()),
            connection: (!spec.connection.is_open()).then(|| spec.connection.into()),
        }
    }
}

impl TryFrom<v1::NetworkSpec> for NetworkSpec {
    type Error = ConvertError;

    fn try_from(spec: v1::NetworkSpec) -> Result<Self, ConvertError> {
        Ok(Self {
            processes: each(spec.processes, "processes", TryInto::try_into)?,
            connections: each(spec.connections, "connections", TryInto::try_into)?,
            policy: spec
                .policy
                .map_or_else(|| Ok(PartitionPolicy::default()), TryInto::try_into)
                .within("policy")?,
            connection: spec.connection.map(Into::into).unwrap_or_default(),
        })
    }
}

message_field!(NetworkSpec = v1::NetworkSpec);

impl From<&Process> for v1::Process {
    fn from(process: &Process) -> Self {
        Self {
            id: process.id.as_str().to_owned(),
            component: process.component.clone(),
            needs: Some((&process.needs).into()),
            parallelism_min: process.parallelism.min,
            parallelism_max: process.parallelism.max,
            requires: process.requires.clone(),
            affinity: name_or_empty(process.affinity.as_ref()),
            anti_affinity: name_or_empty(process.anti_affinity.as_ref()),
        }
    }
}

impl TryFrom<v1::Process> for Process {
    type Error = ConvertError;

    fn try_from(process: v1::Process) -> Result<Self, ConvertError> {
        let min = process.parallelism_min.max(1);
        let max = if process.parallelism_max == 0 { min } else { process.parallelism_max };
        Ok(Self {
            id: name(&process.id, "id")?,
            component: process.component,
            needs: resources(process.needs, "needs")?,
            parallelism: Parallelism { min, max },
            requires: process.requires,
            affinity: optional_name(&process.affinity, "affinity")?,
            anti_affinity: optional_name(&process.anti_affinity, "anti_affinity")?,
        })
    }
}

fields!(ProcessEdge = v1::ProcessEdge { from, to, rate });

impl From<&PartitionPolicy> for v1::PartitionPolicy {
    fn from(policy: &PartitionPolicy) -> Self {
        let strategy = match policy.strategy.as_str() {
            PartitionPolicy::CHOOSE => String::new(),
            strategy => strategy.to_owned(),
        };
        Self {
            partitions: policy.partitions,
            strategy,
            shares: policy.shares.clone(),
            pool: name_or_empty(policy.pool.as_ref()),
            tenant: name_or_empty(policy.tenant.as_ref()),
        }
    }
}

impl TryFrom<v1::PartitionPolicy> for PartitionPolicy {
    type Error = ConvertError;

    fn try_from(policy: v1::PartitionPolicy) -> Result<Self, ConvertError> {
        let default = Self::default();
        let strategy = match policy.strategy.as_str() {
            "" => default.strategy,
            strategy => name(strategy, "strategy")?,
        };
        let pool = optional_name(&policy.pool, "pool")?;
        let tenant = optional_name(&policy.tenant, "tenant")?;
        Ok(Self { partitions: policy.partitions, strategy, shares: policy.shares, pool, tenant })
    }
}

/// Decodes the name and spec of a request to apply a network.
impl TryFrom<v1::ApplyNetworkRequest> for (Name, NetworkSpec) {
    type Error = ConvertError;

    fn try_from(request: v1::ApplyNetworkRequest) -> Result<Self, ConvertError> {
        Ok((name(&request.name, "name")?, network_spec(request.spec)?))
    }
}

/// Decodes the `spec` field of a request.
///
/// # Errors
/// [`ConvertError`] if the spec is absent or malformed.
pub fn network_spec(spec: Option<v1::NetworkSpec>) -> Result<NetworkSpec, ConvertError> {
    nested(spec, "spec")
}

impl From<&NetworkOptions> for v1::NetworkOptions {
    fn from(options: &NetworkOptions) -> Self {
        Self { json: options.encode() }
    }
}

impl From<ApplyOutcome> for v1::ApplyOutcome {
    fn from(outcome: ApplyOutcome) -> Self {
        Self::try_from(outcome.number()).unwrap_or_default()
    }
}

/// Decodes the outcome of applying a network.
///
/// # Errors
/// [`ConvertError`] if the number is unknown.
pub fn apply_outcome(number: i32) -> Result<ApplyOutcome, ConvertError> {
    decode_enum(number, ApplyOutcome::from_number).within("outcome")
}

/// Builds the response to a request to apply a network.
#[must_use]
pub fn apply_network_response(
    header: Header,
    outcome: ApplyOutcome,
    numbers: &NetworkNumbers,
) -> v1::ApplyNetworkResponse {
    v1::ApplyNetworkResponse {
        header: Some(header.into()),
        outcome: v1::ApplyOutcome::from(outcome).into(),
        network: Some(numbers.into()),
    }
}

/// Summary statistics of a network.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NetworkNumbers {
    /// The network's name.
    pub name: Name,
    /// The version of the spec, counted from 1.
    pub generation: Generation,
    /// Number of processes.
    pub processes: u32,
    /// Number of partitions.
    pub partitions: u32,
    /// Number of connections between partitions.
    pub connections: u32,
    /// Number of edges between processes.
    pub edges: u32,
    /// Traffic that crosses partitions, in bytes per second.
    pub cut_rate: u64,
    /// Total traffic, in bytes per second.
    pub total_rate: u64,
    /// The strategy that partitioned the network.
    pub strategy: Name,
}

impl NetworkNumbers {
    /// Computes the summary of a network from its record and its connections' records.
    pub fn count<'a>(
        name: &Name,
        network: &Network,
        connections: impl IntoIterator<Item = &'a Connection>,
    ) -> Self {
        let (mut count, mut cut_rate) = (0_u32, 0_u64);
        for connection in connections {
            count = count.saturating_add(1);
            cut_rate = cut_rate.saturating_add(sum_rate(&connection.edges));
        }
        let spec = &network.spec;
        Self {
            name: name.clone(),
            generation: network.generation,
            processes: u32::try_from(spec.processes.len()).unwrap_or(u32::MAX),
            partitions: spec.policy.partitions,
            connections: count,
            edges: u32::try_from(spec.connections.len()).unwrap_or(u32::MAX),
            cut_rate,
            total_rate: sum_rate(&spec.connections),
            strategy: spec.policy.strategy.clone(),
        }
    }
}

fn sum_rate(edges: &[ProcessEdge]) -> u64 {
    edges.iter().fold(0, |sum, edge| sum.saturating_add(edge.rate))
}

fields!(
    NetworkNumbers = v1::NetworkSummary {
        name,
        generation,
        processes,
        partitions,
        connections,
        edges,
        cut_rate,
        total_rate,
        strategy,
    }
);
