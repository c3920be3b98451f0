//! `network` and `partition`: manage dataflow networks and their partitions.

use std::path::Path;

use anyhow::Result;
use quorate_client::{
    Error, NetworkNumbers, SupposedWorker,
    dataflow::{
        definition::{NetworkDefinition, NetworkOptions, options_key},
        network_file::{self, FileError},
    },
    internal::{STALLED_AFTER, Waited, await_switch, deployment_status, other_network, submit},
};
use quorate_core::{
    ApplyOutcome, Name, PartitionId, Record,
    internal::{logical_spec, shard_counts},
};
use quorate_json::values::{ProcessRow, network_value};
use serde::Serialize;
use serde_json::{Value, json};

use super::{
    Context, follow, messages, plan, policies, reshape, scale, shards, state, top, unlimited, views,
};
use crate::{
    args::{Follow, NetworkCommand, NetworkFile, PartitionCommand},
    failure::{Exit, Failure},
    output::{self, Format, cluster::NetworkRow, text},
};

/// Runs a `network` subcommand.
pub(super) async fn run(context: &Context, command: NetworkCommand) -> Result<()> {
    if let Some(name) = command.network() {
        shards::refuse_as_network(context, &context.client()?, name).await?;
    }
    match command {
        NetworkCommand::Apply(args) => apply(context, args.file, args.force).await,
        NetworkCommand::Pause { name } => state::pause(context, &name).await,
        NetworkCommand::Resume { name } => state::resume(context, &name).await,
        NetworkCommand::Plan(args) => plan::plan_network(context, args).await,
        NetworkCommand::Explain { name } => plan::explain_network(context, &name).await,
        NetworkCommand::Graph(args) => plan::graph(context, args).await,
        NetworkCommand::Get { name } => get(context, &name).await,
        NetworkCommand::List(Follow { watch: true }) => {
            follow::follow(context, follow::Networks).await
        }
        NetworkCommand::List(_) => list(context).await,
        NetworkCommand::Scale { name, dry_run } => scale::run(context, &name, dry_run).await,
        NetworkCommand::Resize { name, count } => policies::resize(context, &name, count).await,
        NetworkCommand::Top { name, once } => top::run(context, &name, once).await,
        NetworkCommand::Send(args) => messages::send(context, args).await,
        NetworkCommand::Request(args) => messages::request(context, args).await,
        NetworkCommand::Failed(args) => messages::failed(context, args).await,
        NetworkCommand::Rewind(args) => state::rewind(context, args).await,
        NetworkCommand::Reset(args) => state::reset(context, args).await,
        NetworkCommand::Rename(args) => state::rename(context, args).await,
        NetworkCommand::Delete { name, with_state: true } => {
            state::delete_with_state(context, &name).await
        }
        NetworkCommand::Delete { name, .. } => delete(context, &name).await,
    }
}

/// Runs a `partition` subcommand.
pub(super) async fn run_partition(context: &Context, command: PartitionCommand) -> Result<()> {
    let network = match command {
        PartitionCommand::List { network, follow: Follow { watch: true } } => {
            return follow::follow(context, follow::Partitions { network }).await;
        }
        PartitionCommand::List { network, .. } => network,
        PartitionCommand::Explain { id, not_on } => {
            return plan::explain_partition(context, &id, not_on.as_ref()).await;
        }
        PartitionCommand::Move { ids, to } => return move_partitions(context, ids, to).await,
        PartitionCommand::Pin { ids, to, alone: true } => {
            return policies::pin_alone(context, &ids, to.as_ref()).await;
        }
        PartitionCommand::Pin { ids, to, .. } => {
            return policies::pin(context, &ids, to.as_ref()).await;
        }
        PartitionCommand::Unpin { ids } => return policies::unpin(context, &ids).await,
        PartitionCommand::Holds { network } => {
            return policies::holds(context, network.as_ref()).await;
        }
        PartitionCommand::Resume { ids } => return policies::resume(context, &ids).await,
        PartitionCommand::Split { id, into, dry_run } => {
            shards::refuse_as_network(context, &context.client()?, &id.network).await?;
            return reshape::split(context, &id, into, dry_run).await;
        }
        PartitionCommand::Merge { ids, dry_run } => {
            if let Some(first) = ids.first() {
                shards::refuse_as_network(context, &context.client()?, &first.network).await?;
            }
            return reshape::merge(context, ids, dry_run).await;
        }
    };
    let client = context.client()?;
    let mut rows = views::partitions(&client, network.as_ref())
        .await
        .map_err(|error| context.explain(&error))?;
    let loads = policies::if_available(
        context,
        quorate_client::internal::partition_loads(&client, network.as_ref()).await,
    )?;
    output::status::add_observed(&mut rows, &loads);
    context.output.rows(&rows)
}

#[derive(Serialize)]
struct MovedRow {
    changed: u32,
    revision: u64,
}

