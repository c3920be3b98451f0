//! The shards of a named set: adding them, removing them, and making them equal to a list.

use std::sync::Arc;

use quorate_core::Name;
use quorate_proto::{ConvertError, v1};

use super::needs::{Needs, owned_labels};
use crate::{
    call::{Call, Carried, Operation, Write, rpc},
    client::Client,
};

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
    ) -> Call<AddShards> {
        List::new(set, names).call(self, |list| AddShards {
            list,
            needs: Needs::default(),
            resets_needs: false,
        })
    }

    /// Removes shards from a named set, and skips those that it does not have. Their owners are asked to save and release
    /// them, which the call does not wait for. Otherwise it is like [`Client::add_shards`].
    pub fn remove_shards(
        &self,
        set: &Name,
        names: impl IntoIterator<Item = impl AsRef<str>>,
    ) -> Call<RemoveShards> {
        List::new(set, names).call(self, |list| RemoveShards { list })
    }

    /// Removes and adds shards until a named set has exactly these. Fails with `PRECONDITION_FAILED` and the field `force` if the
    /// list is empty, or lacks more than half of the set's shards. Shards that stay keep their own needs. Otherwise it is like
    /// [`Client::add_shards`].
    pub fn sync_shards(
        &self,
        set: &Name,
        names: impl IntoIterator<Item = impl AsRef<str>>,
    ) -> Call<SyncShards> {
        List::new(set, names).call(self, |list| SyncShards { list, dry_run: false, force: false })
    }
}

impl Call<AddShards> {
    /// Sets what these shards need, where that differs from their set. 0 means none of that resource.
    ///
    /// With this or `requires`, the call also replaces the own needs and labels of the shards that exist. Their owners are then
    /// asked to release them.
    pub fn needs(mut self, amounts: impl IntoIterator<Item = (impl AsRef<str>, u64)>) -> Self {
        self.operation.needs.add_amounts(amounts);
        self
    }

    /// Sets labels that the workers of these shards must have, where those differ from their set. An empty value lifts the
    /// set's requirement.
    pub fn requires(
        mut self,
        labels: impl IntoIterator<Item = (impl AsRef<str>, impl AsRef<str>)>,
    ) -> Self {
        self.operation.needs.labels.extend(owned_labels(labels));
        self
    }

    /// Drops the own needs and labels of the shards that exist, so that those of the set apply.
    pub fn reset_needs(mut self) -> Self {
        self.operation.resets_needs = true;
        self
    }
}

impl Call<SyncShards> {
    /// Only checks the list, and returns what would change.
    pub fn dry_run(mut self) -> Self {
        self.operation.dry_run = true;
        self
    }

    /// Accepts an empty list, and the removal of more than half of the set's shards.
    pub fn force(mut self) -> Self {
        self.operation.force = true;
        self
    }
}

#[derive(Debug, Clone)]
struct List {
    set: Name,
    names: Arc<[String]>,
}

impl List {
    fn new(set: &Name, names: impl IntoIterator<Item = impl AsRef<str>>) -> Self {
        let names = names.into_iter().map(|name| name.as_ref().to_owned()).collect();
        Self { set: set.clone(), names }
    }

    fn call<O: Operation>(self, client: &Client, operation: impl FnOnce(Self) -> O) -> Call<O> {
        let timeouts = u32::try_from(1 + self.names.len() / NAMES_PER_TIMEOUT).unwrap_or(u32::MAX);
        Call::new(client, operation(self)).timeout(client.config().timeout.saturating_mul(timeouts))
    }
}

/// Adds shards to a named set.
#[derive(Debug, Clone)]
pub struct AddShards {
    list: List,
    needs: Needs,
    resets_needs: bool,
}

impl Write for AddShards {}

impl Operation for AddShards {
    type Output = ChangedShards;
    rpc!(Write, partition_service_client::PartitionServiceClient.add_shards(AddShardsRequest) -> ChangeShardsResponse);

    fn request(&self, carried: Carried) -> Self::Request {
        v1::AddShardsRequest {
            name: self.list.set.to_string(),
            names: self.list.names.to_vec(),
            needs: self.needs.amounts.clone(),
            requires: self.needs.labels.clone(),
            reset_needs: self.resets_needs,
            context: carried.context,
        }
    }

    fn read(&self, answer: Self::Answer) -> Result<Self::Output, ConvertError> {
        Ok(changed(answer))
    }
}

/// Removes shards from a named set.
#[derive(Debug, Clone)]
pub struct RemoveShards {
    list: List,
}

impl Write for RemoveShards {}

impl Operation for RemoveShards {
    type Output = ChangedShards;
    rpc!(Write, partition_service_client::PartitionServiceClient.remove_shards(RemoveShardsRequest) -> ChangeShardsResponse);

    fn request(&self, carried: Carried) -> Self::Request {
        v1::RemoveShardsRequest {
            name: self.list.set.to_string(),
            names: self.list.names.to_vec(),
            context: carried.context,
        }
    }

    fn read(&self, answer: Self::Answer) -> Result<Self::Output, ConvertError> {
        Ok(changed(answer))
    }
}

/// Makes a named set equal to a list.
#[derive(Debug, Clone)]
pub struct SyncShards {
    list: List,
    dry_run: bool,
    force: bool,
}

impl Write for SyncShards {}

impl Operation for SyncShards {
    type Output = ChangedShards;
    rpc!(Write, partition_service_client::PartitionServiceClient.sync_shards(SyncShardsRequest) -> ChangeShardsResponse);

    fn request(&self, carried: Carried) -> Self::Request {
        v1::SyncShardsRequest {
            name: self.list.set.to_string(),
            names: self.list.names.to_vec(),
            dry_run: self.dry_run,
            force: self.force,
            context: carried.context,
        }
    }

    fn read(&self, answer: Self::Answer) -> Result<Self::Output, ConvertError> {
        Ok(changed(answer))
    }
}

fn changed(answer: v1::ChangeShardsResponse) -> ChangedShards {
    ChangedShards {
        added: answer.added,
        removed: answer.removed,
        updated: answer.updated,
        count: answer.count,
    }
}
