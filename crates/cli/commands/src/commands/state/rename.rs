//! `network rename`: gives a process another id, in the definition and in its keys.

use std::{collections::BTreeMap, slice, sync::atomic::Ordering};

use anyhow::Result;
use quorate_client::{
    Client, Error, IntoRange as _,
    dataflow::definition::{EdgeShare, NetworkDefinition},
};
use quorate_core::{
    Name,
    internal::network_key,
    internal::{deployment::paths_key, logical_id},
};
use quorate_worker::internal::{DeadLetter, Journal};
use serde::Serialize;

use super::{
    definition, has_process,
    keys::Stored,
    no_process,
    suspend::{Job, Lock},
};
use crate::{
    args::NetworkRename,
    commands::{Context, bulk::Bulk},
    failure::Failure,
    progress,
};

/// The area that derives the age of values from their revisions, which a move changes. Deleting it
/// restarts their TTL.
const EXPIRY: &str = "expiry";

#[derive(Serialize)]
struct RenameRow {
    network: String,
    from: String,
    to: String,
    /// Whether the network's definition had the old id.
    definition_changed: bool,
    moved: u64,
    areas: BTreeMap<String, u64>,
    /// Keys under the new id that were deleted.
    replaced: u64,
    /// `None` for a dry run.
    revision: Option<u64>,
}

struct Plan {
    /// The renamed definition, or `None` if the definition does not change.
    definition: Option<NetworkDefinition>,
    moved: Stored,
    expiry: Stored,
    replaced: Stored,
}

pub(in crate::commands) async fn rename(context: &Context, args: NetworkRename) -> Result<()> {
    let NetworkRename { network, old, new, .. } = &args;
    if old == new {
        return Err(Failure::usage("the old and the new id are the same").into());
    }
    if logical_id(new) != new.as_str() {
        return Err(Failure::usage(format!("the id {new} is reserved for a shard")).into());
    }
    let job = Job::new(context, network, command(network, old, new))?;
    let work = async {
        let plan = plan(&job, &args, job.journal().await?.as_ref()).await?;
        if args.dry_run {
            return Ok((plan, None));
        }
        job.locked(async |lock| suspended(&job, lock, &args).await).await
    };
    let (plan, revision) = job.run(work).await?;
    let [rename, shift, delete] = if args.dry_run {
        ["would rename", "would move", "would delete"]
    } else {
        ["renamed", "moved", "deleted"]
    };
    let mut line = format!("{shift} {} from {old} to {new}", plan.moved.summary());
    if plan.replaced.keys() > 0 {
        line = format!("{delete} {} of {new}; {line}", plan.replaced.summary());
    }
    if plan.definition.is_some() {
        line +=
            &format!("; {rename} the process in network {network}: change your network file too");
    }
    let row = RenameRow {
        network: network.to_string(),
        from: old.to_string(),
        to: new.to_string(),
        definition_changed: plan.definition.is_some(),
        moved: plan.moved.keys(),
        areas: plan.moved.by_area(),
        replaced: plan.replaced.keys(),
        revision,
    };
    context.output.one(&line, &row)
}

fn command(network: &Name, old: &Name, new: &Name) -> String {
    format!("quorate network rename {network} {old} {new}")
}

async fn suspended(
    job: &Job<'_>,
    lock: &Lock<'_>,
    args: &NetworkRename,
) -> Result<(Plan, Option<u64>)> {
    let (client, network) = (&job.client, &args.network);
    // Message ids depend on the ids of the processes on their path.
    lock.drain(args.force, "downstream state may then count them twice").await?;
    lock.stop().await?;
    let plan = plan(job, args, lock.journal.as_ref()).await?;
    let apply = async {
        let Some(definition) = plan.definition.clone() else { return Ok(()) };
        // The state that this strands is moved next.
        client.apply_definition(network, definition).force().await.map(drop)
    };
    lock.begin(plan.replaced.keys() == 0, apply).await?;
    if plan.replaced.keys() > 0 {
        plan.replaced.delete(&lock.bulk).await?;
        lock.record(true).await?;
    }
    plan.expiry.delete(&lock.bulk).await?;
    lock.bulk.done.store(0, Ordering::Relaxed);
    let work = move_keys(client, &lock.bulk, args, &plan.moved);
    progress::while_running("keys moved", &lock.bulk.done, plan.moved.keys(), work).await?;
    let last = lock.bulk.transaction();
    let last = if args.force { last } else { last.delete(paths_key(network)) };
    let revision = lock.finish(last).await?.get();
    Ok((plan, Some(revision)))
}

