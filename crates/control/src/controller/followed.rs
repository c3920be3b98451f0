//! A planner's view of the cluster, kept up to date from the history. Pure.
//!
//! Cheap changes are applied in every reconcile pass, so that the view outlives the history. A changed set or network, very many
//! changes, and a rebuild wait for the next plan, which runs on another thread than consensus.

use std::borrow::Cow;

use quorate_core::{Key, Kind, Revision, State};
use quorate_plan::{
    cluster::{ClusterError, ClusterView},
    internal::FleetViews,
};
use quorate_platform::log;

use super::changes;

/// More changes than this are not cheap.
const CHEAP_CHANGES_MAX: usize = 50_000;

/// Input for planning that can be updated incrementally.
pub(super) trait View: Sized {
    fn build(state: &State) -> Result<Self, ClusterError>;

    /// Returns false if the view must be rebuilt.
    fn update(&mut self, state: &State, changed: &[&Key]) -> bool;
}

/// A view that is built on first use.
#[derive(Debug)]
pub(super) struct Followed<V> {
    /// The view, and the last revision that it includes.
    known: Option<(V, Revision)>,
    /// Whether the next update is expensive.
    is_deferred: bool,
}

impl<V> Default for Followed<V> {
    fn default() -> Self {
        Self { known: None, is_deferred: false }
    }
}

impl<V: View> Followed<V> {
    /// Applies the new changes, if that is cheap.
    pub(super) fn follow(&mut self, state: &State) {
        if self.is_deferred {
            return;
        }
        let Some((mut view, seen)) = self.known.take() else { return };
        let Some(changed) = changed_keys(state, seen) else { return };
        let is_structure =
            |key: &Cow<'_, Key>| matches!(key.kind, Kind::Set | Kind::Network | Kind::Connection);
        self.is_deferred = changed.len() > CHEAP_CHANGES_MAX || changed.iter().any(is_structure);
        self.known = match self.is_deferred {
            true => Some((view, seen)),
            false => update(&mut view, state, &changed).then(|| (view, state.revision())),
        };
    }

    /// Returns the view of `state`, or logs an error if the state violates its invariants.
    pub(super) fn current(&mut self, state: &State) -> Option<&mut V> {
        self.is_deferred = false;
        let updated = self.known.take().and_then(|(mut view, seen)| {
            update(&mut view, state, &changed_keys(state, seen)?).then_some(view)
        });
        let view = updated.map_or_else(|| V::build(state), Ok);
        let view =
            view.inspect_err(|error| log::error!(%error, "the state is inconsistent")).ok()?;
        Some(&mut self.known.insert((view, state.revision())).0)
    }
}

fn changed_keys(state: &State, seen: Revision) -> Option<Vec<Cow<'_, Key>>> {
    let keys = changes::since(state, seen)?.map(|change| change.key);
    let keys = keys.filter(|key| key.kind != Kind::Entry).map(Cow::Borrowed);
    let recleared = changes::recleared(state, seen).into_iter();
    Some(keys.chain(recleared.map(|id| Cow::Owned(Key::partition(&id)))).collect())
}

fn update(view: &mut impl View, state: &State, changed: &[Cow<'_, Key>]) -> bool {
    view.update(state, &changed.iter().map(Cow::as_ref).collect::<Vec<_>>())
}

/// The view for grants.
impl View for ClusterView {
    fn build(state: &State) -> Result<Self, ClusterError> {
        Self::of_owners(state)
    }

    fn update(&mut self, state: &State, changed: &[&Key]) -> bool {
        self.follow(state, changed.iter().copied())
    }
}

impl View for FleetViews {
    fn build(state: &State) -> Result<Self, ClusterError> {
        Self::of(state)
    }

    fn update(&mut self, state: &State, changed: &[&Key]) -> bool {
        self.follow(state, changed)
    }
}
