//! Shard sets as objects: creating, inspecting, changing and deleting them.

use futures::TryFutureExt as _;
use quorate_core::Name;
pub use quorate_core::ShardSetOptions;
use quorate_proto::{
    ConvertError,
    convert::{self, name_or_empty, needs::amounts},
    rpc::partition,
    v1,
};

use super::needs::{owned_amounts, owned_labels};
pub use super::shard_names::ChangedShards;
use crate::{
    call::{Call, Running},
    client::Client,
    cluster::level,
    error::Error,
};

/// What a request needs of the cluster if it names resources, labels, a pool or a tenant.
const WITH_NEEDS: &str = "a shard set with needs";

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
    ) -> Call<partition::CreateShardSet, ChangedShardSet> {
        let request = v1::CreateShardSetRequest {
            name: name.to_string(),
            count,
            options: Some((&options).into()),
            needs: amounts(&options.needs),
            requires: options.requires,
            pool: name_or_empty(options.pool.as_ref()),
            tenant: name_or_empty(options.tenant.as_ref()),
            ..Default::default()
        };
        Call::repeatable(self, partition::CreateShardSet(request))
            .decode(changed)
            .with_runner(run_create)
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
    ) -> Call<partition::CreateShardSet, ChangedShardSet> {
        let mut call = self.create_shard_set(name, 0, options);
        call.operation.0.named = true;
        call
    }

    /// Returns one shard set. Fails with `NotFound` if it does not exist. [`Client::list_routes`] has its owners.
    pub fn get_shard_set(&self, name: &Name) -> Call<partition::GetShardSet, ShardSetSummary> {
        let request = v1::GetShardSetRequest { name: name.to_string(), ..Default::default() };
        Call::read(self, partition::GetShardSet(request))
            .decode(|response| summary(response.shard_set.unwrap_or_default()))
    }

    /// Returns the shard sets that the caller may read, sorted by name.
    pub fn list_shard_sets(&self) -> Call<partition::ListShardSets, Vec<ShardSetSummary>> {
        Call::read(self, partition::ListShardSets(Default::default()))
            .decode(|response| response.shard_sets.into_iter().map(summary).collect())
            .in_pages()
    }

    /// Changes the given options and needs of a shard set, and keeps the others. Owners whose resources no longer match are asked
    /// to release their shards, a few at a time.
    pub fn update_shard_set(
        &self,
        name: &Name,
        options: ShardSetOptions,
    ) -> Call<partition::UpdateShardSet, ChangedShardSet> {
        let request = v1::UpdateShardSetRequest {
            name: name.to_string(),
            options: Some((&options).into()),
            needs: amounts(&options.needs),
            requires: options.requires,
            pool: options.pool.map(String::from).or(options.drops_pool.then(String::new)),
            tenant: name_or_empty(options.tenant.as_ref()),
            ..Default::default()
        };
        Call::write(self, partition::UpdateShardSet(request))
            .decode(changed)
            .with_runner(run_update)
    }

    /// Starts to grow a shard set to a multiple of its count. That cannot be undone. It is complete once no shard is
    /// [splitting](ShardSetSummary::splitting), and is refused unless all running workers are resizable.
    pub fn resize_shard_set(
        &self,
        name: &Name,
        count: u32,
    ) -> Call<partition::ResizeShardSet, ChangedShardSet> {
        let request =
            v1::ResizeShardSetRequest { name: name.to_string(), count, ..Default::default() };
        Call::repeatable(self, partition::ResizeShardSet(request)).decode(changed)
    }

    /// Deletes a shard set. It is refused while the set has running workers. The keys that they have written stay.
    pub fn delete_shard_set(
        &self,
        name: &Name,
    ) -> Call<partition::DeleteShardSet, ChangedShardSet> {
        let request = v1::DeleteShardSetRequest { name: name.to_string(), ..Default::default() };
        Call::write(self, partition::DeleteShardSet(request)).decode(changed)
    }
}

impl Call<partition::CreateShardSet, ChangedShardSet> {
    /// Sets what each shard needs. A shard is assigned only together with these resources. They come from the set's pool if that has
    /// them, and otherwise from the shard's worker.
    pub fn needs(mut self, amounts: impl IntoIterator<Item = (impl AsRef<str>, u64)>) -> Self {
        self.operation.0.needs.extend(owned_amounts(amounts));
        self
    }