async fn plan(job: &Job<'_>, args: &NetworkRename, journal: Option<&Journal>) -> Result<Plan> {
    let (client, NetworkRename { network, old, new, .. }) = (&job.client, args);
    let is_undo =
        journal.is_some_and(|it| it.is_moving && it.command == command(network, new, old));
    let resumes = is_undo || job.resumes(journal)?;
    let definition = definition(client, network).await?;
    let mut moved = Stored::of_processes(client, network, slice::from_ref(old)).await?;
    let replaced = match journal {
        Some(Journal { is_moving: true, .. }) => Stored::default(),
        _ => Stored::of_processes(client, network, slice::from_ref(new)).await?,
    };
    if !resumes && !has_process(definition.as_ref(), old) && moved.keys() == 0 {
        return Err(no_process(definition.as_ref(), network, old).into());
    }
    let definition = definition.filter(|it| has_process(Some(it), old));
    if has_process(definition.as_ref(), new) {
        let message = format!("network {network} has both {old} and {new}");
        return Err(Failure::rejected(message).hint("apply it without one of them first").into());
    }
    if !resumes && !args.replace && replaced.keys() > 0 {
        let message = format!("process {new} has already stored {}", replaced.summary());
        return Err(Failure::rejected(message).hint("--replace deletes that first").into());
    }
    if let Some(other) = definition.as_ref().and_then(|it| overtaken_target(it, old, new))
        && !resumes
        && Stored::of_processes(client, network, &[old.clone(), other.clone()])
            .await?
            .by_area()
            .contains_key("state")
    {
        let message = format!(
            "keys are distributed between {old} and {other} in the order of their ids, and would \
             be separated from their state"
        );
        return Err(Failure::rejected(message).hint("choose an id that keeps this order").into());
    }
    let (expiry, definition) = (moved.take(&[EXPIRY]), definition.map(|it| renamed(it, old, new)));
    Ok(Plan { definition, moved, expiry, replaced })
}

async fn move_keys(
    client: &Client,
    bulk: &Bulk,
    args: &NetworkRename,
    stored: &Stored,
) -> Result<(), Error> {
    let NetworkRename { network, old, new, .. } = args;
    let keys = |area: &str| {
        [old, new].map(|process| network_key(&network, format_args!("{area}/{process}")))
    };
    // One at a time: dead letters are retried in the order of the revisions that created them.
    let [from, to] = keys("failed");
    for letter in DeadLetter::list(client, network, Some(old)).await? {
        bulk.rename(&format!("{from}/{}", letter.id).into_range(), &from, &to).await?;
    }
    for part in &stored.parts {
        let [from, to] = keys(&part.area);
        bulk.rename(&part.range, &from, &to).await?;
    }
    Ok(())
}

fn renamed(mut definition: NetworkDefinition, old: &Name, new: &Name) -> NetworkDefinition {
    fn rekey<T>(map: &mut BTreeMap<Name, T>, old: &Name, new: &Name) {
        if let Some(value) = map.remove(old) {
            map.insert(new.clone(), value);
        }
    }
    let NetworkDefinition { spec, options, .. } = &mut definition;
    let ends = spec.connections.iter_mut().flat_map(|edge| [&mut edge.from, &mut edge.to]);
    let ids = spec.processes.iter_mut().map(|it| &mut it.id).chain(ends);
    ids.filter(|id| *id == old).for_each(|id| id.clone_from(new));
    rekey(&mut options.processes, old, new);
    rekey(&mut options.connections, old, new);
    options.connections.values_mut().for_each(|edges| rekey(edges, old, new));
    definition
}

/// Finds a process that shares a key-partitioned port with `old` and sorts between `old` and `new`.
fn overtaken_target<'a>(
    definition: &'a NetworkDefinition,
    old: &Name,
    new: &Name,
) -> Option<&'a Name> {
    definition.options.connections.values().find_map(|edges| {
        let own = edges.get(old).filter(|it| it.share == EdgeShare::Key)?;
        let port = |port: &'a Option<Name>| port.as_ref().map_or("out", Name::as_str);
        let mut others = edges.iter().filter(|(to, it)| {
            *to != old && it.share == EdgeShare::Key && port(&it.port) == port(&own.port)
        });
        others.find(|(to, _)| (*to < old) != (*to < new)).map(|(to, _)| to)
    })
}

#[cfg(test)]
mod tests {
    use quorate_client::dataflow::network_file::{Format, parse_definition};

    use super::*;

    fn network(middle: &str) -> NetworkDefinition {
        let text = format!(
            "processes = [{{ id = 'a', component = 'c' }}, {{ id = '{middle}', component = 'c', attempts = 2 }},
               {{ id = 'm', component = 'c' }}]
             connections = [{{ from = 'a', to = '{middle}', share = 'key' }}, {{ from = 'a', to = 'm', share = 'key' }},
               {{ from = '{middle}', to = 'm', port = 'side' }}]"
        );
        parse_definition(&text, Format::Toml, "n.toml".as_ref()).unwrap()
    }

    #[test]
    fn a_rename_reaches_every_mention_and_must_keep_the_order_of_keyed_targets() {
        let [b, c, m, z] = ["b", "c", "m", "z"].map(|it| Name::new(it).unwrap());
        assert_eq!(renamed(network("b"), &b, &c), network("c"));
        assert_eq!(overtaken_target(&network("b"), &b, &c), None);
        assert_eq!(overtaken_target(&network("b"), &b, &z), Some(&m));
    }
}
