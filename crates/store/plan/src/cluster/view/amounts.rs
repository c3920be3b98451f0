//! Amounts by resource number.
//!
//! A cluster may have as many resources as processes, so a partition or worker stores only those that it names.

use quorate_core::{Name, Resources};

/// Pairs of a resource and its amount. Invariant: sorted by resource, and no amount is 0.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Amounts(Vec<(usize, u64)>);

impl Amounts {
    pub(crate) const NONE: &Self = &Self(Vec::new());

    /// Numbers resources by their position in the sorted `names`, and omits the others.
    pub(crate) fn of(resources: &Resources, names: &[Name]) -> Self {
        let numbered =
            |(name, amount): (&Name, u64)| Some((names.binary_search(name).ok()?, amount));
        // Each partition has one, and `collect` would allocate at least four places.
        let mut pairs = Vec::with_capacity(resources.len());
        pairs.extend(resources.iter().filter_map(numbered));
        Self(pairs)
    }

    pub(crate) fn get(&self, resource: usize) -> u64 {
        self.0.binary_search_by_key(&resource, |it| it.0).map_or(0, |at| self.0[at].1)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (usize, u128)> {
        self.0.iter().map(|(resource, amount)| (*resource, u128::from(*amount)))
    }
}

impl FromIterator<(usize, u64)> for Amounts {
    fn from_iter<I: IntoIterator<Item = (usize, u64)>>(pairs: I) -> Self {
        let mut pairs: Vec<_> = pairs.into_iter().filter(|(_, amount)| *amount > 0).collect();
        pairs.sort_unstable();
        Self(pairs)
    }
}
