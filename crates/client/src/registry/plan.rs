//! Dry runs and placement explanations. All are read-only.

use std::{collections::BTreeMap, sync::Arc};

use quorate_core::{
    Name, NetworkSpec, PartitionId, Resources,
    registry::plan::{Explanation, NetworkPlan, Plan},
};
use quorate_proto::{
    ConvertError,
    convert::{NetworkNumbers, network::apply_outcome, plan::explanation},
    v1,
};

use crate::{
    call::{Call, Carried, Operation, Read, rpc},
    client::Client,
};

impl Client {
    /// Returns what [`Client::apply_network`] would do now, and where the partitions that need a
    /// worker would be placed. `workers` are hypothetical workers that run only this network. If it
    /// is empty, the cluster's workers are used.
    pub fn plan_network(
        &self,
        name: &Name,
        spec: NetworkSpec,
        workers: Vec<SupposedWorker>,
    ) -> Call<PlanNetwork> {
        let name = name.clone();
        Call::new(self, PlanNetwork { name, spec: Arc::new(spec), workers: workers.into() })
    }

    /// Explains a partition's placement and what counts against the other workers, or against
    /// `only` if given. Fails with kind `NotFound` if the partition or that worker does not exist.
    pub fn explain_partition(
        &self,
        partition: &PartitionId,
        only: Option<&Name>,
    ) -> Call<ExplainPartition> {
        Call::new(self, ExplainPartition { partition: partition.clone(), only: only.cloned() })
    }

    /// Returns where a worker's partitions would move if it were lost now. Fails with kind
    /// `NotFound` if the worker does not exist.
    pub fn what_if_lost(&self, worker: &Name) -> Call<WhatIfLost> {
        Call::new(self, WhatIfLost { worker: worker.clone() })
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

/// Plans a network without applying it.
#[derive(Debug, Clone)]
pub struct PlanNetwork {
    pub(crate) name: Name,
    pub(crate) spec: Arc<NetworkSpec>,
    workers: Arc<[SupposedWorker]>,
}

/// The result of a dry run of a network.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PlannedNetwork {
    /// The changes that applying the network would make.
    pub plan: NetworkPlan,
    /// The summary that the network would have.
    pub numbers: NetworkNumbers,
}

impl Read for PlanNetwork {}

impl Operation for PlanNetwork {
    type Output = PlannedNetwork;
    const IS_LONG: bool = true;
    rpc!(
        Read,
        network_service_client::NetworkServiceClient.plan(PlanNetworkRequest)
            -> PlanNetworkResponse
    );

    fn request(&self, carried: Carried) -> v1::PlanNetworkRequest {
        let worker = |worker: &SupposedWorker| v1::SupposedWorker {
            name: worker.name.to_string(),
            capacity: Some((&worker.capacity).into()),
            labels: worker.labels.clone(),
        };
        v1::PlanNetworkRequest {
            name: self.name.to_string(),
            spec: Some(self.spec.as_ref().into()),
            workers: self.workers.iter().map(worker).collect(),
            read: Some(carried.read.into()),
        }
    }

    fn read(&self, answer: v1::PlanNetworkResponse) -> Result<PlannedNetwork, ConvertError> {
        let moves = answer.moves.into_iter().enumerate().map(|(at, one)| {
            let field = format!("moves[{at}]");
            one.try_into().map_err(|error: ConvertError| error.within(&field))
        });
        Ok(PlannedNetwork {
            plan: NetworkPlan {
                outcome: apply_outcome(answer.outcome)?,
                before: part(answer.before, "before")?,
                after: part(answer.after, "after")?,
                moves: moves.collect::<Result<_, _>>()?,
                placement: part(answer.placement, "placement")?,
            },
            numbers: part(answer.network, "network")?,
        })
    }
}

/// Explains a partition's placement.
#[derive(Debug, Clone)]
pub struct ExplainPartition {
    partition: PartitionId,
    only: Option<Name>,
}

impl Read for ExplainPartition {}

impl Operation for ExplainPartition {
    type Output = Explanation;
    const IS_LONG: bool = true;
    rpc!(
        Read,
        partition_service_client::PartitionServiceClient.explain(ExplainPartitionRequest)
            -> ExplainPartitionResponse
    );

    fn request(&self, carried: Carried) -> v1::ExplainPartitionRequest {
        v1::ExplainPartitionRequest {
            partition: self.partition.to_string(),
            worker: self.only.clone().map(String::from).unwrap_or_default(),
            read: Some(carried.read.into()),
        }
    }

    fn read(&self, answer: v1::ExplainPartitionResponse) -> Result<Explanation, ConvertError> {
        explanation(self.partition.clone(), answer)
    }
}

/// Simulates the loss of a worker.
#[derive(Debug, Clone)]
pub struct WhatIfLost {
    worker: Name,
}

impl Read for WhatIfLost {}

impl Operation for WhatIfLost {
    type Output = Plan;
    const IS_LONG: bool = true;
    rpc!(
        Read,
        worker_service_client::WorkerServiceClient.what_if_lost(WhatIfLostRequest)
            -> WhatIfLostResponse
    );

    fn request(&self, carried: Carried) -> v1::WhatIfLostRequest {
        v1::WhatIfLostRequest { name: self.worker.to_string(), read: Some(carried.read.into()) }
    }

    fn read(&self, answer: v1::WhatIfLostResponse) -> Result<Plan, ConvertError> {
        part(answer.plan, "plan")
    }
}

/// Decodes a required field of a response.
pub(crate) fn part<M, T: TryFrom<M, Error = ConvertError>>(
    message: Option<M>,
    field: &str,
) -> Result<T, ConvertError> {
    let message = message.ok_or_else(|| ConvertError::new(field, "required"))?;
    T::try_from(message).map_err(|error| error.within(field))
}
