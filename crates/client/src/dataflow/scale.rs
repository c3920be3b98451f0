//! Autoscaling: planning and triggering changes to the instance counts of processes.

use quorate_core::{Name, registry::plan::ProcessScaling};
use quorate_proto::{ConvertError, v1};

use crate::{
    call::{Call, Carried, Operation, Read, Write, rpc},
    client::Client,
};

impl Client {
    /// Returns what [`Client::scale_network`] would do now for each process whose parallelism
    /// bounds differ. Fails with kind `NotFound` if the network does not exist.
    pub fn plan_scale(&self, network: &Name) -> Call<PlanScale> {
        Call::new(self, PlanScale { network: network.clone() })
    }

    /// Scales the instance counts of a network's processes by observed load, as the leader's
    /// autoscaler does. Acts immediately, even if autoscaling is off.
    pub fn scale_network(&self, network: &Name) -> Call<ScaleNetwork> {
        Call::new(self, ScaleNetwork { network: network.clone() })
    }
}

/// Plans the scaling of a network without executing it.
#[derive(Debug, Clone)]
pub struct PlanScale {
    network: Name,
}

impl Read for PlanScale {}

impl Operation for PlanScale {
    type Output = Vec<ProcessScaling>;
    const IS_LONG: bool = true;
    rpc!(
        Read,
        network_service_client::NetworkServiceClient.plan_scale(PlanScaleRequest)
            -> PlanScaleResponse
    );

    fn request(&self, carried: Carried) -> v1::PlanScaleRequest {
        v1::PlanScaleRequest { name: self.network.to_string(), read: Some(carried.read.into()) }
    }

    fn read(&self, answer: v1::PlanScaleResponse) -> Result<Self::Output, ConvertError> {
        decisions(answer.decisions)
    }
}

/// Scales a network.
#[derive(Debug, Clone)]
pub struct ScaleNetwork {
    network: Name,
}

/// The result of scaling a network.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScaleOutcome {
    /// The decision for each process.
    pub decisions: Vec<ProcessScaling>,
    /// The number of processes changed.
    pub changed: u32,
}

impl Write for ScaleNetwork {}

impl Operation for ScaleNetwork {
    type Output = ScaleOutcome;
    const IS_LONG: bool = true;
    rpc!(
        Write,
        network_service_client::NetworkServiceClient.scale(ScaleNetworkRequest)
            -> ScaleNetworkResponse
    );

    fn request(&self, carried: Carried) -> v1::ScaleNetworkRequest {
        v1::ScaleNetworkRequest { name: self.network.to_string(), context: carried.context }
    }

    fn read(&self, answer: v1::ScaleNetworkResponse) -> Result<ScaleOutcome, ConvertError> {
        Ok(ScaleOutcome { decisions: decisions(answer.decisions)?, changed: answer.changed })
    }
}

fn decisions(found: Vec<v1::ProcessScaling>) -> Result<Vec<ProcessScaling>, ConvertError> {
    let decisions = found.into_iter().enumerate().map(|(at, one)| {
        let field = format!("decisions[{at}]");
        one.try_into().map_err(|error: ConvertError| error.within(&field))
    });
    decisions.collect()
}
