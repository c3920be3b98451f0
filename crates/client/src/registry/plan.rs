//! Dry runs and placement explanations. All are read-only.

use std::collections::BTreeMap;

use quorate_core::{
    Name, NetworkSpec, PartitionId, Resources,
    registry::plan::{Explanation, NetworkPlan, Plan},
};
use quorate_proto::{
    ConvertError,
    convert::{
        NetworkNumbers, each, nested, network::apply_outcome, plan::explanation, text_or_empty,
        write::partition_id,
    },
    rpc::{network, partition, worker},
    v1,
};

use crate::{call::Call, client::Client};

impl Client {
    /// Returns what [`Client::apply_network`] would do now, and where the partitions that need a
    /// worker would be placed. `workers` are hypothetical workers that run only this network. If it
    /// is empty, the cluster's workers are used.
    pub fn plan_network(
        &self,
        name: &Name,
        spec: NetworkSpec,
        workers: Vec<SupposedWorker>,
    ) -> Call<network::Plan, PlannedNetwork> {
        let request = v1::PlanNetworkRequest {
            name: name.to_string(),
            spec: Some((&spec).into()),
            workers: workers.into_iter().map(supposed_worker).collect(),
            read: None,
        };
        Call::read(self, network::Plan(request)).long().decode(planned_network)
    }

    /// Explains a partition's placement and what counts against the other workers, or against
    /// `only` if given. Fails with kind `NotFound` if the partition or that worker does not exist.
    pub fn explain_partition(
        &self,
        partition: &PartitionId,
        only: Option<&Name>,
    ) -> Call<partition::Explain, Explanation> {
        let request = v1::ExplainPartitionRequest {
            partition: partition.to_string(),
            worker: text_or_empty(only),
            read: None,
        };
        Call::read(self, partition::Explain(request)).long().decode_with(|asked, response| {
            explanation(partition_id(&asked.0.partition, "partition")?, response)
        })
    }

    /// Returns where a worker's partitions would move if it were lost now. Fails with kind
    /// `NotFound` if the worker does not exist.
    pub fn what_if_lost(&self, worker: &Name) -> Call<worker::WhatIfLost, Plan> {
        let request = v1::WhatIfLostRequest { name: worker.to_string(), read: None };
        Call::read(self, worker::WhatIfLost(request))
            .long()
            .decode(|response| nested(response.plan, "plan"))
    }
}

/// A hypothetical worker for a dry run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SupposedWorker {
    /// The worker's name.
    pub name: Name,
    /// The resources that the worker offers. An unlisted resource is unlimited.
    pub capacity: Resources,
    /// The worker's labels, such as `zone=a`.
    pub labels: BTreeMap<String, String>,
}

/// The result of a dry run of a network.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PlannedNetwork {
    /// The changes that applying the network would make.
    pub plan: NetworkPlan,
    /// The summary that the network would have.
    pub numbers: NetworkNumbers,
}

pub(crate) fn supposed_worker(worker: SupposedWorker) -> v1::SupposedWorker {
    v1::SupposedWorker {
        name: worker.name.to_string(),
        capacity: Some((&worker.capacity).into()),
        labels: worker.labels,
    }
}

pub(crate) fn planned_network(
    response: v1::PlanNetworkResponse,
) -> Result<PlannedNetwork, ConvertError> {
    let plan = NetworkPlan {
        outcome: apply_outcome(response.outcome)?,
        before: nested(response.before, "before")?,
        after: nested(response.after, "after")?,
        moves: each(response.moves, "moves", TryInto::try_into)?,
        placement: nested(response.placement, "placement")?,
    };
    Ok(PlannedNetwork { plan, numbers: nested(response.network, "network")? })
}
