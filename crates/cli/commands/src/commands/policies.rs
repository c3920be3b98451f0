//! The commands of the ownership policies: cordons, pins, holds and resizes.

use anyhow::Result;
use quorate_client::{Code, Error, Response, internal, registry::policies::Hold};
use quorate_core::{Key, KeyRange, Name, PartitionId};
use serde_json::json;

use super::{Context, shards::is_set};
use crate::{
    failure::Failure,
    output::{
        note,
        policies::{CordonRow, HoldRow},
        text,
    },
};

pub(super) async fn uncordon(context: &Context, name: &Name) -> Result<()> {
    let done = context.client()?.uncordon_worker(name).await;
    show(context, done, |_| format!("worker {name} is no longer cordoned"))
}

pub(super) async fn cordons(context: &Context) -> Result<()> {
    let names =
        context.client()?.list_cordons().await.map_err(|error| context.explain(&error))?.value;
    context
        .output
        .rows(&names.into_iter().map(|name| CordonRow { name: name.into() }).collect::<Vec<_>>())
}

pub(super) async fn pin(context: &Context, ids: &[PartitionId], to: Option<&Name>) -> Result<()> {
    show(context, context.client()?.pin_partitions(ids, to).await, |changed| {
        format!("pinned {changed}")
    })
}

pub(super) async fn pin_alone(
    context: &Context,
    ids: &[PartitionId],
    to: Option<&Name>,
) -> Result<()> {
    let [id] = ids else {
        let message = format!("--alone takes one partition, not {}", ids.len());
        return Err(Failure::usage(message).hint("pin each to a worker of its own").into());
    };
    let done = context.client()?.pin_partitions(ids, to).alone().await;
    let worker = to.map_or("its owner".to_owned(), |name| format!("worker {name}"));
    show(context, done, |_| format!("pinned {id} to {worker}, which keeps no other partition"))
}

pub(super) async fn unpin(context: &Context, ids: &[PartitionId]) -> Result<()> {
    show(context, context.client()?.unpin_partitions(ids).await, |changed| {
        format!("unpinned {changed}")
    })
}

pub(super) async fn resume(context: &Context, ids: &[PartitionId]) -> Result<()> {
    show(context, context.client()?.resume_partitions(ids).await, |changed| {
        format!("resumed {changed}")
    })
}

pub(super) async fn resize(context: &Context, set: &Name, count: u32) -> Result<()> {
    internal::resize(&context.client()?, set, count, note)
        .await
        .map_err(|error| context.explain(&error))?;
    context.output.one(
        &format!("shard set {set} has {count} shards"),
        &json!({ "name": set, "shards": count }),
    )
}

pub(super) async fn holds(context: &Context, network: Option<&Name>) -> Result<()> {
    let client = context.client()?;
    let holds = client.list_holds(network).await.map_err(|error| context.explain(&error))?.value;
    if holds.is_empty()
        && let Some(network) = network
    {
        let record = client.count(KeyRange::Single(Key::network(network))).await;
        if record.map_err(|error| context.explain(&error))?.value == 0
            && !is_set(context, &client, network).await?
        {
            return Err(
                Failure::not_found(format!("no network {network}, and no such shard set")).into()
            );
        }
    }
    context.output.rows(&holds.iter().map(HoldRow::from).collect::<Vec<_>>())
}

/// Returns the answer to a read that only adds to another command's output. It is empty if the caller may not see it,
/// or if the coordinator is too old to have that kind of record.
pub(super) fn if_available<T: Default>(
    context: &Context,
    answer: Result<Response<T>, Error>,
) -> Result<T> {
    match answer {
        Ok(answer) => Ok(answer.value),
        Err(error) if error.code() == Code::PermissionDenied => Ok(T::default()),
        Err(error) if error.rule().starts_with("unknown kind") => Ok(T::default()),
        Err(error) => Err(context.explain(&error)),
    }
}

/// Like [`if_available`], as rows.
pub(super) fn hold_rows(
    context: &Context,
    answer: Result<Response<Vec<Hold>>, Error>,
) -> Result<Vec<HoldRow>> {
    Ok(if_available(context, answer)?.iter().map(HoldRow::from).collect())
}

fn show(
    context: &Context,
    done: Result<Response<u32>, Error>,
    line: impl FnOnce(String) -> String,
) -> Result<()> {
    let done = done.map_err(|error| context.explain(&error))?;
    let row = json!({ "changed": done.value, "revision": done.revision().get() });
    context.output.one(&line(text::count(done.value.into(), "partition")), &row)
}
