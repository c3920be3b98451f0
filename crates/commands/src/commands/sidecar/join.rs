//! Checks the network or shard set that the sidecar is to serve, and declares its worker.

use std::{sync::Arc, time::Duration};

use quorate::{Error, ShardSet, internal};
use quorate_client::{
    Client, ErrorKind, WorkerProfile,
    internal::{HolderOptions, RunLock},
};
use quorate_core::internal::shard_set;
use quorate_platform::log;
use tokio::{runtime::Handle, time::sleep};

use super::{
    protocol::Mode,
    worker::{Worker, is_transient},
};
use crate::args::Sidecar as Args;

const RETRY_AFTER: Duration = Duration::from_millis(500);

/// Fails if the cluster is unreachable or contradicts the arguments. Returns the first and the present count of a set.
pub(super) async fn check(client: &Client, args: &Args) -> Result<Option<(u32, u32)>, Error> {
    let (network, mut counts) = (&args.network, args.shards.zip(args.shards));
    let is_missing = match shard_set(client, args) {
        Some(set) => {
            let found = internal::counts(&set).await?;
            counts = found.or(counts);
            counts.map_or(Ok(()), |(first, present)| check_count(args, first, present))?;
            found.is_none() && args.follow
        }
        None => match client.get_network(network).await {
            Ok(found) => {
                if let Some(set) = shard_set::former::of(network, &found.value.network.value.spec) {
                    let count = set.initial_count;
                    let message = format!("{network} is a shard set: add --shards {count}");
                    return Err(Error::Invalid(message));
                }
                if client
                    .get_definition(network)
                    .await
                    .is_ok_and(|it| it.value.options.wait_for_grant)
                {
                    log::warn!(%network, "the sidecar does not apply wait_for_grant; to hold a lease, see `quorate pool run --help`");
                }
                false
            }
            Err(error) if error.kind() == ErrorKind::NotFound => true,
            Err(error) => return Err(error.into()),
        },
    };
    if is_missing {
        log::warn!(%network, "the network does not exist yet; waiting for it");
    }
    Ok(counts)
}

/// A program hashes keys itself, so one that does not follow resizes can serve only a set that never had one.
fn check_count(args: &Args, first: u32, present: u32) -> Result<(), Error> {
    if first == present || args.resizable || args.follow {
        return Ok(());
    }
    Err(Error::Invalid(format!(
        "shard set {} was resized to {present} shards, so the program must follow that: see --resizable",
        args.network
    )))
}

/// Takes the lock that proves the death of this run, and ends the sessions of earlier runs that are dead.
pub(super) async fn lock(client: &Client, args: &Args) -> Option<Arc<RunLock>> {
    if args.follow {
        return None;
    }
    let lock = RunLock::acquire(client, None, &format!("shards-{}", args.network))?;
    lock.end_dead_sessions(client).await;
    Some(lock)
}

/// Returns the worker for a program that serves at `address`. Creates a missing shard set.
pub(super) async fn worker(
    client: &Client,
    args: &Args,
    address: String,
    options: HolderOptions,
) -> Result<Worker, Error> {
    let (name, mut profile, mode) = if let Some(set) = shard_set(client, args) {
        let ((name, profile), first, _) = loop {
            match internal::enroll(&set, &address, args.standbys).await {
                Err(Error::Call(error)) if is_transient(&error) => {
                    log::warn!(%error, "cannot join the shard set; retrying");
                    sleep(RETRY_AFTER).await;
                }
                enrolled => break enrolled?,
            }
        };
        (name, profile, Mode::ShardSet(args.resizable.then_some(first)))
    } else {
        let name = args.name.clone().expect("the parser requires --name without --shards");
        let profile = WorkerProfile { address, ..WorkerProfile::default() };
        (name, profile.serving([&args.network]), Mode::Network)
    };
    profile.capacity = args.capacity.clone().unwrap_or_default();
    profile.labels = args.labels.iter().cloned().chain(profile.labels).collect();
    Ok(Worker::new(client, &name, profile, args.ttl, mode, options))
}

fn shard_set(client: &Client, args: &Args) -> Option<ShardSet> {
    let client = internal::from_raw(client.clone(), Handle::current()).with_session_ttl(args.ttl);
    let mut set = client.shards(args.network.as_str(), args.shards?);
    if let Some(name) = &args.name {
        set = set.identity(name.as_str());
    }
    if let Some(timeout) = args.warm_up {
        set = set.warm_up(timeout);
    }
    if let Some(grace) = args.restart_grace {
        set = set.restart_grace(grace);
    }
    Some(if args.resizable { set.resizable() } else { set })
}
