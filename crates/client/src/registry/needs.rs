//! What a call says about the needs of shards: resources, labels, and the pool. The coordinator validates the names.

use std::collections::BTreeMap;

use quorate_core::ShardSetOptions;
use quorate_proto::convert::needs::amounts;

/// The needs in a request. In a change, 0 removes a resource, and an empty value a label.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Needs {
    pub(super) amounts: BTreeMap<String, u64>,
    pub(super) labels: BTreeMap<String, String>,
    /// Empty for no pool.
    pub(super) pool: Option<String>,
    pub(super) tenant: String,
}

impl Needs {
    pub(super) fn of(options: &ShardSetOptions) -> Self {
        let pool = options.pool.clone().map(String::from);
        Self {
            amounts: amounts(&options.needs),
            labels: options.requires.clone(),
            pool: pool.or(options.drops_pool.then(String::new)),
            tenant: options.tenant.clone().map(String::from).unwrap_or_default(),
        }
    }

    /// Returns what the request needs of the cluster, for [`level::run_with`](crate::cluster::level::run_with).
    pub(super) fn feature(&self) -> Option<&'static str> {
        (*self != Self::default()).then_some("a shard set with needs")
    }

    pub(super) fn add_amounts(
        &mut self,
        amounts: impl IntoIterator<Item = (impl AsRef<str>, u64)>,
    ) {
        for (resource, amount) in amounts {
            self.amounts.insert(resource.as_ref().to_owned(), amount);
        }
    }
}

pub(super) fn owned_labels(
    labels: impl IntoIterator<Item = (impl AsRef<str>, impl AsRef<str>)>,
) -> BTreeMap<String, String> {
    labels
        .into_iter()
        .map(|(key, value)| (key.as_ref().to_owned(), value.as_ref().to_owned()))
        .collect()
}
