//! Finds, creates and configures the set that a copy serves. `quorate_core` knows how a set is stored.

pub(super) use crc32fast::hash;
use quorate_client::{ErrorKind, Reason, WorkerProfile, dataflow::definition::OwnershipOptions};
pub(super) use quorate_core::internal::shard_set::{
    ShardSet as Definition, WorkerOptions as CopyOptions,
};
use quorate_core::{
    Name, PlacedProcess, RecordValue as _, Rejection, SessionId, ShardSetOptions,
    internal::{
        shard_set::{SHARDS_MAX, former},
        validate_options,
    },
    streams::view::Route,
};

use crate::{Client, Error, background::RETRY_AFTER, mirror::LiveMirror};

/// Validates the name and the count of a set.
pub(super) fn define(name: &str, count: u32) -> Result<Definition, Error> {
    Definition::new(name, count).map_err(|rejection| invalid(name, &rejection))
}

/// Returns the shard numbers of a partition's processes. There is one, unless an operator merged
/// partitions.
pub(super) fn numbers(processes: &[PlacedProcess]) -> impl Iterator<Item = u32> {
    former::shards(processes)
}

/// Returns whether a partition belongs to this set, and not to a later one with the same name.
pub(super) fn includes(set: &Definition, route: &Route) -> bool {
    route.initial_shard_count == set.initial_count
}

/// Returns the number of a set's shards among a network's partitions.
pub(super) fn count_in(set: &Definition, routes: &LiveMirror) -> u32 {
    let own = routes.values().filter_map(Route::of).filter(|it| includes(set, it));
    let numbers = own.flat_map(|it| &it.shards);
    numbers.map(|it| it.saturating_add(1).min(SHARDS_MAX)).fold(set.initial_count, u32::max)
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

/// Returns the set as it is stored, if it exists. Fails if the name belongs to another kind of
/// network, or to a set that no resize connects with the wanted count. Only a resizable copy may be ahead of the resize,
/// since another may hash keys by its own count.
pub(super) async fn find(
    client: &Client,
    wanted: &Definition,
    copy: &CopyOptions,
) -> Result<Option<Definition>, Error> {
    let Definition { name, count, .. } = wanted;
    let network = match client.get_network(name).await {
        Ok(found) => found.value.network.value,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error.into()),
    };
    let Some(found) = former::of(name, &network.spec) else {
        return Err(Error::Invalid(format!("the network {name} exists and is not a shard set")));
    };
    if !count.is_multiple_of(found.initial_count) || (*count > found.count && !copy.is_resizable) {
        return Err(Error::Invalid(format!(
            "shard set {name} has {} shards, not {count}. With the option `resizable`, it can grow to a multiple: see `quorate shards resize --help`",
            found.count
        )));
    }
    Ok(Some(found))
}

/// Like [`find`], but creates a missing set.
pub(super) async fn create(
    client: &Client,
    wanted: &Definition,
    copy: &CopyOptions,
) -> Result<Definition, Error> {
    let mut has_warned = false;
    loop {
        if let Some(found) = find(client, wanted, copy).await? {
            return Ok(found);
        }
        match client.create_shard_set(&wanted.name, wanted.count, ShardSetOptions::default()).await
        {
            Ok(_) => {}
            // Another copy was first. The next look says whether its set will do.
            Err(error) if error.reason() == Some(Reason::AlreadyExists) => {}
            Err(error) if error.reason() == Some(Reason::PreconditionFailed) => {
                if !std::mem::replace(&mut has_warned, true) {
                    tracing::warn!(set = %wanted.name, %error, "waiting to create the shard set");
                }
                tokio::time::sleep(RETRY_AFTER).await;
            }
            Err(error) => return Err(error.into()),
        }
    }
}

/// Stores the options that `wanted` sets, and returns those in effect.
pub(super) async fn configure(
    client: &Client,
    set: &Name,
    wanted: &OwnershipOptions,
    standbys: Option<u32>,
) -> Result<OwnershipOptions, Error> {
    let mut definition = client.get_definition(set).await?.value;
    let (stored, options) =
        (definition.options.ownership.clone(), &mut definition.options.ownership);
    options.restart_grace_ms = wanted.restart_grace_ms.or(stored.restart_grace_ms);
    options.warm_up_ms = wanted.warm_up_ms.or(stored.warm_up_ms);
    options.release_deadline_ms = wanted.release_deadline_ms.or(stored.release_deadline_ms);
    options.standbys = standbys.unwrap_or(stored.standbys);
    let options = options.clone();
    if options == stored {
        return Ok(stored);
    }
    validate_options(&definition.options, &definition.spec)
        .map_err(|it| Error::Invalid(format!("shard set {set}: {}", it.message)))?;
    client.apply_definition(set, definition).await?;
    Ok(options)
}

fn invalid(set: &str, rejection: &Rejection) -> Error {
    Error::Invalid(format!("shard set {set:?}: the {} {}", rejection.field, rejection.rule))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The vectors of docs/guides/shards.md, from Python's `zlib.crc32`.
    #[test]
    fn the_key_hash_is_the_documented_one() {
        let vectors = [("", 0), ("cart/17", 61), ("123456789", 38), ("größe", 9)];
        for (key, shard) in vectors {
            assert_eq!(hash(key.as_bytes()) % 64, shard, "{key:?}");
        }
    }
}
