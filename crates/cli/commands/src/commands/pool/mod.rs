//! `pool` and `allocation`: resource pools and the allocations from them.

mod run;
mod usage;

use std::{collections::BTreeMap, process::ExitCode};

use anyhow::Result;
use quorate_client::{Client, Error, Reason};
use quorate_core::{
    AllocationId, AllocationStatus, Epoch, Holder, Key, KeyRange, Kind, Name, PoolChange,
    PoolUnits, Record, RecordValue, RequestAllocation,
};
use serde::Serialize;

use super::{Context, follow, views};
use crate::{
    args::{AllocationCommand, AllocationRequest, Follow, PoolCommand},
    explain::explain,
    output::pools::pool_row,
};

#[derive(Serialize)]
struct ChangedPoolRow<'a> {
    name: &'a str,
    revision: u64,
}

/// Runs a `pool` subcommand.
pub(super) async fn run(context: &Context, command: PoolCommand) -> Result<ExitCode> {
    let done = match command {
        PoolCommand::Run(args) => return run::run(context, args).await,
        PoolCommand::Create(args) => create(context, &args.name, &args.settings()).await,
        PoolCommand::Set(args) => set(context, &args.name, &args.change()).await,
        PoolCommand::List(Follow { watch: true }) => follow::follow(context, follow::Pools).await,
        PoolCommand::List(_) => list(context).await,
        PoolCommand::Delete { name } => delete(context, &name).await,
    };
    done.map(|()| ExitCode::SUCCESS)
}

/// Runs an `allocation` subcommand.
pub(super) async fn run_allocation(context: &Context, command: AllocationCommand) -> Result<()> {
    match command {
        AllocationCommand::List { pool, follow: Follow { watch: true } } => {
            follow::follow(context, follow::Allocations(pool)).await
        }
        AllocationCommand::List { pool, .. } => list_allocations(context, pool.as_ref()).await,
        AllocationCommand::Request(args) => request(context, args).await,
        AllocationCommand::Release { id, token: Some(token), .. } => {
            let epoch = epoch_of_token(context, &id, token).await?;
            release(context, &id, Some(epoch)).await
        }
        AllocationCommand::Release { id, epoch, .. } => release(context, &id, epoch).await,
    }
}

async fn create(context: &Context, name: &Name, settings: &PoolChange) -> Result<()> {
    let client = context.client()?;
    let created = client.pool(name.as_str()).create(settings).await;
    let created = created.map_err(|error| match error.reason() {
        Some(Reason::AlreadyExists) => {
            let hint =
                "`quorate pool list` shows them; to change them, see `quorate pool set --help`";
            explain(&error, &context.global.endpoints).hint(hint).into()
        }
        _ => context.explain(&error),
    })?;
    saved(context, name, created.revision().get())
}

async fn set(context: &Context, name: &Name, change: &PoolChange) -> Result<()> {
    let call = context.client()?.pool(name.as_str()).set(change);
    saved(context, name, call.await.map_err(|error| context.explain(&error))?.revision().get())
}

fn saved(context: &Context, name: &Name, revision: u64) -> Result<()> {
    context.output.one(
        &format!("pool {name} saved at revision {revision}"),
        &ChangedPoolRow { name: name.as_str(), revision },
    )
}

async fn list(context: &Context) -> Result<()> {
    let client = context.client()?;
    let found = client.list_pools().await.map_err(|error| context.explain(&error))?.value;
    let mut units = by_id::<PoolUnits>(&client, KeyRange::all(Kind::PoolUnits))
        .await
        .map_err(|error| context.explain(&error))?;
    let rows =
        found.iter().map(|pool| pool_row(pool, units.remove(&pool.name).unwrap_or_default().units));
    context.output.rows(&rows.collect::<Vec<_>>())
}

/// Reads the records of one kind, by id.
async fn by_id<T: RecordValue<Id: Ord> + Clone>(
    client: &Client,
    range: KeyRange,
) -> Result<BTreeMap<T::Id, T>, Error> {
    let found = client.range(range).all().await?.value;
    Ok(found.iter().filter_map(|(key, it)| key.id::<T>().zip(T::of(&it.value).cloned())).collect())
}

