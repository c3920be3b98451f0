//! Amounts by resource number.
//!
//! A cluster may have as many resources as processes, so a partition or worker stores only those that it names.

use std::sync::Arc;

use quorate_core::{Name, Resources};

/// Pairs of a resource and its amount. Cheap to clone, so the partitions of a set share theirs.
///
/// Invariant: sorted by resource, no amount is 0, and a list is never empty.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Amounts(Option<Arc<[(usize, u64)]>>);

impl Amounts {
    pub(crate) const NONE: &Self = &Self(None);

    /// Numbers resources by their position in the sorted `names`, and omits the others.
    pub(crate) fn of(resources: &Resources, names: &[Name]) -> Self {
        let numbered =
            |(name, amount): (&Name, u64)| Some((names.binary_search(name).ok()?, amount));
        resources.iter().filter_map(numbered).collect()
    }

    pub(crate) fn get(&self, resource: usize) -> u64 {
        let pairs = self.pairs();
        pairs.binary_search_by_key(&resource, |it| it.0).map_or(0, |at| pairs[at].1)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (usize, u128)> {
        self.pairs().iter().map(|(resource, amount)| (*resource, u128::from(*amount)))
    }

    fn pairs(&self) -> &[(usize, u64)] {
        self.0.as_deref().unwrap_or_default()
    }
}

impl FromIterator<(usize, u64)> for Amounts {
    fn from_iter<I: IntoIterator<Item = (usize, u64)>>(pairs: I) -> Self {
        let mut pairs: Vec<_> = pairs.into_iter().filter(|(_, amount)| *amount > 0).collect();
        pairs.sort_unstable();
        Self((!pairs.is_empty()).then(|| pairs.into()))
    }
}
