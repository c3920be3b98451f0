//! The networks that a worker serves, declared by labels such as `quorate.serves:orders=yes`.
//!
//! A worker without such labels serves any network. A set is served only by its own workers.

use std::{collections::BTreeMap, ops::Bound};

use crate::{
    base::{key::Key, level::WITH_POLICIES, name::Name},
    registry::{
        component::COMPONENT_LABEL,
        set::{Set, ShardSet, workers},
    },
    store::{record::Worker, state::State},
};

const NETWORK_LABEL: &str = "quorate.serves:";
/// The value of a label that declares a network.
pub const NETWORK_VALUE: &str = "yes";

/// Returns the name of the label that declares `network`.
#[must_use]
pub fn network_label(network: &Name) -> String {
    format!("{NETWORK_LABEL}{network}")
}

/// Returns the labels that say what a worker runs: its components, networks and shard set. The
/// workers of one service agree on them.
#[must_use]
pub fn service_labels(worker: &Worker) -> Vec<&str> {
    let prefixes = [COMPONENT_LABEL, NETWORK_LABEL, workers::LABEL_PREFIX];
    let names = worker.labels.keys().map(String::as_str);
    names.filter(|name| prefixes.iter().any(|prefix| name.starts_with(prefix))).collect()
}

/// Returns whether `labels` declare any networks.
#[must_use]
pub fn names_networks(labels: &BTreeMap<String, String>) -> bool {
    let next = labels.range::<str, _>((Bound::Included(NETWORK_LABEL), Bound::Unbounded)).next();
    next.is_some_and(|(name, _)| name.starts_with(NETWORK_LABEL))
}

/// Returns whether a worker accepts partitions of a set or network.
#[must_use]
pub fn serves(state: &State, worker: &Worker, network: &Name) -> bool {
    if let Some(set) = state.value::<Set>(&Key::set(network)) {
        return ShardSet::of_record(network, set).admits(worker);
    }
    state.level() < WITH_POLICIES
        || !names_networks(&worker.labels)
        || worker.labels.contains_key(&network_label(network))
}

/// Returns the network of a label that declares one, with or without its value.
pub(crate) fn network_of(label: &str) -> Option<&str> {
    label.strip_prefix(NETWORK_LABEL)?.split('=').next()
}
