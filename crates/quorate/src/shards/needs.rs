//! The options of a [`ShardSet`] that say what its shards need, and what this copy has for them.

use quorate_core::Name;

use super::ShardSet;
use crate::Error;

impl ShardSet {
    /// Gives this copy a label, such as `host` = `m7`. Shards can [require](ShardSet::requires) it, and operators can drain
    /// all copies that have it.
    pub fn label(mut self, key: impl Into<String>, value: impl Into<String>) -> Self {
        self.copy.labels.insert(key.into(), value.into());
        self
    }

    /// Declares how much of a resource this copy has for its shards, such as `memory_bytes`. A shard that
    /// [needs](ShardSet::needs) a resource of its worker is assigned only to a copy that has declared enough of it.
    pub fn resource(mut self, resource: &str, amount: u64) -> Self {
        if let Some(resource) = self.parsed("resource", resource) {
            self.copy.resources.set(resource, amount);
        }
        self
    }

    /// Declares a resource of this copy whose units have names, such as its GPUs. A shard that needs some is
    /// [told which](crate::Shard::units), and no other shard has those meanwhile.
    ///
    /// ```no_run
    /// # async fn example(client: quorate::Client) -> Result<(), quorate::Error> {
    /// let set = client.named_shards("models").needs("gpu", 1).units("gpu", ["0", "1"]).with_task(|shard| async move {
    ///     println!("{} runs on GPU {}", shard.name(), shard.units("gpu")[0]);
    ///     shard.leaving().await;
    ///     Ok(())
    /// });
    /// let shards = set.serve_at("10.0.0.7:8080").await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn units(mut self, resource: &str, names: impl IntoIterator<Item = impl ToString>) -> Self {
        if let Some(resource) = self.parsed("resource", resource) {
            self.copy
                .units
                .insert(resource, names.into_iter().map(|name| name.to_string()).collect());
        }
        self
    }

    /// Makes each shard need this amount of a resource, from the set's [pool](ShardSet::pool) if that has the resource, and
    /// otherwise from its copy. A shard is assigned only together with its resources. 0 removes a need.
    ///
    /// Like the next three, it is an option of the whole set, and is applied like the [restart grace](ShardSet::restart_grace).
    /// What a copy does not mention stays as it is.
    pub fn needs(mut self, resource: &str, amount: u64) -> Self {
        if let Some(resource) = self.parsed("resource", resource) {
            self.ownership.needs.insert(resource, amount);
        }
        self
    }

    /// Assigns shards only to copies that have this [label](ShardSet::label). An empty value removes the requirement.
    pub fn requires(mut self, key: impl Into<String>, value: impl Into<String>) -> Self {
        self.ownership.requires.insert(key.into(), value.into());
        self
    }

    /// Names the pool that provides the [needs](ShardSet::needs). A shard keeps its allocation when it moves or fails over.
    ///
    /// If the pool revokes the allocation, the shard is handed off within the pool's grace period, even if a request still
    /// runs or `save` keeps failing.
    pub fn pool(mut self, pool: &str) -> Self {
        self.ownership.pool = self.parsed("pool", pool);
        self
    }

    /// Names the pool's tenant that is charged. Only a pool without tenants needs none.
    pub fn tenant(mut self, tenant: &str) -> Self {
        self.ownership.tenant = self.parsed("tenant", tenant);
        self
    }

    /// Fails if an option has an invalid name.
    pub(super) fn check_names(&self) -> Result<(), Error> {
        self.invalid_name.clone().map_or(Ok(()), |cause| Err(Error::Invalid(cause)))
    }

    /// Returns a name, or keeps the error for [`ShardSet::check_names`].
    fn parsed(&mut self, what: &str, text: &str) -> Option<Name> {
        let parsed = Name::new(text);
        if let Err(error) = &parsed {
            let cause =
                format!("shard set {:?}: the {what} {text:?} is invalid: {error}", self.name);
            self.invalid_name.get_or_insert(cause);
        }
        parsed.ok()
    }
}
