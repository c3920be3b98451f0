//! The shards of a named set: adding them, removing them, and making them equal to a list.

use std::time::Duration;

use quorate_core::Name;
use quorate_proto::{ConvertError, rpc::partition, v1};

use super::needs::{owned_amounts, owned_labels};
use crate::{call::Call, client::Client};

/// A call gets the client's timeout once more for each this many names.
const NAMES_PER_TIMEOUT: usize = 10_000;

/// How the shards of a named set have changed. The lists are sorted, with numbers first. They omit what an interrupted
/// attempt has changed before.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ChangedShards {
    /// The names that were added.
    pub added: Vec<String>,
    /// The names that were removed. Their owners may still be saving them.
    pub removed: Vec<String>,
    /// The names that the set had already, and whose own needs or labels have changed.
    pub updated: Vec<String>,
    /// The number of the set's shards after the change.
    pub count: u32,
}

impl Client {
    /// Adds shards to a named set, and skips those that it has. A name is text of 1 to 255 bytes without control characters.
    /// For any other, the call fails with the field `names[POSITION]`, and changes nothing.
    ///
    /// More than 2,000 shards are changed in several revisions. If such a call fails with an unknown outcome, repeat it. Its
    /// default timeout grows by the client's for every 10,000 names.
    pub fn add_shards(
        &self,
        set: &Name,
        names: impl IntoIterator<Item = impl AsRef<str>>,
    ) -> Call<partition::AddShards, ChangedShards> {
        let names = owned_names(names);
        let timeout = timeout_for(self, &names);
        let request = v1::AddShardsRequest { name: set.to_string(), names, ..Default::default() };
        Call::write(self, partition::AddShards(request)).decode(changed).timeout(timeout)
    }

    /// Removes shards from a named set, and skips those that it does not have. Their owners are asked to save and release
    /// them, which the call does not wait for. Otherwise it is like [`Client::add_shards`].
    pub fn remove_shards(
        &self,
        set: &Name,
        names: impl IntoIterator<Item = impl AsRef<str>>,
    ) -> Call<partition::RemoveShards, ChangedShards> {
        let names = owned_names(names);
        let timeout = timeout_for(self, &names);
        let request = v1::RemoveShardsRequest { name: set.to_string(), names, context: None };
        Call::write(self, partition::RemoveShards(request)).decode(changed).timeout(timeout)
    }

    /// Removes and adds shards until a named set has exactly these. Fails with `PRECONDITION_FAILED` and the field `force` if the
    /// list is empty, or lacks more than half of the set's shards. Shards that stay keep their own needs. Otherwise it is like
    /// [`Client::add_shards`].
    pub fn sync_shards(
        &self,
        set: &Name,
        names: impl IntoIterator<Item = impl AsRef<str>>,
    ) -> Call<partition::SyncShards, ChangedShards> {
        let names = owned_names(names);
        let timeout = timeout_for(self, &names);
        let request = v1::SyncShardsRequest { name: set.to_string(), names, ..Default::default() };
        Call::write(self, partition::SyncShards(request)).decode(changed).timeout(timeout)
    }
}

impl Call<partition::AddShards, ChangedShards> {
    /// Sets what these shards need, where that differs from their set. 0 means none of that resource.
    ///
    /// With this or `requires`, the call also replaces the own needs and labels of the shards that exist. Their owners are then
    /// asked to release them.
    pub fn needs(mut self, amounts: impl IntoIterator<Item = (impl AsRef<str>, u64)>) -> Self {
        self.operation.0.needs.extend(owned_amounts(amounts));
        self
    }

    /// Sets labels that the workers of these shards must have, where those differ from their set. An empty value lifts the
    /// set's requirement.
    pub fn requires(
        mut self,
        labels: impl IntoIterator<Item = (impl AsRef<str>, impl AsRef<str>)>,
    ) -> Self {
        self.operation.0.requires.extend(owned_labels(labels));
        self
    }

    /// Drops the own needs and labels of the shards that exist, so that those of the set apply.
    pub fn reset_needs(mut self) -> Self {
        self.operation.0.reset_needs = true;
        self
    }
}

impl Call<partition::SyncShards, ChangedShards> {
    /// Only checks the list, and returns what would change.
    pub fn dry_run(mut self) -> Self {
        self.operation.0.dry_run = true;
        self
    }

    /// Accepts an empty list, and the removal of more than half of the set's shards.
    pub fn force(mut self) -> Self {
        self.operation.0.force = true;
        self
    }
}

fn owned_names(names: impl IntoIterator<Item = impl AsRef<str>>) -> Vec<String> {
    names.into_iter().map(|name| name.as_ref().to_owned()).collect()
}

fn timeout_for(client: &Client, names: &[String]) -> Duration {
    let timeouts = u32::try_from(1 + names.len() / NAMES_PER_TIMEOUT).unwrap_or(u32::MAX);
    client.config().timeout.saturating_mul(timeouts)
}

fn changed(response: v1::ChangeShardsResponse) -> Result<ChangedShards, ConvertError> {
    let v1::ChangeShardsResponse { added, removed, updated, count, .. } = response;
    Ok(ChangedShards { added, removed, updated, count })
}