async fn move_partitions(context: &Context, ids: Vec<PartitionId>, to: Option<Name>) -> Result<()> {
    let call = context.client()?.move_partitions(ids, to.as_ref());
    let moved = call.await.map_err(|error| context.explain(&error))?;
    let row = MovedRow { changed: moved.value, revision: moved.revision().get() };
    let to = to.map_or("another worker".to_owned(), |to| format!("worker {to}"));
    let line = match row.changed {
        0 => format!("nothing to move: they are already on {to} or moving there"),
        changed => {
            let moving = text::count(changed.into(), "partition");
            format!("moving {moving} to {to}, started at revision {}", row.revision)
        }
    };
    context.output.one(&line, &row)
}

/// The output of `network apply`: the network's row, the outcome and the revision.
#[derive(Serialize)]
struct ApplyRow {
    #[serde(flatten)]
    network: NetworkRow,
    outcome: &'static str,
    revision: u64,
    /// Whether the options that workers use for its processes and connections changed.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    options_changed: bool,
}

/// Reads a network file, and returns the network's name and definition.
pub(super) fn read(args: NetworkFile) -> Result<(Name, NetworkDefinition)> {
    let name = match args.name {
        Some(name) => name,
        None => name_of(&args.file)?,
    };
    let read = network_file::read_definition(&args.file);
    let mut definition = read.map_err(|error| refused(&error))?;
    if let Some(partitions) = args.partitions {
        definition.spec.policy.partitions = partitions;
    }
    Ok((name, definition))
}

/// Reads a file of hypothetical workers.
pub(super) fn read_workers(file: &Path) -> Result<Vec<SupposedWorker>> {
    Ok(network_file::read_workers(file).map_err(|error| refused(&error))?)
}

async fn apply(context: &Context, args: NetworkFile, force: bool) -> Result<()> {
    let is_named = args.name.is_some();
    let (name, definition) = read(args)?;
    let client = context.client()?;
    shards::refuse_as_network(context, &client, &name).await?;
    if !is_named && !force {
        let other = other_network(&client, &name, &definition.spec).await;
        if let Some(why) = other.map_err(|error| context.explain(&error))? {
            return Err(Failure::rejected(why)
                .hint("--name NAME applies the file as a separate network")
                .hint(format!("--name {name} replaces the existing network"))
                .into());
        }
    }

    // Needed only for notes: the apply reports any error.
    let status = deployment_status(&client, &name).await.ok().flatten().unwrap_or_default();
    let applied = submit(&client, &name, &definition, force).await;
    let mut applied = applied.map_err(|error| context.explain(&error))?;
    if status.pending_revision > 0 && applied.value.outcome == ApplyOutcome::Unchanged {
        let revision = status.pending_revision;
        output::note(&format!(
            "cancelling the change that has been pending since revision {revision}"
        ));
    } else if force && applied.value.is_pending && (!status.paused || !status.waits_for.is_empty())
    {
        output::note(
            "warning: switching without a drain; saved state may count the messages in flight twice",
        );
    }
    let waited = await_switch(&client, &definition, &mut applied, state::note_wait).await;
    switched(context, &name, waited)?;
    if let Some(warning) = &applied.value.warning {
        output::note(&format!("warning: {warning}"));
    }

    state::warn_if_suspended(&client, &name).await;
    unlimited::warn_of_cluster(context, &definition.spec).await;
    let options_changed = applied.value.options_changed;
    let existed = applied.value.outcome != ApplyOutcome::Created;
    let outcome = applied.value.outcome.as_str();
    let revision = applied.revision().get();
    let network = row(applied.value.network);
    let options = if options_changed && existed { "; workers have new options" } else { "" };
    let line = format!(
        "network {} {outcome} at revision {revision}: generation {}, {} processes in {} \
         partitions, {} connections{options}",
        network.name,
        network.generation,
        network.processes,
        network.partitions,
        network.connections
    );
    context.output.one(&line, &ApplyRow { network, outcome, revision, options_changed })
}

/// Fails unless the accepted definition has taken effect.
fn switched(context: &Context, name: &Name, waited: Result<Waited, Error>) -> Result<()> {
    let pending = format!("the change of network {name} stays pending");
    match waited {
        Ok(Waited::Stalled(what)) => {
            let message = format!(
                "{pending}: no progress for {} s while waiting for {what}",
                STALLED_AFTER.as_secs()
            );
            Err(Failure::new(Exit::Unknown, message)
                .hint("the sources are held, and the cluster switches as soon as the messages in flight are finished")
                .hint("--force switches now; saved state may then count those messages twice")
                .hint("applying the former definition cancels the change")
                .into())
        }
        Ok(Waited::Failed(why)) => {
            Err(Failure::rejected(format!("network {name} was not changed: {why}")).into())
        }
        Ok(_) => Ok(()),
        Err(error) if error.is_retryable() => {
            Err(Failure::new(Exit::Unknown, format!("{pending}: {error}")).into())
        }
        Err(error) => Err(context.explain(&error)),
    }
}

