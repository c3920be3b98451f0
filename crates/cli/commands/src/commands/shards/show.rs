//! `shards show`: a set, and what each of its shards has or waits for.

use std::collections::BTreeMap;

use anyhow::Result;
use quorate_client::{Client, internal::partition_loads};
use quorate_core::{
    Edge, EdgeEnd, KeyRange, Kind, Load, Name, PartitionId, PartitionNeeds, RecordValue as _,
};
use serde::Serialize;

use crate::{
    commands::{follow, policies::if_available},
    context::Context,
    output::shards::{SetRow, ShardRow},
};

/// The JSON output.
#[derive(Serialize)]
struct ShownRow<'a> {
    #[serde(flatten)]
    set: &'a SetRow,
    routes: &'a [ShardRow],
}

pub(super) async fn run(context: &Context, name: Name, follows: bool) -> Result<()> {
    let client = context.client()?;
    let found = client.get_shard_set(&name).await.map_err(|error| context.explain(&error))?;
    if follows {
        return follow::follow(context, follow::Shards { set: name }).await;
    }

    let set = SetRow::from(&found.value);
    let routes = shards(context, &client, &name).await?;
    if context.output.is_json() {
        return context.output.one("", &ShownRow { set: &set, routes: &routes });
    }
    context.output.text(&format!("{}\n{}", set.heading(), context.output.table(&routes)))
}

/// Reads the routes of a set, and adds to them what the caller may see of each shard.
async fn shards(context: &Context, client: &Client, set: &Name) -> Result<Vec<ShardRow>> {
    let routes = client.list_routes(Some(set)).await.map_err(|error| context.explain(&error))?;
    let mut rows = BTreeMap::<PartitionId, ShardRow>::new();
    for route in routes.value {
        rows.insert(route.partition.clone(), ShardRow::new(route));
    }

    for (id, (load_ppm, _)) in if_available(context, partition_loads(client, Some(set)).await)? {
        if let Some(row) = PartitionId::parse(&id).and_then(|id| rows.get_mut(&id)) {
            row.load = Some(Load { load_ppm }.number());
        }
    }
    // The first hold of a partition is the one that decides.
    for hold in if_available(context, client.list_holds(Some(set)).await)? {
        if let Some(row) = rows.get_mut(&hold.partition) {
            row.hold.get_or_insert(hold.text);
        }
    }

    let of_set = |kind| client.range(KeyRange::in_network(kind, set)).all();
    for (key, record) in if_available(context, of_set(Kind::PartitionNeeds).await)? {
        if let Some(row) = key.id::<PartitionNeeds>().and_then(|id| rows.get_mut(&id)) {
            row.own = PartitionNeeds::of(&record.value).cloned().unwrap_or_default();
        }
    }
    for (key, _) in if_available(context, of_set(Kind::Edge).await)? {
        if let Some(edge) = key.id::<Edge>()
            && let EdgeEnd::Partition(from) = &edge.from
            && let Some(row) = rows.get_mut(from)
        {
            row.sends_to.push(edge.to.to_string());
        }
    }
    Ok(rows.into_values().collect())
}
