//! `shards`: creates, inspects, changes and deletes shard sets.

mod edges;
mod list_file;
mod names;
mod show;

use anyhow::Result;
use quorate_client::{Client, Error, ErrorKind, Response, registry::shard_sets::ChangedShardSet};
use quorate_core::Name;
use serde::Serialize;

use self::list_file::Lines;
use super::{Context, policies};
use crate::{
    args::{SetOptions, ShardsCommand},
    explain::explain,
    failure::Failure,
    output::{shards::SetRow, text},
};

/// The JSON output of a change. `revision` is null for a dry run.
#[derive(Serialize)]
struct ChangedRow {
    #[serde(flatten)]
    set: SetRow,
    changed: bool,
    revision: Option<u64>,
}

/// Runs a `shards` subcommand.
pub(super) async fn run(context: &Context, command: ShardsCommand) -> Result<()> {
    match command {
        ShardsCommand::Create { name, count, named: _, options } => {
            create(context, &name, count, &options).await
        }
        ShardsCommand::Add { shards, needs, reset_needs, verbatim } => {
            names::check_new(&shards, Lines::new(verbatim))?;
            names::add(context, shards, &needs, reset_needs).await
        }
        ShardsCommand::Remove(args) => names::remove(context, args).await,
        ShardsCommand::Sync(args) => names::sync(context, args).await,
        ShardsCommand::List => list(context).await,
        ShardsCommand::Show { name, follow } => show::run(context, name, follow.watch).await,
        ShardsCommand::Set { name, options, no_pool } => {
            set(context, &name, &options, no_pool).await
        }
        ShardsCommand::Connect(ends) => edges::connect(context, &ends).await,
        ShardsCommand::Disconnect(ends) => edges::disconnect(context, &ends).await,
        ShardsCommand::Resize { name, count, dry_run: true } => {
            preview_resize(context, &name, count).await
        }
        ShardsCommand::Resize { name, count, .. } => policies::resize(context, &name, count).await,
        ShardsCommand::Delete { name, force } => delete(context, &name, force).await,
    }
}

/// Returns whether `name` is a shard set that the caller may read.
pub(super) async fn is_set(context: &Context, client: &Client, name: &Name) -> Result<bool> {
    match client.get_shard_set(name).without_states().await {
        Ok(_) => Ok(true),
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::Rejected) => {
            Ok(false)
        }
        Err(error) => Err(context.explain(&error)),
    }
}

/// Keeps a command for dataflow networks away from a shard set. The cluster alone cannot do that: some commands only write keys,
/// and older libraries must be able to read a set that is still stored as a network.
pub(super) async fn refuse_as_network(
    context: &Context,
    client: &Client,
    name: &Name,
) -> Result<()> {
    if !is_set(context, client, name).await? {
        return Ok(());
    }
    let message = format!("{name} is a shard set, and this command is only for dataflow networks");
    Err(Failure::rejected(message)
        .hint(format!("`quorate shards show {name}` shows the set"))
        .hint("`quorate shards --help` lists the commands that resize, change and delete it")
        .into())
}

/// Creates a hashed set, or without a count a named one.
async fn create(
    context: &Context,
    name: &Name,
    count: Option<u32>,
    options: &SetOptions,
) -> Result<()> {
    let client = context.client()?;
    let mut call = match count {
        Some(count) => client.create_shard_set(name, count, options.ownership()),
        None => client.create_named_shard_set(name, options.ownership()),
    };
    call = call.needs(options.needs.amounts()?).requires(options.needs.labels()?);
    if let Some(pool) = &options.pool {
        call = call.pool(pool.as_str());
    }
    if let Some(tenant) = &options.tenant {
        call = call.tenant(tenant.as_str());
    }
    let done = call.await.map_err(|error| match error.field() {
        "options" => with_hint(context, &error, "to change them, see `quorate shards set --help`"),
        _ => context.explain(&error),
    })?;

    let row = changed_row(&done);
    let outcome = if row.changed { "created" } else { "exists" };
    context.output.one(&format!("shard set {name} {outcome} with {}", row.set.size()), &row)
}

async fn list(context: &Context) -> Result<()> {
    let sets = context.client()?.list_shard_sets().await;
    let sets = sets.map_err(|error| context.explain(&error))?.value;
    context.output.rows(&sets.iter().map(SetRow::from).collect::<Vec<_>>())
}

async fn set(context: &Context, name: &Name, options: &SetOptions, drops_pool: bool) -> Result<()> {
    if options.is_empty() && !drops_pool {
        let failure = Failure::usage("an option is required, such as --needs or --restart-grace");
        return Err(failure.hint("`quorate shards set --help` lists them").into());
    }

    let mut call = context.client()?.update_shard_set(name, options.ownership());
    call = call.needs(options.needs.amounts()?).requires(options.needs.labels()?);
    if let Some(pool) = options.pool.as_ref().map(Name::as_str).or(drops_pool.then_some("")) {
        call = call.pool(pool);
    }
    if let Some(tenant) = &options.tenant {
        call = call.tenant(tenant.as_str());
    }
    let row = changed_row(&call.await.map_err(|error| context.explain(&error))?);
    context.output.one(&format!("options of shard set {name}: {}", row.set.options()), &row)
}

async fn preview_resize(context: &Context, name: &Name, count: u32) -> Result<()> {
    let call = context.client()?.resize_shard_set(name, count).dry_run();
    let preview = call.await.map_err(|error| context.explain(&error))?;

    let before = preview.value.set.splitting;
    let lines = match count.checked_div(before).filter(|_| preview.value.changed) {
        Some(factor) => format!(
            "shard set {name} would grow from {before} to {count} shards: each is released once, and splits into {factor}\n\
             this cannot be undone, and only resizable workers can serve the set afterwards"
        ),
        None => format!("shard set {name} already has {}", text::count(count.into(), "shard")),
    };
    context.output.lines(&lines, &ChangedRow { revision: None, ..changed_row(&preview) })
}

async fn delete(context: &Context, name: &Name, is_forced: bool) -> Result<()> {
    let mut call = context.client()?.delete_shard_set(name);
    if is_forced {
        call = call.force();
    }
    let done = call.await.map_err(|error| match error.field() {
        "force" => with_hint(context, &error, "stop them first, or add --force"),
        _ => context.explain(&error),
    })?;
    context.output.one(&format!("shard set {name} deleted"), &changed_row(&done))
}

fn changed_row(done: &Response<ChangedShardSet>) -> ChangedRow {
    ChangedRow {
        set: SetRow::from(&done.value.set),
        changed: done.value.changed,
        revision: Some(done.revision().get()),
    }
}

fn with_hint(context: &Context, error: &Error, hint: &str) -> anyhow::Error {
    explain(error, &context.global.endpoints).hint(hint).into()
}
