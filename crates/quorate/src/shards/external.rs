//! What the sidecar needs to serve a set for another process.
//!
//! It runs the ownership loop itself, because it must kill its program before it releases a shard
//! that was not handed off in time.

use quorate_client::WorkerProfile;
use quorate_core::{Name, ShardSetOptions, internal::lease::Units};

use super::{
    ShardSet,
    definition::{self, Definition, define},
};
use crate::Error;

/// Returns the set as the cluster has it, if it exists.
///
/// # Errors
/// Fails if it is invalid, is of the other kind or has an unrelated count, or if the cluster is unavailable.
pub async fn find_set(set: &ShardSet) -> Result<Option<Definition>, Error> {
    let found = definition::find(&set.client, &define(&set.name, set.count)?, &set.copy).await?;
    Ok(found.map(|found| found.set))
}

/// Returns the worker's resources that consist of named units. Its profile has only their numbers.
///
/// # Errors
/// Fails if an option has an invalid name.
pub fn units_of(set: &ShardSet) -> Result<Units, Error> {
    set.check_names()?;
    Ok(set.copy.units.clone())
}

/// Creates and configures the set. Returns the worker that serves it at `address`, the set, and the options that are on.
///
/// # Errors
/// Fails like [`find_set`], if the address or an option is invalid, or if the set was resized and this copy does not follow that.
pub async fn enroll(
    set: &ShardSet,
    address: &str,
    standbys: Option<u32>,
) -> Result<((Name, WorkerProfile), Definition, ShardSetOptions), Error> {
    let ShardSet { name, client, copy, .. } = set;
    let wanted = define(name, set.count)?;
    set.check_names()?;
    definition::worker(&wanted, address, copy)?;
    let found = definition::create(client, &wanted, copy, &set.ownership).await?;
    if let Some(cause) = definition::why_unfit(&wanted, copy, &found.set) {
        return Err(Error::Invalid(cause));
    }
    if wanted.count > found.set.count {
        tracing::warn!(
            set = name,
            "serving {} shards until the set is resized: quorate shards resize {name} {}",
            found.set.count,
            wanted.count
        );
    }

    let mut options = set.ownership.clone();
    options.standbys = standbys;
    let options = definition::configure(client, &found, &options).await?;
    Ok((definition::worker(&found.set, address, copy)?, found.set, options))
}