    /// Sets labels that the worker of each shard must have.
    pub fn requires(
        mut self,
        labels: impl IntoIterator<Item = (impl AsRef<str>, impl AsRef<str>)>,
    ) -> Self {
        self.operation.0.requires.extend(owned_labels(labels));
        self
    }

    /// Names the pool that provides the needs.
    pub fn pool(mut self, pool: impl AsRef<str>) -> Self {
        self.operation.0.pool = pool.as_ref().to_owned();
        self
    }

    /// Names the pool's tenant that is charged. Only a pool without tenants needs none.
    pub fn tenant(mut self, tenant: impl AsRef<str>) -> Self {
        self.operation.0.tenant = tenant.as_ref().to_owned();
        self
    }
}

impl Call<partition::UpdateShardSet, ChangedShardSet> {
    /// Changes how much of these resources each shard needs. 0 removes a need.
    pub fn needs(mut self, amounts: impl IntoIterator<Item = (impl AsRef<str>, u64)>) -> Self {
        self.operation.0.needs.extend(owned_amounts(amounts));
        self
    }

    /// Changes the labels that the worker of each shard must have. An empty value removes one.
    pub fn requires(
        mut self,
        labels: impl IntoIterator<Item = (impl AsRef<str>, impl AsRef<str>)>,
    ) -> Self {
        self.operation.0.requires.extend(owned_labels(labels));
        self
    }

    /// Changes the pool that provides the needs. An empty name means none.
    pub fn pool(mut self, pool: impl AsRef<str>) -> Self {
        self.operation.0.pool = Some(pool.as_ref().to_owned());
        self
    }

    /// Changes the pool's tenant that is charged.
    pub fn tenant(mut self, tenant: impl AsRef<str>) -> Self {
        self.operation.0.tenant = tenant.as_ref().to_owned();
        self
    }
}

impl Call<partition::GetShardSet, ShardSetSummary> {
    /// Does not count the shards by their state, so that the cost does not grow with the set. Those counts may then be 0.
    pub fn without_states(mut self) -> Self {
        self.operation.0.without_states = true;
        self
    }
}

impl Call<partition::ResizeShardSet, ChangedShardSet> {
    /// Only checks the resize, and returns the set as it would be when the resize begins.
    pub fn dry_run(mut self) -> Self {
        self.operation.0.dry_run = true;
        self
    }
}

impl Call<partition::DeleteShardSet, ChangedShardSet> {
    /// Deletes the set although it has running workers. They lose what they have not saved.
    pub fn force(mut self) -> Self {
        self.operation.0.force = true;
        self
    }
}

/// Tells the cluster which options a starting worker's code asks for. It applies those that differ from what workers asked for
/// last. Below feature level 13, it applies them all.
pub fn declare_options(
    client: &Client,
    set: &Name,
    options: ShardSetOptions,
) -> Call<partition::UpdateShardSet, ChangedShardSet> {
    let mut call = client.update_shard_set(set, options).idempotent();
    call.operation.0.from_worker = true;
    call
}

fn run_create(call: Call<partition::CreateShardSet, ChangedShardSet>) -> Running<ChangedShardSet> {
    let v1::CreateShardSetRequest { needs, requires, pool, tenant, named, .. } = &call.operation.0;
    let is_plain = needs.is_empty() && requires.is_empty() && pool.is_empty() && tenant.is_empty();
    let is_named = *named;
    let created = level::run_with((!is_plain).then_some(WITH_NEEDS), call);

    // A coordinator of 0.6.0 drops the field `named`, and refuses the count.
    Box::pin(created.map_err(move |error| match error.field() {
        "count" if is_named => Error::level_too_low(
            "named shard sets need version 0.7.0 or later: upgrade the coordinators".to_owned(),
        ),
        _ => error,
    }))
}

fn run_update(call: Call<partition::UpdateShardSet, ChangedShardSet>) -> Running<ChangedShardSet> {
    let v1::UpdateShardSetRequest { needs, requires, pool, tenant, .. } = &call.operation.0;
    let is_plain = needs.is_empty() && requires.is_empty() && pool.is_none() && tenant.is_empty();
    level::run_with((!is_plain).then_some(WITH_NEEDS), call)
}

fn changed(response: v1::ChangeShardSetResponse) -> Result<ChangedShardSet, ConvertError> {
    let set = summary(response.shard_set.unwrap_or_default())?;
    Ok(ChangedShardSet { set, changed: response.changed })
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
