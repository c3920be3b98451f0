//! Network definitions: a spec and its options, applied atomically.

use quorate_core::{ApplyOutcome, Name, registry::plan::NetworkPlan};
pub use quorate_core::{
    dataflow::definition::{
        DeadLetterOverflow, EdgeOptions, EdgeShare, NetworkDefinition, NetworkOptions,
        OwnershipOptions, ProcessConfig, ProcessOptions, ShardCount, Spread,
    },
    dataflow::network::options_key,
};
use quorate_proto::{
    ConvertError,
    convert::{
        NetworkNumbers, Within as _, nested,
        network::{apply_outcome, network_spec},
    },
    rpc::definition,
    v1,
};

use crate::{
    call::{Call, ExtraHeader},
    client::Client,
    registry::plan::{PlannedNetwork, SupposedWorker, planned_network, supposed_worker},
};

impl Client {
    /// Creates or replaces a network and its options at one revision, or changes nothing.
    ///
    /// If the change affects messages in flight, the cluster first holds the sources and lets those messages finish. The
    /// call waits for that as long as its timeout allows, and then succeeds with [`AppliedDefinition::is_pending`]. The
    /// cluster completes the change without the caller; repeat the call to wait again.
    ///
    /// The cluster refuses a change that would strand saved state or a source's offset, such as a new id for a process.
    pub fn apply_definition(
        &self,
        name: &Name,
        definition: NetworkDefinition,
    ) -> Call<definition::Apply, AppliedDefinition> {
        let request = v1::ApplyDefinitionRequest {
            name: name.to_string(),
            spec: Some((&definition.spec).into()),
            options: Some((&definition.options).into()),
            ..Default::default()
        };
        Call::write(self, definition::Apply(request)).long().decode(applied)
    }

    /// Returns a network's spec and options as of one revision. Fails with `NotFound` if it does
    /// not exist.
    pub fn get_definition(&self, name: &Name) -> Call<definition::Get, NetworkDefinition> {
        let request = v1::GetNetworkRequest { name: name.to_string(), read: None };
        Call::read(self, definition::Get(request)).with_header(ExtraHeader::Level).decode(found)
    }

    /// The dry run of [`Client::apply_definition`]. `workers` is as for [`Client::plan_network`].
    pub fn plan_definition(
        &self,
        name: &Name,
        definition: NetworkDefinition,
        workers: Vec<SupposedWorker>,
    ) -> Call<definition::Plan, PlannedDefinition> {
        let request = v1::PlanDefinitionRequest {
            name: name.to_string(),
            spec: Some((&definition.spec).into()),
            options: Some((&definition.options).into()),
            workers: workers.into_iter().map(supposed_worker).collect(),
            read: None,
        };
        Call::read(self, definition::Plan(request)).long().decode(planned)
    }
}

impl Call<definition::Apply, AppliedDefinition> {
    /// Switches without letting the messages in flight finish. They are redelivered, and saved state may count them twice.
    /// Also switches if that strands saved state or an offset.
    pub fn force(mut self) -> Self {
        self.operation.0.force = true;
        self
    }
}

/// The result of applying a definition.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct AppliedDefinition {
    /// What happened to the spec.
    pub outcome: ApplyOutcome,
    /// The network's summary.
    pub network: NetworkNumbers,
    /// Whether the options changed.
    pub options_changed: bool,

    /// Whether the change is accepted but waits for the network to drain. If so, the other fields
    /// describe the planned result.
    pub is_pending: bool,
    /// Why the network was not drained although the change affects messages in flight.
    pub warning: Option<String>,
}

/// The result of a dry run of a definition.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct PlannedDefinition {
    /// What would happen to the spec and the partitions.
    pub plan: NetworkPlan,
    /// The summary that the network would have.
    pub numbers: NetworkNumbers,
    /// Whether the options would change.
    pub options_changed: bool,
}

fn applied(response: v1::ApplyDefinitionResponse) -> Result<AppliedDefinition, ConvertError> {
    Ok(AppliedDefinition {
        outcome: apply_outcome(response.outcome)?,
        network: nested(response.network, "network")?,
        options_changed: response.options_changed,
        is_pending: response.pending,
        warning: Some(response.warning).filter(|warning| !warning.is_empty()),
    })
}

pub(super) fn found(
    response: v1::GetDefinitionResponse,
) -> Result<NetworkDefinition, ConvertError> {
    let options = NetworkOptions::decode(response.options.unwrap_or_default().json.as_bytes());
    let options = options.map_err(|error| ConvertError::new("options", error.to_string()))?;
    Ok(NetworkDefinition::new(network_spec(response.spec)?, options))
}

fn planned(response: v1::PlanDefinitionResponse) -> Result<PlannedDefinition, ConvertError> {
    let PlannedNetwork { plan, numbers } =
        planned_network(response.plan.unwrap_or_default()).within("plan")?;
    Ok(PlannedDefinition { plan, numbers, options_changed: response.options_changed })
}
