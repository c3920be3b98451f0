//! Network definitions: a spec and its options, applied atomically.

use std::sync::Arc;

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
        NetworkNumbers,
        network::{apply_outcome, network_spec},
    },
    v1,
};

use crate::{
    call::{Call, Carried, Operation, Read, Write, rpc},
    client::Client,
    registry::{
        network::numbers,
        plan::{PlanNetwork, PlannedNetwork, SupposedWorker},
    },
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
    ) -> Call<ApplyDefinition> {
        let (name, definition) = (name.clone(), Arc::new(definition));
        Call::new(self, ApplyDefinition { name, definition, force: false, no_wait: false })
    }

    /// Returns a network's spec and options as of one revision. Fails with `NotFound` if it does
    /// not exist.
    pub fn get_definition(&self, name: &Name) -> Call<GetDefinition> {
        Call::new(self, GetDefinition { name: name.clone() })
    }

    /// The dry run of [`Client::apply_definition`]. `workers` is as for [`Client::plan_network`].
    pub fn plan_definition(
        &self,
        name: &Name,
        definition: NetworkDefinition,
        workers: Vec<SupposedWorker>,
    ) -> Call<PlanDefinition> {
        let network = self.plan_network(name, definition.spec, workers).operation;
        Call::new(self, PlanDefinition { network, options: Arc::new(definition.options) })
    }
}

/// Applies a definition.
#[derive(Debug, Clone)]
pub struct ApplyDefinition {
    pub(crate) name: Name,
    pub(crate) definition: Arc<NetworkDefinition>,
    pub(crate) force: bool,
    pub(crate) no_wait: bool,
}

impl Call<ApplyDefinition> {
    /// Switches without letting the messages in flight finish. They are redelivered, and saved state may count them twice.
    /// Also switches if that strands saved state or an offset.
    pub fn force(mut self) -> Self {
        self.operation.force = true;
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

impl Write for ApplyDefinition {}

impl Operation for ApplyDefinition {
    type Output = AppliedDefinition;
    const IS_LONG: bool = true;
    rpc!(
        Write,
        definition_service_client::DefinitionServiceClient.apply(ApplyDefinitionRequest)
            -> ApplyDefinitionResponse
    );

    fn request(&self, carried: Carried) -> Self::Request {
        let mut request = v1::ApplyDefinitionRequest {
            name: self.name.to_string(),
            spec: Some((&self.definition.spec).into()),
            options: Some((&self.definition.options).into()),
            ..Default::default()
        };
        (request.force, request.no_wait) = (self.force, self.no_wait);
        request.context = carried.context;
        request
    }

    fn read(&self, answer: Self::Answer) -> Result<AppliedDefinition, ConvertError> {
        Ok(AppliedDefinition {
            outcome: apply_outcome(answer.outcome)?,
            network: numbers(answer.network, "network")?,
            options_changed: answer.options_changed,
            is_pending: answer.pending,
            warning: Some(answer.warning).filter(|it| !it.is_empty()),
        })
    }
}

/// Reads a definition.
#[derive(Debug, Clone)]
pub struct GetDefinition {
    pub(crate) name: Name,
}

impl Read for GetDefinition {}

impl Operation for GetDefinition {
    type Output = NetworkDefinition;
    const HAS_LEVEL_HEADER: bool = true;
    rpc!(
        Read,
        definition_service_client::DefinitionServiceClient.get(GetNetworkRequest)
            -> GetDefinitionResponse
    );

    fn request(&self, carried: Carried) -> Self::Request {
        v1::GetNetworkRequest { name: self.name.to_string(), read: Some(carried.read.into()) }
    }

    fn read(&self, answer: Self::Answer) -> Result<NetworkDefinition, ConvertError> {
        let options = NetworkOptions::decode(answer.options.unwrap_or_default().json.as_bytes());
        let options = options.map_err(|error| ConvertError::new("options", error.to_string()))?;
        Ok(NetworkDefinition::new(network_spec(answer.spec)?, options))
    }
}

/// Plans a definition without applying it.
#[derive(Debug, Clone)]
pub struct PlanDefinition {
    pub(crate) network: PlanNetwork,
    pub(crate) options: Arc<NetworkOptions>,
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

impl Read for PlanDefinition {}

impl Operation for PlanDefinition {
    type Output = PlannedDefinition;
    const IS_LONG: bool = true;
    rpc!(
        Read,
        definition_service_client::DefinitionServiceClient.plan(PlanDefinitionRequest)
            -> PlanDefinitionResponse
    );

    fn request(&self, carried: Carried) -> Self::Request {
        let network = self.network.request(carried);
        v1::PlanDefinitionRequest {
            name: network.name,
            spec: network.spec,
            options: Some(self.options.as_ref().into()),
            workers: network.workers,
            read: network.read,
        }
    }

    fn read(&self, answer: Self::Answer) -> Result<PlannedDefinition, ConvertError> {
        let planned = self.network.read(answer.plan.unwrap_or_default());
        let PlannedNetwork { plan, numbers } = planned.map_err(|error| error.within("plan"))?;
        Ok(PlannedDefinition { plan, numbers, options_changed: answer.options_changed })
    }
}
