//! `session`: lists and evicts sessions (leases).

use anyhow::Result;
use quorate_client::{Error, Response, sessions::evictions::EvictedSession};
use serde::Serialize;

use super::{Context, follow};
use crate::{
    args::{Follow, SessionCommand},
    output::sessions::SessionRow,
};

/// Runs a `session` subcommand.
pub(super) async fn run(context: &Context, command: SessionCommand) -> Result<()> {
    match command {
        SessionCommand::List(Follow { watch: true }) => {
            follow::follow(context, follow::Sessions::default()).await
        }
        SessionCommand::List(_) => list(context).await,
        SessionCommand::Evict { id } => {
            show_eviction(context, context.client()?.evict_session(id).await)
        }
    }
}

async fn list(context: &Context) -> Result<()> {
    let listed = context.client()?.list_sessions().await;
    let found = listed.map_err(|error| context.explain(&error))?.value;
    context.output.rows(&found.iter().map(SessionRow::new).collect::<Vec<_>>())
}

#[derive(Serialize)]
struct EvictionRow {
    session: String,
    ttl_ms: u64,
    revision: u64,
}

/// Prints the result of `session evict` or `worker evict`.
pub(super) fn show_eviction(
    context: &Context,
    result: Result<Response<EvictedSession>, Error>,
) -> Result<()> {
    let evicted = result.map_err(|error| context.explain(&error))?;
    let (session, revision) = (evicted.value.id.to_string(), evicted.revision().get());
    let ttl_ms = u64::try_from(evicted.value.ttl.as_millis()).unwrap_or(u64::MAX);
    let line = format!(
        "session {session} evicted at revision {revision}: it expires when its TTL of {ttl_ms} ms \
         has run out"
    );
    context.output.one(&line, &EvictionRow { session, ttl_ms, revision })
}
