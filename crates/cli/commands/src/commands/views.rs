//! The plain lists of partitions, connections and allocations, from the views.
//!
//! A route has no processes and a path no edges. Those come from the stored records, at the same revision.

use std::collections::{BTreeMap, BTreeSet};

use quorate_client::{
    Call, Client, Error, FoundConnection, Reason, Response,
    streams::views::{ListPaths, Path},
};
use quorate_core::Name;

use crate::output::{connections::PathRow, pools::ExplainedAllocationRow, status::StatusRow};

/// Returns the rows of `partition list`.
pub(super) async fn partitions(
    client: &Client,
    network: Option<&Name>,
) -> Result<Vec<StatusRow>, Error> {
    let partitions = client.list_partitions(network).await?;
    let call = client.list_routes(network);
    let routes = or_current(call.clone().at_revision(partitions.revision()).await, call).await?;

    let routes: BTreeMap<_, _> = routes.iter().map(|it| (&it.partition, it)).collect();
    let rows = partitions
        .value
        .iter()
        .map(|(id, record)| StatusRow::new(id, &record.value, routes.get(id).copied()));
    Ok(rows.collect())
}

/// Returns the rows of `connection list`: those of `paths`, with what the `stored` connections add.
pub(super) async fn connections(
    stored: Response<Vec<FoundConnection>>,
    paths: Call<ListPaths, Vec<Path>>,
) -> Result<Vec<PathRow>, Error> {
    let paths = or_current(paths.clone().at_revision(stored.revision()).await, paths).await?;

    let stored: BTreeMap<_, _> =
        stored.value.iter().map(|it| (&it.id, &it.connection.value)).collect();
    let rows = paths.iter().map(|path| {
        let connection = path.connection.connection().and_then(|id| stored.get(&id).copied());
        PathRow::new(connection.map(|connection| &**connection), path)
    });
    Ok(rows.collect())
}

/// Returns the rows of `allocation list`.
pub(super) async fn allocations(
    client: &Client,
    pool: Option<&Name>,
) -> Result<Vec<ExplainedAllocationRow>, Error> {
    let grants = client.list_grants(pool).await?.value;

    let waiting = grants.iter().filter(|it| it.allocation.grant().is_none());
    let pools: BTreeSet<_> = waiting.map(|it| &it.id.pool).collect();
    let mut waits = BTreeMap::new();
    for pool in pools {
        let found = client.pool(pool.as_str()).waits().await?;
        waits.extend(found.into_iter().map(|it| (it.id.clone(), it)));
    }
    Ok(grants.iter().map(|it| ExplainedAllocationRow::new(it, waits.remove(&it.id))).collect())
}

/// Returns the `past` rows, or the `current` ones if the cluster cannot read at that revision.
async fn or_current<T>(
    past: Result<Response<Vec<T>>, Error>,
    current: impl IntoFuture<Output = Result<Response<Vec<T>>, Error>>,
) -> Result<Vec<T>, Error> {
    match past {
        Err(it) if it.reason() == Some(Reason::Compacted) => Ok(current.await?.value),
        past => Ok(past?.value),
    }
}
