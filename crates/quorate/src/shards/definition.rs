//! Finds, creates and configures the set that a copy serves. It must not know how a set is stored.

use quorate_client::{ErrorKind, Reason, WorkerProfile, internal::declare_options};
pub(super) use quorate_core::internal::shard_set::{
    ShardSet as Definition, WorkerOptions as CopyOptions,
};
use quorate_core::{
    Key, Name, PartitionId, RecordValue as _, Rejection, Replicas, SessionId, ShardSetOptions,
};

use crate::{Client, Error, background::RETRY_AFTER};

/// A set as the cluster has it.
pub(super) struct Found {
    pub(super) set: Definition,
    /// The options that are on.
    pub(super) options: ShardSetOptions,
}

/// Validates the name and the count of a set. A named set has no count.
pub(super) fn define(name: &str, count: Option<u32>) -> Result<Definition, Error> {
    let defined = match count {
        Some(count) => Definition::new(name, count),
        None => Definition::named(name),
    };
    defined.map_err(|rejection| invalid(name, &rejection))
}

/// Returns the name and profile of the worker that serves a set at `address`.
pub(super) fn worker(
    set: &Definition,
    address: &str,
    copy: &CopyOptions,
) -> Result<(Name, WorkerProfile), Error> {
    let registration = set.registration(address, copy, SessionId::default());
    let worker = registration.map_err(|rejection| invalid(set.name.as_str(), &rejection))?;
    let profile =
        WorkerProfile { address: worker.address, capacity: worker.capacity, labels: worker.labels };
    Ok((worker.name, profile))
}

/// Returns why a worker that has asked for the set `wanted` cannot serve `found`, unless it can.
pub(super) fn why_unfit(
    wanted: &Definition,
    copy: &CopyOptions,
    found: &Definition,
) -> Option<String> {
    let Definition { name, count, .. } = found;
    let cannot_follow = found.is_resized && !copy.is_resizable;
    why_unrelated(wanted, copy, found).or_else(|| {
        cannot_follow.then(|| {
            format!("shard set {name} was resized to {count} shards, so each worker needs the option `resizable`")
        })
    })
}

/// Returns how `found` differs, unless a resize connects it with `wanted`. Only a resizable copy may be ahead of the resize, since
/// another may hash keys by its own count.
fn why_unrelated(wanted: &Definition, copy: &CopyOptions, found: &Definition) -> Option<String> {
    let Definition { name, count, .. } = found;
    match (wanted.is_named, found.is_named) {
        (true, true) => None,
        (true, false) => {
            Some(format!("shard set {name} is hashed into {count} shards, and is not a named set"))
        }
        (false, true) => {
            Some(format!("shard set {name} is a named set, which has no count of shards"))
        }
        (false, false) => {
            let is_ahead = wanted.count > *count && !copy.is_resizable;
            (is_ahead || !wanted.count.is_multiple_of(found.initial_count)).then(|| {
                format!(
                    "shard set {name} has {count} shards, not {}. With the option `resizable`, it can grow to a multiple: see `quorate shards resize --help`",
                    wanted.count
                )
            })
        }
    }
}

/// Returns the set, if it exists. Fails if the name belongs to a dataflow network, or to a set that is unrelated to the wanted one.
pub(super) async fn find(
    client: &Client,
    wanted: &Definition,
    copy: &CopyOptions,
) -> Result<Option<Found>, Error> {
    let name = &wanted.name;
    let summary = match client.get_shard_set(name).without_states().await {
        Ok(found) => found.value,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        Err(error) if error.reason() == Some(Reason::PreconditionFailed) => {
            return Err(Error::Invalid(format!(
                "the network {name} exists and is not a shard set"
            )));
        }
        Err(error) => return Err(error.into()),
    };

    let mut set = Definition::named(name.as_str()).map_err(|it| invalid(name.as_str(), &it))?;
    if !summary.is_named {
        set.is_named = false;
        set.initial_count = summary.initial_count;
        set.count = summary.count;
        set.is_resized = set.count != set.initial_count || has_lineage(client, name).await?;
    }
    match why_unrelated(wanted, copy, &set) {
        Some(cause) => Err(Error::Invalid(cause)),
        None => Ok(Some(Found { set, options: summary.options })),
    }
}

