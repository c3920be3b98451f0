//! Finds the active workers that may have some labels, without testing every worker.

use std::collections::BTreeMap;

use quorate_core::{
    WorkerState,
    component::{COMPONENT_LABEL, COMPONENT_VALUE},
    internal::PROTOCOL_LABEL,
};

use super::view::{Labels, WorkerSpec};

/// The implied label of a worker that declares no components, and so accepts all. No real label has this name.
pub(super) const ANY_COMPONENT: &str = "";

/// Returns whether [`ANY_COMPONENT`] stands for this label.
pub(super) fn is_of_component(name: &str, value: &str) -> bool {
    name.starts_with(COMPONENT_LABEL) && value == COMPONENT_VALUE || (name, value) == PROTOCOL_LABEL
}

/// The positions of the active workers, by label.
#[derive(Debug, Default)]
pub(super) struct LabelIndex<'a> {
    active: Vec<u32>,
    by_label: BTreeMap<(&'a str, &'a str), Vec<u32>>,
}

impl<'a> LabelIndex<'a> {
    pub(super) fn of(workers: impl IntoIterator<Item = &'a WorkerSpec>) -> Self {
        let mut index = Self::default();
        for (at, worker) in (0..).zip(workers).filter(|(_, it)| it.state == WorkerState::Active) {
            index.active.push(at);
            for (name, value) in &worker.labels {
                index.by_label.entry((name.as_str(), value.as_str())).or_default().push(at);
            }
        }
        index
    }

    /// Returns the workers that have the rarest of these labels. One may occur twice.
    pub(super) fn candidates<'s>(
        &'s self,
        labels: &'s Labels,
    ) -> impl Iterator<Item = u32> + use<'s> {
        let by_label: &'s BTreeMap<(&'s str, &'s str), Vec<u32>> = &self.by_label;
        let having = |label| by_label.get(&label).map_or(&[][..], Vec::as_slice);
        let lists = labels.iter().map(|(name, value)| {
            let implied =
                if is_of_component(name, value) { having((ANY_COMPONENT, "")) } else { &[] };
            (having((name.as_str(), value.as_str())), implied)
        });
        let rarest = lists.min_by_key(|(declared, implied)| declared.len() + implied.len());
        let (declared, implied) = rarest.unwrap_or((&self.active, &[]));
        declared.iter().chain(implied).copied()
    }
}
