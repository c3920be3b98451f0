//! The resources and labels that a call names, in the form of its request. The coordinator validates the names.

use std::collections::BTreeMap;

pub(super) fn owned_amounts(
    amounts: impl IntoIterator<Item = (impl AsRef<str>, u64)>,
) -> BTreeMap<String, u64> {
    amounts.into_iter().map(|(resource, amount)| (resource.as_ref().to_owned(), amount)).collect()
}

pub(super) fn owned_labels(
    labels: impl IntoIterator<Item = (impl AsRef<str>, impl AsRef<str>)>,
) -> BTreeMap<String, String> {
    labels
        .into_iter()
        .map(|(key, value)| (key.as_ref().to_owned(), value.as_ref().to_owned()))
        .collect()
}
