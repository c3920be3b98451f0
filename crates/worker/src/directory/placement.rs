//! Derives the properties of a process from its network's definition and the neighboring
//! components. Pure.
//!
//! A component that this worker does not have is assumed to keep state.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use quorate_client::dataflow::definition::{DeadLetterOverflow, EdgeShare};
use quorate_core::{
    Name, ProcessEdge,
    internal::{Shard, logical_id, logical_name},
};
use serde_json::Value;

use super::{Directory, NetworkView, PORT};
use crate::{
    components::{Component, Components},
    flow::{ProcessName, RoutingRules, Share, Wiring},
};

/// The start parameters of a process. The process restarts when they change.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Setup {
    pub(crate) component: String,
    pub(crate) config: Value,
    pub(crate) attempts: Option<u32>,
    pub(crate) timeout: Option<Duration>,
    pub(crate) state_ttl: Option<Duration>,
}

/// The parameters that can change while a process runs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Placement {
    pub(crate) instances: usize,
    /// Identifies the process in the stable ids of its outputs. Targets that share the same ports
    /// by key have the same role, so that a message redelivered to another of them yields the same
    /// ids. Resharding the process or its senders does not change it.
    pub(crate) role: Arc<str>,
    pub(crate) downstream: Downstream,
    /// The ports at which the process's connections start.
    pub(crate) ports: BTreeSet<Arc<str>>,
    /// Whether a full dead-letter queue discards messages, instead of applying backpressure.
    pub(crate) drops_on_overflow: bool,
}

/// The message properties that downstream processes depend on.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Downstream {
    pub(crate) uses_ids: bool,
    pub(crate) uses_keys: bool,
}

/// The processes of a network, grouped by property.
#[derive(Debug, Default)]
pub(crate) struct Placements {
    stateful: BTreeSet<Name>,
    batching: BTreeSet<Name>,
    before_id_users: BTreeSet<Name>,
    before_key_users: BTreeSet<Name>,
}

impl Placement {
    /// Checks that an output on `port` reaches a process. The outputs of a process without any
    /// connection end there, as those of a pipeline's last step.
    pub(crate) fn check_port(&self, port: &str) -> Result<(), String> {
        if self.ports.is_empty() || self.ports.contains(port) {
            return Ok(());
        }
        Err(format!("no connection starts at port {port:?}; the process has {:?}", self.ports))
    }
}

impl Directory {
    /// Returns the setup of a process, or `None` if the definition is not loaded or lacks the
    /// process.
    pub(crate) fn setup(&self, name: &ProcessName) -> Option<Setup> {
        let view = self.networks.get(&name.network)?;
        let (spec, options) = (&view.network.as_ref()?.spec, view.options.as_ref()?);
        let at = spec.processes.binary_search_by(|it| it.id.cmp(&name.process)).ok()?;
        let own = options.processes.get(&logical_name(&name.process)).cloned().unwrap_or_default();
        let component = spec.processes[at].component.clone();
        Some(Setup {
            component,
            config: own.config.to_value(),
            attempts: own.attempts,
            timeout: own.timeout(),
            state_ttl: own.state_ttl(),
        })
    }

    pub(crate) fn placements(&self, network: &Name, components: &Components) -> Placements {
        let mut all = Placements::default();
        let Some(view) = self.networks.get(network) else { return all };
        let (mut id_users, mut key_users) = (Vec::new(), Vec::new());
        for process in view.network.iter().flat_map(|network| &network.spec.processes) {
            let (keeps_state, sees_ids, is_batch) = match components.get(&process.component) {
                Some(Component::Process(it)) => (it.keeps_state, it.sees_ids, it.batch.is_some()),
                Some(Component::Source(_)) => continue,
                None => (true, true, true),
            };
            let id = &process.id;
            let is_keyed = Shard::of(id).count > 1
                || view.inbound(id).iter().any(|edge| view.keyed_port(edge).is_some());
            all.stateful.extend(keeps_state.then(|| id.clone()));
            all.batching.extend(is_batch.then(|| id.clone()));
            id_users.extend((keeps_state || sees_ids).then_some(id));
            key_users.extend(
                (keeps_state || sees_ids || is_keyed || !is_batch && process.parallelism.max > 1)
                    .then_some(id),
            );
        }
        Placements {
            before_id_users: view.upstream(id_users),
            before_key_users: view.upstream(key_users),
            ..all
        }
    }

    pub(crate) fn placement(
        &self,
        name: &ProcessName,
        wiring: &Wiring,
        all: &Placements,
    ) -> (Placement, RoutingRules) {
        let Some(view) = self.networks.get(&name.network) else { return Default::default() };
        let process = &name.process;
        let downstream = Downstream {
            uses_ids: all.before_id_users.contains(process),
            uses_keys: all.before_key_users.contains(process),
        };
        let role =
            view.shared_role(process).unwrap_or_else(|| logical_id(process).to_owned()).into();
        let drops_on_overflow = view
            .options
            .as_ref()
            .is_some_and(|it| it.dead_letter_overflow == DeadLetterOverflow::Drop);
        let mut targets =
            wiring.outlets.iter().filter(|it| it.share == Share::Key).map(|it| &it.to);
        let reroutes = targets.all(|to| {
            let has_own_ids = all.batching.contains(to) || view.shared_role(to).is_none();
            !(all.stateful.contains(to) || has_own_ids && all.before_id_users.contains(to))
        });
        let rules = RoutingRules { keeps_state: all.stateful.contains(process), reroutes };
        let instances = wiring.instances;
        let ports = wiring.outlets.iter().map(|outlet| outlet.port.clone()).collect();
        (Placement { instances, role, downstream, ports, drops_on_overflow }, rules)
    }
}

impl NetworkView {
    fn inbound(&self, process: &Name) -> &[ProcessEdge] {
        self.inbound.get(process).map_or(&[], Vec::as_slice)
    }

    /// Returns `SENDER/PORT` if the edge shares its port by key.
    fn keyed_port(&self, edge: &ProcessEdge) -> Option<String> {
        let options = self.edge_options(edge);
        let port = options.port.as_ref().map_or(PORT, Name::as_str);
        (options.share == EdgeShare::Key).then(|| format!("{}/{port}", logical_id(&edge.from)))
    }

    /// Returns the role that keyed targets of the same ports share, or `None` unless the process
    /// has inbound edges and all are keyed.
    fn shared_role(&self, process: &Name) -> Option<String> {
        let edges = self.inbound(process).iter();
        let senders: BTreeMap<_, _> = edges.map(|edge| (logical_id(&edge.from), edge)).collect();
        let ports: Option<Vec<_>> = senders.values().map(|edge| self.keyed_port(edge)).collect();
        ports.filter(|ports| !ports.is_empty()).map(|ports| ports.join(" "))
    }

    /// Returns the processes from which any process in `rest` can be reached.
    fn upstream<'a>(&'a self, mut rest: Vec<&'a Name>) -> BTreeSet<Name> {
        let mut found = BTreeSet::new();
        while let Some(process) = rest.pop() {
            let senders = self.inbound(process).iter().map(|edge| &edge.from);
            rest.extend(senders.filter(|sender| found.insert((*sender).clone())));
        }
        found
    }
}
