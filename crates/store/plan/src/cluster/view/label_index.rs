//! Matches required labels with those of workers, without testing every label on every worker.

use std::{collections::BTreeMap, ops::Bound};

use quorate_core::{WorkerState, registry::component::COMPONENT_LABEL};

use super::{Labels, WorkerSpec};

/// The implied label of a worker that declares no components, and so accepts those that no other declares. No real label has this name.
pub(crate) const ANY_COMPONENT: &str = "";
/// An implied requirement whose value names a label for which [`ANY_COMPONENT`] does not do: a process itself requires it,
/// or another worker declares it.
pub(crate) const DECLARED: &str = "";
/// The first name after those that start with [`COMPONENT_LABEL`].
const AFTER_COMPONENTS: &str = "component;";

/// Returns whether [`ANY_COMPONENT`] stands for this label.
pub(crate) fn is_of_component(name: &str) -> bool {
    name.starts_with(COMPONENT_LABEL)
}

/// Returns the first label of `requires` that a worker with `labels` lacks.
pub(crate) fn lacked<'a>(
    labels: &Labels,
    requires: &'a Labels,
) -> Option<(&'a String, &'a String)> {
    let is_lacked = |(name, value): &(&String, &String)| labels.get(*name) != Some(*value);
    if requires.is_empty() || !labels.contains_key(ANY_COMPONENT) {
        return requires.iter().filter(|(name, _)| *name != DECLARED).find(is_lacked);
    }
    let before =
        requires.range::<str, _>((Bound::Excluded(DECLARED), Bound::Excluded(COMPONENT_LABEL)));
    let after = requires.range::<str, _>((Bound::Included(AFTER_COMPONENTS), Bound::Unbounded));
    let declared = requires.get(DECLARED).and_then(|name| requires.get_key_value(name));
    before.chain(after).filter(|(name, _)| !is_of_component(name)).chain(declared).find(is_lacked)
}

/// The positions of the active workers, by label.
#[derive(Debug, Default)]
pub(crate) struct LabelIndex<'a> {
    active: Vec<u32>,
    by_label: BTreeMap<(&'a str, &'a str), Vec<u32>>,
}

impl<'a> LabelIndex<'a> {
    pub(crate) fn of(workers: impl IntoIterator<Item = &'a WorkerSpec>) -> Self {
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
    pub(crate) fn candidates<'s>(
        &'s self,
        labels: &'s Labels,
    ) -> impl Iterator<Item = u32> + use<'s> {
        let by_label: &'s BTreeMap<(&'s str, &'s str), Vec<u32>> = &self.by_label;
        let having = |label| by_label.get(&label).map_or(&[][..], Vec::as_slice);
        let lists = labels.iter().filter(|(name, _)| *name != DECLARED).map(|(name, value)| {
            let implied = if is_of_component(name) { having((ANY_COMPONENT, "")) } else { &[] };
            (having((name.as_str(), value.as_str())), implied)
        });
        let rarest = lists.min_by_key(|(declared, implied)| declared.len() + implied.len());
        let (declared, implied) = rarest.unwrap_or((&self.active, &[]));
        declared.iter().chain(implied).copied()
    }
}
