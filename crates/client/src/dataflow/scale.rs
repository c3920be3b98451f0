//! Autoscaling: planning and triggering changes to the instance counts of processes.

use quorate_core::{Name, registry::plan::ProcessScaling};
use quorate_proto::{convert::each, rpc::network, v1};

use crate::{call::Call, client::Client};

impl Client {
    /// Returns what [`Client::scale_network`] would do now for each process whose parallelism
    /// bounds differ. Fails with kind `NotFound` if the network does not exist.
    pub fn plan_scale(&self, network: &Name) -> Call<network::PlanScale, Vec<ProcessScaling>> {
        let request = v1::PlanScaleRequest { name: network.to_string(), read: None };
        Call::read(self, network::PlanScale(request))
            .long()
            .decode(|response| each(response.decisions, "decisions", TryInto::try_into))
    }

    /// Scales the instance counts of a network's processes by observed load, as the leader's
    /// autoscaler does. Acts immediately, even if autoscaling is off.
    pub fn scale_network(&self, network: &Name) -> Call<network::Scale, ScaleOutcome> {
        let request = v1::ScaleNetworkRequest { name: network.to_string(), context: None };
        Call::write(self, network::Scale(request)).long().decode(|response| {
            let decisions = each(response.decisions, "decisions", TryInto::try_into)?;
            Ok(ScaleOutcome { decisions, changed: response.changed })
        })
    }
}

/// The result of scaling a network.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScaleOutcome {
    /// The decision for each process.
    pub decisions: Vec<ProcessScaling>,
    /// The number of processes changed.
    pub changed: u32,
}