async fn delete(context: &Context, name: &Name) -> Result<()> {
    let call = context.client()?.delete_pool(name);
    let gone = call.await.map_err(|error| context.explain(&error))?;
    let row = ChangedPoolRow { name: name.as_str(), revision: gone.revision().get() };
    context.output.one(&format!("pool {name} deleted at revision {}", row.revision), &row)
}

async fn list_allocations(context: &Context, pool: Option<&Name>) -> Result<()> {
    let rows = views::allocations(&context.client()?, pool).await;
    context.output.rows(&rows.map_err(|error| context.explain(&error))?)
}

#[derive(Serialize)]
struct ChangedAllocationRow {
    id: String,
    revision: u64,
}

async fn request(context: &Context, args: AllocationRequest) -> Result<()> {
    let AllocationRequest { pool, tenant, amount, priority, session, partition } = args;
    let holder = match (session, partition) {
        (Some(session), _) => Holder::Session(session),
        (None, Some(partition)) => Holder::Partition(partition),
        (None, None) => anyhow::bail!("either --session or --partition is required"),
    };
    let asked = RequestAllocation { pool, tenant, amount, priority, holder, epoch: None };
    let call = context.client()?.request_allocation(asked);
    let waits = call.await.map_err(|error| context.explain(&error))?;
    let row =
        ChangedAllocationRow { id: waits.value.to_string(), revision: waits.revision().get() };
    let line = format!("allocation {} requested at revision {}", row.id, row.revision);
    context.output.one(&line, &row)
}

/// A raw request is freed immediately when it is released, so the user must know its grant.
async fn refuse_if_in_use(
    context: &Context,
    client: &Client,
    id: &AllocationId,
    allocation: &quorate_core::Allocation,
) -> Result<()> {
    let Some(grant) = allocation.grant().filter(|_| !allocation.required) else { return Ok(()) };
    let status =
        by_id::<AllocationStatus>(client, KeyRange::Single(Key::of::<AllocationStatus>(id))).await;
    if status.map_err(|error| context.explain(&error))?.values().any(AllocationStatus::is_lease) {
        return Ok(());
    }
    let message = format!("session {} may still be using allocation {id}", grant.session);
    let hint = format!(
        "if it has stopped, add --token {}; otherwise run `quorate session evict {}`",
        grant.epoch.token(),
        grant.session
    );
    Err(crate::failure::Failure::rejected(message).hint(hint).into())
}

/// Returns the epoch of the allocation's grant, if that has this fencing token.
async fn epoch_of_token(context: &Context, id: &AllocationId, token: i64) -> Result<Epoch> {
    let found = context.client()?.get(Key::allocation(id)).await;
    let found = found.map_err(|error| context.explain(&error))?.value;
    if let Some(Record::Allocation(allocation)) = found.as_ref().map(|found| &found.value)
        && let Some(grant) = allocation.grant().filter(|grant| grant.epoch.token() == token)
    {
        return Ok(grant.epoch);
    }
    let message = format!("allocation {id} is not granted with token {token} [STALE_EPOCH]");
    let hint = "`quorate allocation list` shows the current grants";
    Err(crate::failure::Failure::rejected(message).hint(hint).into())
}

async fn release(context: &Context, id: &AllocationId, epoch: Option<Epoch>) -> Result<()> {
    let client = context.client()?;
    let epoch = match epoch {
        Some(epoch) => Some(epoch),
        None => {
            let call = client.range(KeyRange::Single(Key::allocation(id)));
            let page = call.await.map_err(|error| context.explain(&error))?.value;
            let found = page.records.first().map(|(_, record)| &record.value);
            match found {
                Some(Record::Allocation(allocation)) => {
                    refuse_if_in_use(context, &client, id, allocation).await?;
                    allocation.grant().map(|it| it.epoch)
                }
                _ => None,
            }
        }
    };
    let call = client.release_allocation(id, epoch);
    let gone = call.await.map_err(|error| context.explain(&error))?;
    let row = ChangedAllocationRow { id: id.to_string(), revision: gone.revision().get() };
    let status =
        by_id::<AllocationStatus>(&client, KeyRange::Single(Key::of::<AllocationStatus>(id))).await;
    let line = match status.is_ok_and(|it| it.values().any(AllocationStatus::is_lease)) {
        true => format!(
            "lease {id} revoked at revision {}; it ends when its holder has stopped",
            row.revision
        ),
        false => format!("allocation {id} released at revision {}", row.revision),
    };
    context.output.one(&line, &row)
}
