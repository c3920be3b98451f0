//! Shard sets as objects: creating, inspecting, changing and deleting them.

use futures::{TryFutureExt as _, future::BoxFuture};
use quorate_core::Name;
pub use quorate_core::ShardSetOptions;
use quorate_proto::{ConvertError, convert, v1};

pub use super::shard_names::{AddShards, ChangedShards, RemoveShards, SyncShards};
use crate::{
    call::{Call, Carried, Operation, Read, Response, Write, rpc},
    client::Client,
    error::Error,
};

/// A shard set, with its shards counted by their state.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ShardSetSummary {
    /// Its name.
    pub name: Name,
    /// The number of shards.
    pub count: u32,
    /// The number of shards that it was created with. 0 for a named set.
    pub initial_count: u32,
    /// Whether its shards are added and removed by name.
    pub is_named: bool,
    /// The options that are on.
    pub options: ShardSetOptions,
    /// The number of its workers that have a session.
    pub workers: u32,
    /// Shards that their owners serve.
    pub serving: u32,
    /// Shards that their owners have yet to load.
    pub loading: u32,
    /// Shards that their owners were asked to release.
    pub releasing: u32,
    /// Shards without an owner.
    pub unowned: u32,
    /// Shards that their last owner gave back.
    pub failed: u32,
    /// Shards that a resize has yet to split. They are also counted in one of the states above.
    pub splitting: u32,
}

/// The result of a change of a shard set.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ChangedShardSet {
    /// The set after the change, or before its deletion.
    pub set: ShardSetSummary,
    /// False if the set was already as requested.
    pub changed: bool,
}

impl Client {
    /// Creates a set of `count` shards, 1 to 100,000, unless it exists. Fails with `ALREADY_EXISTS` if it is named, or has an unrelated
    /// count or other values of the options that are given. Fails with `PRECONDITION_FAILED` while a worker still holds a
    /// shard of a deleted set with this name and another count.
    pub fn create_shard_set(
        &self,
        name: &Name,
        count: u32,
        options: ShardSetOptions,
    ) -> Call<CreateShardSet> {
        Call::new(self, CreateShardSet { name: name.clone(), count: Some(count), options })
    }

    /// Creates an empty set whose shards are [added by name](Client::add_shards), unless it exists. Fails like
    /// [`Client::create_shard_set`], and with `LEVEL_TOO_LOW` until all coordinators have version 0.7.0.
    pub fn create_named_shard_set(
        &self,
        name: &Name,
        options: ShardSetOptions,
    ) -> Call<CreateShardSet> {
        Call::new(self, CreateShardSet { name: name.clone(), count: None, options })
    }

    /// Returns one shard set. Fails with `NotFound` if it does not exist. [`Client::list_routes`] has its owners.
    pub fn get_shard_set(&self, name: &Name) -> Call<GetShardSet> {
        Call::new(self, GetShardSet { name: name.clone(), without_states: false })
    }

    /// Returns the shard sets that the caller may read, sorted by name.
    pub fn list_shard_sets(&self) -> Call<ListShardSets> {
        Call::new(self, ListShardSets(()))
    }

    /// Changes the given options of a shard set, and keeps the others.
    pub fn update_shard_set(&self, name: &Name, options: ShardSetOptions) -> Call<UpdateShardSet> {
        Call::new(self, UpdateShardSet { name: name.clone(), options })
    }

    /// Starts to grow a shard set to a multiple of its count. That cannot be undone. It is complete once no shard is
    /// [splitting](ShardSetSummary::splitting), and is refused unless all running workers are resizable.
    pub fn resize_shard_set(&self, name: &Name, count: u32) -> Call<ResizeShardSet> {
        Call::new(self, ResizeShardSet { name: name.clone(), count, dry_run: false })
    }

    /// Deletes a shard set. It is refused while the set has running workers. The keys that they have written stay.
    pub fn delete_shard_set(&self, name: &Name) -> Call<DeleteShardSet> {
        Call::new(self, DeleteShardSet { name: name.clone(), force: false })
    }
}

impl Call<GetShardSet> {
    /// Does not count the shards by their state, so that the cost does not grow with the set. Those counts may then be 0.
    pub fn without_states(mut self) -> Self {
        self.operation.without_states = true;
        self
    }
}

impl Call<ResizeShardSet> {
    /// Only checks the resize, and returns the set as it would be when the resize begins.
    pub fn dry_run(mut self) -> Self {
        self.operation.dry_run = true;
        self
    }
}

impl Call<DeleteShardSet> {
    /// Deletes the set although it has running workers. They lose what they have not saved.
    pub fn force(mut self) -> Self {
        self.operation.force = true;
        self
    }
}

/// Creates a shard set.
#[derive(Debug, Clone)]
pub struct CreateShardSet {
    name: Name,
    /// `None` for a named set.
    count: Option<u32>,
    options: ShardSetOptions,
}

impl Write for CreateShardSet {}

impl Operation for CreateShardSet {
    type Output = ChangedShardSet;
    rpc!(Repeatable, partition_service_client::PartitionServiceClient.create_shard_set(CreateShardSetRequest) -> ChangeShardSetResponse);

