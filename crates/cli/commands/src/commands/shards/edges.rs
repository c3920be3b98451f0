//! `shards connect` and `disconnect`: declare which shards send to which.

use anyhow::Result;
use quorate_client::{Error, Response};
use serde::Serialize;

use crate::{args::ShardEnds, context::Context, output::note};

#[derive(Serialize)]
struct EdgeRow<'a> {
    from: &'a str,
    to: &'a str,
    changed: bool,
    revision: u64,
}

pub(super) async fn connect(context: &Context, ends: &ShardEnds) -> Result<()> {
    let ShardEnds { from, to } = ends;
    let row = row(context, ends, context.client()?.connect_shards(from, to).await)?;
    let when = if row.changed { "now" } else { "already" };
    context.output.one(&format!("{from} {when} sends to {to}"), &row)
}

pub(super) async fn disconnect(context: &Context, ends: &ShardEnds) -> Result<()> {
    let ShardEnds { from, to } = ends;
    let row = row(context, ends, context.client()?.disconnect_shards(from, to).await)?;
    if row.changed {
        return context.output.one(&format!("removed the connection from {from} to {to}"), &row);
    }
    note(
        "warning: only a connection with exactly these ends is removed; `quorate shards show SET` lists them",
    );
    context.output.one(&format!("no connection from {from} to {to} was declared"), &row)
}

fn row<'a>(
    context: &Context,
    ends: &'a ShardEnds,
    done: Result<Response<bool>, Error>,
) -> Result<EdgeRow<'a>> {
    let done = done.map_err(|error| context.explain(&error))?;
    let revision = done.revision().get();
    Ok(EdgeRow { from: &ends.from, to: &ends.to, changed: done.value, revision })
}
