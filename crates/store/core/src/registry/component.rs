//! The components that a worker can run, declared by labels whose names start with
//! [`COMPONENT_LABEL`].
//!
//! A partition is placed only on a worker that has the components of all its processes. A worker
//! without such labels may decide for itself what it runs, or may run nothing. So it gets only
//! partitions of which no other worker declares a component.

use std::{collections::BTreeMap, ops::Bound};

use crate::{
    access::permission_text,
    base::name::Name,
    registry::{
        labels::serves,
        set::{former, workers::is_dedicated},
    },
    store::{
        record::{NetworkSpec, PlacedProcess, Worker},
        state::State,
    },
};

/// The name prefix of labels that declare a component.
pub const COMPONENT_LABEL: &str = "component:";

/// The value of a label that declares a component.
pub const COMPONENT_VALUE: &str = "known";

/// The workers that declare each component. One that is down still counts, so that its partitions wait for its restart.
#[derive(Debug, Clone)]
pub struct Declarers<'a> {
    state: &'a State,
    by_component: BTreeMap<&'a str, Vec<&'a Worker>>,
}

impl<'a> Declarers<'a> {
    /// Reads the live shared workers, and one of each of their services that is down.
    #[must_use]
    pub fn of(state: &'a State) -> Self {
        let mut by_component = BTreeMap::<_, Vec<_>>::new();
        for worker in state.distinct_shared_workers() {
            for label in worker.labels.keys() {
                if let Some(component) = label.strip_prefix(COMPONENT_LABEL) {
                    by_component.entry(component).or_default().push(worker);
                }
            }
        }
        Self { state, by_component }
    }

    /// Returns whether a worker that may run `network` declares `component`. Workers of other services and teams do not count.
    #[must_use]
    pub fn declare(&self, component: &str, network: &Name) -> bool {
        let state = self.state;
        let may_run =
            |worker: &Worker| serves(state, worker, network) && state.may_run(worker, network);
        if self.by_component.get(component).into_iter().flatten().copied().any(may_run) {
            return true;
        }

        // The workers of sets declare this component, and no other.
        component == former::COMPONENT
            && state.distinct_workers().any(|worker| is_dedicated(worker) && may_run(worker))
    }

    /// Returns all components that they [`declare`](Self::declare) for a network.
    pub fn components(&self, network: &Name) -> impl Iterator<Item = &'a str> {
        let known = self.by_component.keys().copied().chain([former::COMPONENT]);
        known.filter(move |component| self.declare(component, network))
    }
}

/// Returns the name of the label that declares `component`.
#[must_use]
pub fn component_label(component: &str) -> String {
    format!("{COMPONENT_LABEL}{component}")
}

/// Returns whether `labels` declare any components.
#[must_use]
pub fn names_components(labels: &BTreeMap<String, String>) -> bool {
    let next = labels.range::<str, _>((Bound::Included(COMPONENT_LABEL), Bound::Unbounded)).next();
    next.is_some_and(|(name, _)| name.starts_with(COMPONENT_LABEL))
}

/// Returns the first component of `processes` that a worker with these labels lacks. `None` if it
/// has them all, or declares no components.
#[must_use]
pub fn lacked_component<'a>(
    labels: &BTreeMap<String, String>,
    spec: &'a NetworkSpec,
    processes: &[PlacedProcess],
) -> Option<&'a str> {
    if !names_components(labels) {
        return None;
    }
    components(spec, processes).find(|component| !labels.contains_key(&component_label(component)))
}

/// Returns the component of each of `processes`.
pub fn components<'a>(
    spec: &'a NetworkSpec,
    processes: &[PlacedProcess],
) -> impl Iterator<Item = &'a str> {
    processes.iter().filter_map(|placed| {
        let at = spec.processes.binary_search_by(|process| process.id.cmp(&placed.id)).ok()?;
        Some(spec.processes[at].component.as_str())
    })
}

/// Stands for a label in an obstacle: required spread needs a zone without the partition whose id follows.
pub(crate) const ZONE_WITHOUT_LABEL: &str = "quorate.zone-without=";

/// The prefix of the label that stands for membership in a set, in placement and its obstacles. No worker registers with it.
pub const MEMBER_LABEL: &str = "quorate.member-of:";

/// Describes a label for messages: "label zone=a", or "component score".
pub(crate) fn label_text(label: &str) -> String {
    if let Some(permission) = permission_text(label) {
        return permission.to_owned();
    }
    if let Some(other) = label.strip_prefix(ZONE_WITHOUT_LABEL) {
        return format!("a zone without {other}, of the same anti-affinity group");
    }
    if let Some(set) = label.strip_prefix(MEMBER_LABEL).and_then(|rest| rest.split('=').next()) {
        return format!("membership in the shard set {set}");
    }
    if let Some(network) = crate::registry::labels::network_of(label) {
        return format!("network {network} among those that it serves");
    }
    match label.strip_prefix(COMPONENT_LABEL) {
        Some(component) => {
            let known = format!("={COMPONENT_VALUE}");
            format!("component {}", component.strip_suffix(&known).unwrap_or(component))
        }
        None => format!("label {label}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_before_and_after_name_no_component() {
        let labels = |names: &[&str]| -> BTreeMap<String, String> {
            names.iter().map(|name| ((*name).to_owned(), String::new())).collect()
        };
        assert!(!names_components(&labels(&["a", "components", "zone"])));
        assert!(names_components(&labels(&["a", "component:x", "zone"])));
        assert_eq!(label_text("component:a=b=known"), "component a=b");
        assert_eq!(label_text("zone=a"), "label zone=a");
        let label = crate::access::permission_label(&"n".parse().unwrap());
        assert_eq!(label_text(&format!("{label}=granted")), "permission for network n");
    }
}