    fn request(&self, carried: Carried) -> Self::Request {
        v1::CreateShardSetRequest {
            name: self.name.to_string(),
            count: self.count.unwrap_or(0),
            named: self.count.is_none(),
            options: Some((&self.options).into()),
            context: carried.context,
        }
    }

    fn run_call(call: Call<Self>) -> BoxFuture<'static, Result<Response<Self::Output>, Error>> {
        let is_named = call.operation.count.is_none();
        // A coordinator of 0.6.0 drops the field `named`, and refuses the count.
        Box::pin(call.run().map_err(move |error| match error.field() {
            "count" if is_named => Error::level_too_low(
                "named shard sets need version 0.7.0 or later: upgrade the coordinators".to_owned(),
            ),
            _ => error,
        }))
    }

    fn read(&self, answer: Self::Answer) -> Result<Self::Output, ConvertError> {
        changed(answer)
    }
}

/// Reads a shard set.
#[derive(Debug, Clone)]
pub struct GetShardSet {
    name: Name,
    without_states: bool,
}

impl Read for GetShardSet {}

impl Operation for GetShardSet {
    type Output = ShardSetSummary;
    rpc!(Read, partition_service_client::PartitionServiceClient.get_shard_set(GetShardSetRequest) -> GetShardSetResponse);

    fn request(&self, carried: Carried) -> Self::Request {
        v1::GetShardSetRequest {
            name: self.name.to_string(),
            without_states: self.without_states,
            read: Some(carried.read.into()),
        }
    }

    fn read(&self, answer: Self::Answer) -> Result<Self::Output, ConvertError> {
        summary(answer.shard_set.unwrap_or_default())
    }
}

/// Lists shard sets.
#[derive(Debug, Clone)]
pub struct ListShardSets(());

impl Read for ListShardSets {}

impl Operation for ListShardSets {
    type Output = Vec<ShardSetSummary>;
    rpc!(Read, in pages, partition_service_client::PartitionServiceClient.list_shard_sets(ListShardSetsRequest) -> ListShardSetsResponse);

    fn request(&self, carried: Carried) -> Self::Request {
        v1::ListShardSetsRequest { read: Some(carried.read.into()) }
    }

    fn read(&self, answer: Self::Answer) -> Result<Self::Output, ConvertError> {
        answer.shard_sets.into_iter().map(summary).collect()
    }
}

/// Changes options of a shard set.
#[derive(Debug, Clone)]
pub struct UpdateShardSet {
    name: Name,
    options: ShardSetOptions,
}

impl Write for UpdateShardSet {}

impl Operation for UpdateShardSet {
    type Output = ChangedShardSet;
    rpc!(Write, partition_service_client::PartitionServiceClient.update_shard_set(UpdateShardSetRequest) -> ChangeShardSetResponse);

    fn request(&self, carried: Carried) -> Self::Request {
        v1::UpdateShardSetRequest {
            name: self.name.to_string(),
            options: Some((&self.options).into()),
            context: carried.context,
        }
    }

    fn read(&self, answer: Self::Answer) -> Result<Self::Output, ConvertError> {
        changed(answer)
    }
}

/// Starts to grow a shard set.
#[derive(Debug, Clone)]
pub struct ResizeShardSet {
    name: Name,
    count: u32,
    dry_run: bool,
}

impl Write for ResizeShardSet {}

impl Operation for ResizeShardSet {
    type Output = ChangedShardSet;
    rpc!(Repeatable, partition_service_client::PartitionServiceClient.resize_shard_set(ResizeShardSetRequest) -> ChangeShardSetResponse);

    fn request(&self, carried: Carried) -> Self::Request {
        v1::ResizeShardSetRequest {
            name: self.name.to_string(),
            count: self.count,
            dry_run: self.dry_run,
            context: carried.context,
        }
    }

    fn read(&self, answer: Self::Answer) -> Result<Self::Output, ConvertError> {
        changed(answer)
    }
}

/// Deletes a shard set.
#[derive(Debug, Clone)]
pub struct DeleteShardSet {
    name: Name,
    force: bool,
}

impl Write for DeleteShardSet {}

impl Operation for DeleteShardSet {
    type Output = ChangedShardSet;
    rpc!(Write, partition_service_client::PartitionServiceClient.delete_shard_set(DeleteShardSetRequest) -> ChangeShardSetResponse);

    fn request(&self, carried: Carried) -> Self::Request {
        v1::DeleteShardSetRequest {
            name: self.name.to_string(),
            force: self.force,
            context: carried.context,
        }
    }

    fn read(&self, answer: Self::Answer) -> Result<Self::Output, ConvertError> {
        changed(answer)
    }
}

fn changed(answer: v1::ChangeShardSetResponse) -> Result<ChangedShardSet, ConvertError> {
    let set = summary(answer.shard_set.unwrap_or_default())?;
    Ok(ChangedShardSet { set, changed: answer.changed })
}

fn summary(message: v1::ShardSet) -> Result<ShardSetSummary, ConvertError> {
    Ok(ShardSetSummary {
        name: convert::name(&message.name, "shard_set.name")?,
        count: message.count,
        initial_count: message.initial_count,
        is_named: message.named,
        options: message.options.unwrap_or_default().into(),
        workers: message.workers,
        serving: message.serving,
        loading: message.loading,
        releasing: message.releasing,
        unowned: message.unowned,
        failed: message.failed,
        splitting: message.splitting,
    })
}
