//! Shard sets as objects: creating, inspecting, changing and deleting them.

use futures::{TryFutureExt as _, future::BoxFuture};
use quorate_core::Name;
pub use quorate_core::ShardSetOptions;
use quorate_proto::{ConvertError, convert, v1};

use super::needs::{Needs, owned_labels};
pub use super::{
    shard_edges::{ConnectShards, DisconnectShards},
    shard_names::{AddShards, ChangedShards, RemoveShards, SyncShards},
};
use crate::{
    call::{Call, Carried, Operation, Read, Response, Write, rpc},
    client::Client,
    cluster::level,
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
    /// The options that are on, with what its shards need and its pool.
    pub options: ShardSetOptions,
    /// The sets and single shards that the whole set [sends to](Client::connect_shards), sorted.
    pub sends_to: Vec<String>,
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
        let needs = Needs::of(&options);
        Call::new(self, CreateShardSet { name: name.clone(), count: Some(count), options, needs })
    }

    /// Creates an empty set whose shards are [added by name](Client::add_shards), unless it exists. Fails like
    /// [`Client::create_shard_set`], and with `LEVEL_TOO_LOW` until all coordinators have version 0.7.0.
    ///
    /// ```no_run
    /// # async fn example(client: quorate_client::Client) -> Result<(), Box<dyn std::error::Error>> {
    /// let ingest = "ingest".parse()?;
    /// client.create_named_shard_set(&ingest, Default::default()).pool("licences").needs([("licence", 1)]).await?;
    /// client.add_shards(&ingest, ["acme", "globex"]).await?;
    /// client.add_shards(&ingest, ["initech"]).needs([("gpu", 1)]).requires([("disk", "ssd")]).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn create_named_shard_set(
        &self,
        name: &Name,
        options: ShardSetOptions,
    ) -> Call<CreateShardSet> {
        let needs = Needs::of(&options);
        Call::new(self, CreateShardSet { name: name.clone(), count: None, options, needs })
    }

    /// Returns one shard set. Fails with `NotFound` if it does not exist. [`Client::list_routes`] has its owners.
    pub fn get_shard_set(&self, name: &Name) -> Call<GetShardSet> {
        Call::new(self, GetShardSet { name: name.clone(), without_states: false })
    }

    /// Returns the shard sets that the caller may read, sorted by name.
    pub fn list_shard_sets(&self) -> Call<ListShardSets> {
        Call::new(self, ListShardSets(()))
    }

    /// Changes the given options and needs of a shard set, and keeps the others. Owners whose resources no longer match are asked
    /// to release their shards, a few at a time.
    pub fn update_shard_set(&self, name: &Name, options: ShardSetOptions) -> Call<UpdateShardSet> {
        let needs = Needs::of(&options);
        Call::new(self, UpdateShardSet { name: name.clone(), options, needs, from_worker: false })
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

impl Call<CreateShardSet> {
    /// Sets what each shard needs. A shard is assigned only together with these resources. They come from the set's pool if that has
    /// them, and otherwise from the shard's worker.
    pub fn needs(mut self, amounts: impl IntoIterator<Item = (impl AsRef<str>, u64)>) -> Self {
        self.operation.needs.add_amounts(amounts);
        self
    }

    /// Sets labels that the worker of each shard must have.
    pub fn requires(
        mut self,
        labels: impl IntoIterator<Item = (impl AsRef<str>, impl AsRef<str>)>,
    ) -> Self {
        self.operation.needs.labels.extend(owned_labels(labels));
        self
    }

    /// Names the pool that provides the needs.
    pub fn pool(mut self, pool: impl AsRef<str>) -> Self {
        self.operation.needs.pool = Some(pool.as_ref().to_owned());
        self
    }

    /// Names the pool's tenant that is charged. Only a pool without tenants needs none.
    pub fn tenant(mut self, tenant: impl AsRef<str>) -> Self {
        self.operation.needs.tenant = tenant.as_ref().to_owned();
        self
    }
}

impl Call<UpdateShardSet> {
    /// Changes how much of these resources each shard needs. 0 removes a need.
    pub fn needs(mut self, amounts: impl IntoIterator<Item = (impl AsRef<str>, u64)>) -> Self {
        self.operation.needs.add_amounts(amounts);
        self
    }

    /// Changes the labels that the worker of each shard must have. An empty value removes one.
    pub fn requires(
        mut self,
        labels: impl IntoIterator<Item = (impl AsRef<str>, impl AsRef<str>)>,
    ) -> Self {
        self.operation.needs.labels.extend(owned_labels(labels));
        self
    }

    /// Changes the pool that provides the needs. An empty name means none.
    pub fn pool(mut self, pool: impl AsRef<str>) -> Self {
        self.operation.needs.pool = Some(pool.as_ref().to_owned());
        self
    }

    /// Changes the pool's tenant that is charged.
    pub fn tenant(mut self, tenant: impl AsRef<str>) -> Self {
        self.operation.needs.tenant = tenant.as_ref().to_owned();
        self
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
    needs: Needs,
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
            needs: self.needs.amounts.clone(),
            requires: self.needs.labels.clone(),
            pool: self.needs.pool.clone().unwrap_or_default(),
            tenant: self.needs.tenant.clone(),
            options: Some((&self.options).into()),
            context: carried.context,
        }
    }

    fn run_call(call: Call<Self>) -> BoxFuture<'static, Result<Response<Self::Output>, Error>> {
        let is_named = call.operation.count.is_none();
        let created = level::run_with(call.operation.needs.feature(), call);
        // A coordinator of 0.6.0 drops the field `named`, and refuses the count.
        Box::pin(created.map_err(move |error| match error.field() {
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
    needs: Needs,
    from_worker: bool,
}

/// Tells the cluster which options a starting worker's code asks for. It applies those that differ from what workers asked for
/// last. Below feature level 13, it applies them all.
pub fn declare_options(
    client: &Client,
    set: &Name,
    options: ShardSetOptions,
) -> Call<UpdateShardSet> {
    let mut call = client.update_shard_set(set, options).idempotent();
    call.operation.from_worker = true;
    call
}

impl Write for UpdateShardSet {}

impl Operation for UpdateShardSet {
    type Output = ChangedShardSet;
    rpc!(Write, partition_service_client::PartitionServiceClient.update_shard_set(UpdateShardSetRequest) -> ChangeShardSetResponse);

    fn request(&self, carried: Carried) -> Self::Request {
        v1::UpdateShardSetRequest {
            name: self.name.to_string(),
            options: Some((&self.options).into()),
            needs: self.needs.amounts.clone(),
            requires: self.needs.labels.clone(),
            pool: self.needs.pool.clone(),
            tenant: self.needs.tenant.clone(),
            from_worker: self.from_worker,
            context: carried.context,
        }
    }

    fn run_call(call: Call<Self>) -> BoxFuture<'static, Result<Response<Self::Output>, Error>> {
        level::run_with(call.operation.needs.feature(), call)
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
    let mut options: ShardSetOptions = message.options.unwrap_or_default().into();
    options.needs = convert::needs::read_amounts(message.needs, "shard_set.needs")?;
    options.requires = message.requires;
    options.pool = convert::optional_name(&message.pool, "shard_set.pool")?;
    options.tenant = convert::optional_name(&message.tenant, "shard_set.tenant")?;

    Ok(ShardSetSummary {
        name: convert::name(&message.name, "shard_set.name")?,
        count: message.count,
        initial_count: message.initial_count,
        is_named: message.named,
        options,
        sends_to: message.sends_to,
        workers: message.workers,
        serving: message.serving,
        loading: message.loading,
        releasing: message.releasing,
        unowned: message.unowned,
        failed: message.failed,
        splitting: message.splitting,
    })
}