/// Returns the default name of the network in a file: the file's stem.
fn name_of(file: &Path) -> Result<Name> {
    let stem = file.file_stem().map(|stem| stem.to_string_lossy()).unwrap_or_default();
    Name::new(&stem).map_err(|error| {
        Failure::usage(format!("the file's name cannot be used as the network's name: {error}"))
            .hint("choose a name with --name")
            .into()
    })
}

fn refused(error: &FileError) -> Failure {
    let exit = match error {
        FileError::Unreadable { .. } => Exit::Usage,
        _ => Exit::Rejected,
    };
    Failure::new(exit, error.to_string())
}

async fn get(context: &Context, name: &Name) -> Result<()> {
    if context.output.format == Format::Toml {
        let found = context.client()?.get_definition(name).await;
        let definition = found.map_err(|error| context.explain(&error))?.value;
        return context.output.bytes(network_file::definition_to_toml(&definition).as_bytes());
    }
    let call = context.client()?.get_network(name);
    let found = call.await.map_err(|error| context.explain(&error))?.value;
    let network = &found.network.value;
    let summary = row(found.numbers);
    if context.output.is_json() {
        let mut value = json!(summary);
        merge(&mut value, network_value(network));
        merge(
            &mut value,
            json!({
                "created": found.network.created.get(),
                "modified": found.network.modified.get(),
                "version": found.network.version,
            }),
        );
        value["shards"] = json!(shard_counts(&network.spec));
        value["options"] = json!(options(context, name).await?);
        return context.output.one("", &value);
    }
    let numbers = context.output.table(&[summary]).to_string();
    let spec = logical_spec(&network.spec);
    let processes: Vec<_> = spec.processes.iter().map(ProcessRow::new).collect();
    let processes = context.output.table(&processes);
    let edges: String = spec
        .connections
        .iter()
        .map(|edge| format!("{} -> {}  {} bytes/s\n", edge.from, edge.to, edge.rate))
        .collect();
    let source = network.spec.policy.source().map(|(pool, tenant)| {
        format!("\nIts partitions take their resources from pool {pool}, as tenant {tenant}.\n")
    });
    let source = source.unwrap_or_default();
    let shards: String = shard_counts(&network.spec)
        .iter()
        .map(|(id, count)| format!("\nProcess {id} has {count} shards.\n"))
        .collect();
    context.output.text(&format!("{numbers}{source}{shards}\n{processes}\n{edges}"))
}

/// Reads a network's options. Returns `None` if a direct write has made the entry invalid.
async fn options(context: &Context, name: &Name) -> Result<Option<NetworkOptions>> {
    let call = context.client()?.get(options_key(name));
    let found = call.await.map_err(|error| context.explain(&error))?.value;
    Ok(match found.as_ref().map(|found| &found.value) {
        Some(Record::Entry(entry)) => NetworkOptions::decode(&entry.value).ok(),
        _ => Some(NetworkOptions::default()),
    })
}

/// Adds the fields of one JSON object to another.
pub(super) fn merge(into: &mut Value, from: Value) {
    if let (Value::Object(into), Value::Object(from)) = (into, from) {
        into.extend(from);
    }
}

async fn list(context: &Context) -> Result<()> {
    let call = context.client()?.list_networks();
    let found = call.await.map_err(|error| context.explain(&error))?.value;
    context.output.rows(&found.into_iter().map(row).collect::<Vec<_>>())
}

#[derive(Default, Serialize)]
pub(super) struct DeletedRow {
    pub(super) name: String,
    pub(super) partitions: u32,
    pub(super) connections: u32,
    /// The number of deleted keys. Set only with `--with-state`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) keys: Option<u64>,
    pub(super) revision: u64,
}

async fn delete(context: &Context, name: &Name) -> Result<()> {
    let client = context.client()?;
    let deleted = client.delete_network(name).await.map_err(|error| context.explain(&error))?;

    let row = DeletedRow {
        name: name.to_string(),
        partitions: deleted.value.partitions,
        connections: deleted.value.connections,
        keys: None,
        revision: deleted.revision().get(),
    };
    let line = format!(
        "network {name} deleted at revision {}, with {} partitions and {} connections",
        row.revision, row.partitions, row.connections
    );
    context.output.one(&line, &row)
}

pub(super) fn row(numbers: NetworkNumbers) -> NetworkRow {
    NetworkRow {
        name: numbers.name.to_string(),
        generation: numbers.generation.get(),
        processes: numbers.processes.into(),
        partitions: numbers.partitions.into(),
        connections: numbers.connections.into(),
        edges: numbers.edges.into(),
        cut_rate: numbers.cut_rate,
        total_rate: numbers.total_rate,
        strategy: numbers.strategy.to_string(),
    }
}
