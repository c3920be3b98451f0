//! Checks the network or shard set that the sidecar is to serve, and declares its worker.

use std::{sync::Arc, time::Duration};

use anyhow::{Result, bail};
use quorate::{Error, internal};
use quorate_client::{
    Client, WorkerProfile,
    internal::{HolderOptions, RunLock, is_transient},
};
use quorate_core::internal::shard_set::{SHARDS, ShardSet};
use quorate_platform::log;
use tokio::{runtime::Handle, time::sleep};

use super::{Context, definition::Definition, explain, mode::Mode, worker::Worker};
use crate::{args::Sidecar as Args, failure::Failure};

const RETRY_AFTER: Duration = Duration::from_millis(500);

/// Returns what the program is to serve. Fails if the cluster is unreachable or contradicts the arguments.
pub(super) async fn mode(
    context: &Context,
    client: &Client,
    args: &Args,
    found: &Definition,
) -> Result<Mode> {
    check_resources(args)?;
    let name = &args.network;
    let set = match found {
        _ if args.shards.is_some() || args.named => {
            Some(wanted_set(client, args).await.map_err(|error| explain(context, error))?)
        }
        Definition::Set(set) => Some(set.clone()),
        Definition::Network | Definition::Missing => None,
    };
    let mode = match set {
        // A program hashes keys itself, so one that does not follow resizes can serve only a set that never had one.
        Some(set) if set.is_resized && !args.resizable && !args.follow => {
            bail!(Failure::rejected(format!(
                "shard set {name} was resized to {} shards, so the program must follow that: see --resizable",
                set.count
            )));
        }
        Some(set) => Mode::Set { set, is_resizable: args.resizable },
        None => {
            check_for_network(args, found)?;
            Mode::Network(name.clone())
        }
    };

    let creates_it = matches!(mode, Mode::Set { .. }) && !args.follow;
    if *found == Definition::Missing && !creates_it {
        log::warn!(%name, "the set or network does not exist yet; waiting for it");
    }
    Ok(mode)
}

/// Returns the set that `--shards` or `--named` asks for, as it exists or will be created.
async fn wanted_set(client: &Client, args: &Args) -> Result<ShardSet, Error> {
    if let Some(found) = internal::find_set(&handle(client, args, args.shards)).await? {
        return Ok(found);
    }
    let name = args.network.as_str();
    let wanted = args.shards.map_or_else(|| ShardSet::named(name), |n| ShardSet::new(name, n));
    wanted.map_err(|rejection| Error::Invalid(rejection.message))
}

/// Checks that no resource has two amounts.
fn check_resources(args: &Args) -> Result<(), Failure> {
    let (Some(capacity), Some(resources)) = (&args.capacity, &args.resources) else {
        return Ok(());
    };
    let mut declared = resources.capacity.keys().chain(resources.units.keys());
    match declared.find(|resource| capacity.get(resource) > 0) {
        Some(resource) => {
            Err(Failure::usage(format!("{resource} is given in both --capacity and --resources")))
        }
        None => Ok(()),
    }
}

/// Checks that the arguments suit a dataflow network.
fn check_for_network(args: &Args, found: &Definition) -> Result<(), Failure> {
    let name = &args.network;
    let set_flags = [
        ("--warm-up", args.warm_up.is_some()),
        ("--restart-grace", args.restart_grace.is_some()),
        ("--standbys", args.standbys.is_some()),
        ("--resizable", args.resizable),
    ];
    let fault = match set_flags.into_iter().find(|(_, is_given)| *is_given) {
        Some((flag, _)) => format!("{flag} is only for shard sets"),
        None if args.name.is_none() && !args.follow => "its worker needs --name".to_owned(),
        None => return Ok(()),
    };
    Err(match found {
        Definition::Missing => Failure::usage(format!("there is no shard set {name}")).hint(
            format!("create it with --shards COUNT or --named. If it is to be a dataflow network, {fault}"),
        ),
        _ => Failure::usage(format!("{name} is a dataflow network, and {fault}")),
    })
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
    mut mode: Mode,
    address: String,
    mut options: HolderOptions,
) -> Result<Worker, Error> {
    let resources = args.resources.clone().unwrap_or_default();
    options.units = resources.units;
    let (name, mut profile) = match &mut mode {
        Mode::Set { set, .. } => {
            let count = args.shards.or((!set.is_named).then_some(set.initial_count));
            let handle = handle(client, args, count);
            let (worker, found, _) = loop {
                match internal::enroll(&handle, &address, args.standbys).await {
                    Err(Error::Call(error)) if is_transient(&error) => {
                        log::warn!(%error, "cannot join the shard set; retrying");
                        sleep(RETRY_AFTER).await;
                    }
                    enrolled => break enrolled?,
                }
            };
            options.set = Some(found.name.clone());
            *set = found;
            worker
        }
        Mode::Network(network) => {
            let name = args.name.clone().expect("`check_for_network` requires --name");
            let capacity = resources.capacity.into();
            let labels = args.labels.iter().cloned().collect();
            let profile = WorkerProfile { address, capacity, labels };
            (name, profile.serving([&*network]))
        }
    };

    // A set's registration has the capacity in shards already, in the unit that all releases know.
    let is_set = matches!(mode, Mode::Set { .. });
    for (resource, amount) in args.capacity.iter().flat_map(|capacity| capacity.iter()) {
        if !is_set || resource.as_str() != SHARDS {
            profile.capacity.set(resource.clone(), amount);
        }
    }
    Ok(Worker::new(client, &name, profile, args.ttl, mode, options))
}

/// Returns the library's handle of a set of `count` shards, or of a named one.
fn handle(client: &Client, args: &Args, count: Option<u32>) -> quorate::ShardSet {
    let client = internal::from_raw(client.clone(), Handle::current()).with_session_ttl(args.ttl);
    let mut set = match count {
        Some(count) => client.shards(args.network.as_str(), count),
        None => client.named_shards(args.network.as_str()),
    };
    if let Some(name) = &args.name {
        set = set.identity(name.as_str());
    }
    for (name, value) in &args.labels {
        set = set.label(name, value);
    }

    let mut capacity = args.capacity.iter().flat_map(|capacity| capacity.iter());
    if let Some((_, shards)) = capacity.find(|(resource, _)| resource.as_str() == SHARDS) {
        set = set.capacity(u32::try_from(shards).unwrap_or(u32::MAX));
    }
    let resources = args.resources.clone().unwrap_or_default();
    for (resource, amount) in resources.capacity {
        set = set.resource(resource.as_str(), amount);
    }
    for (resource, names) in resources.units {
        set = set.units(resource.as_str(), names);
    }

    if let Some(timeout) = args.warm_up {
        set = set.warm_up(timeout);
    }
    if let Some(grace) = args.restart_grace {
        set = set.restart_grace(grace);
    }
    if args.resizable { set.resizable() } else { set }
}