/// Returns whether a hashed set was resized. Its counts do not show that if it was created again with its later count.
async fn has_lineage(client: &Client, set: &Name) -> Result<bool, Error> {
    let first = client.get(Key::of::<Replicas>(&PartitionId::new(set.clone(), 0))).await?.value;
    let replicas = first.as_ref().and_then(|record| Replicas::of(&record.value));
    Ok(replicas.is_some_and(|replicas| !replicas.shard_counts.is_empty()))
}

/// Like [`find`], but creates a missing set. It has the needs in `options` from the start, so that no shard is assigned without them.
pub(super) async fn create(
    client: &Client,
    wanted: &Definition,
    copy: &CopyOptions,
    options: &ShardSetOptions,
) -> Result<Found, Error> {
    let mut needs = ShardSetOptions::default();
    needs.needs.clone_from(&options.needs);
    needs.requires.clone_from(&options.requires);
    needs.pool.clone_from(&options.pool);
    needs.tenant.clone_from(&options.tenant);

    let mut has_warned = false;
    loop {
        if let Some(found) = find(client, wanted, copy).await? {
            return Ok(found);
        }
        let creation = match wanted.is_named {
            true => client.create_named_shard_set(&wanted.name, needs.clone()),
            false => client.create_shard_set(&wanted.name, wanted.count, needs.clone()),
        };
        match creation.await {
            Ok(_) => {}
            // Another copy was first. The next look says whether its set will do.
            Err(error) if error.reason() == Some(Reason::AlreadyExists) => {}
            Err(error) if error.reason() == Some(Reason::PreconditionFailed) => {
                if !std::mem::replace(&mut has_warned, true) {
                    tracing::warn!(set = %wanted.name, %error, "waiting to create the shard set");
                }
                tokio::time::sleep(RETRY_AFTER).await;
            }
            Err(error) => return Err(refused(&wanted.name, error)),
        }
    }
}

/// Declares the options that `wanted` sets, and returns the options that are on. Those differ if an operator has changed them.
pub(super) async fn configure(
    client: &Client,
    found: &Found,
    wanted: &ShardSetOptions,
) -> Result<ShardSetOptions, Error> {
    if *wanted == ShardSetOptions::default() {
        return Ok(found.options.clone());
    }

    let name = &found.set.name;
    match declare_options(client, name, wanted.clone()).await {
        Ok(_) => {}
        // A coordinator of 0.6.0 wants the permission to change the set, even if nothing would change.
        Err(error) if error.kind() == ErrorKind::Rejected && has_all(&found.options, wanted) => {}
        Err(error) => return Err(refused(name, error)),
    }

    let options = client.get_shard_set(name).without_states().await?.value.options;
    if !has_all(&options, wanted) {
        tracing::info!(set = %name, "an operator has changed options that this worker sets; keeping the operator's values");
    }
    Ok(options)
}

/// Returns whether a set has all options, needs, required labels, pool and tenant that `wanted` mentions.
fn has_all(stored: &ShardSetOptions, wanted: &ShardSetOptions) -> bool {
    let has = |ms: Option<u64>, stored: Option<u64>| ms.is_none_or(|ms| ms == stored.unwrap_or(0));
    let amount = |resource| stored.needs.get(resource).copied().unwrap_or(0);
    let label = |key| stored.requires.get(key).map_or("", String::as_str);
    has(wanted.restart_grace_ms, stored.restart_grace_ms)
        && has(wanted.warm_up_ms, stored.warm_up_ms)
        && has(wanted.release_deadline_ms, stored.release_deadline_ms)
        && wanted.standbys.is_none_or(|count| count == stored.standbys.unwrap_or(0))
        && wanted.needs.iter().all(|(resource, needed)| amount(resource) == *needed)
        && wanted.requires.iter().all(|(key, value)| label(key) == value)
        && (wanted.pool.is_none() || wanted.pool == stored.pool)
        && (wanted.tenant.is_none() || wanted.tenant == stored.tenant)
}

fn refused(set: &Name, error: quorate_client::Error) -> Error {
    match error.reason() {
        Some(Reason::InvalidField) => {
            Error::Invalid(format!("shard set {set}: {}", error.message()))
        }
        _ => error.into(),
    }
}

fn invalid(set: &str, rejection: &Rejection) -> Error {
    Error::Invalid(format!("shard set {set:?}: {}: {}", rejection.field, rejection.rule))
}
