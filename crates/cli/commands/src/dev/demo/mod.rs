//! The demo that `quorate dev --workers N` runs. It uses the registry, allocations and connections together.
//!
//! ```text
//! shops/books  ---.
//! shops/games  ---+--> totals/0, totals/1 --> the keys visits/books, visits/games, ...
//! shops/music  ---'
//! ```
//!
//! Each shop takes a licence from a pool, and `games` also needs a GPU of its worker. A shop's owner makes up visits, and sends
//! each to the shard of `totals` that counts them.

pub(super) mod worker;

use std::{collections::BTreeMap, time::Duration};

use anyhow::Result;
use quorate::cluster::{Pool, ShardSetOptions};
use quorate_client::Client;
use quorate_core::Name;
use serde::Serialize;

use crate::output::text;

/// The named set of the shops.
const SHOPS: &str = "shops";
/// The hashed set that counts.
const TOTALS: &str = "totals";
const TOTALS_COUNT: u32 = 2;
const POOL: &str = "licences";
/// The prefix of the keys that hold the counts, by shop.
pub(super) const VISITS: &str = "visits/";

/// Creates the pool and the sets, unless an earlier run has. `timeout` applies to each call: a new cluster on a busy machine may
/// lose its leader.
///
/// # Errors
/// Fails if the cluster is unreachable, or uses the demo's names for something else.
pub(super) async fn create(client: &Client, timeout: Duration) -> Result<()> {
    let (shops, totals) = (Name::new(SHOPS)?, Name::new(TOTALS)?);
    if client.list_shard_sets().timeout(timeout).await?.value.iter().any(|set| set.name == shops) {
        return Ok(());
    }
    let capacity = [(Name::new("licence")?, 4)].into_iter().collect();
    client
        .put_pool(&Name::new(POOL)?, Pool { capacity, ..Pool::default() })
        .timeout(timeout)
        .await?;
    client
        .create_shard_set(&totals, TOTALS_COUNT, ShardSetOptions::default())
        .timeout(timeout)
        .await?;

    let set = client.create_named_shard_set(&shops, ShardSetOptions::default());
    set.pool(POOL).needs([("licence", 1)]).timeout(timeout).await?;
    client.add_shards(&shops, ["books", "music"]).timeout(timeout).await?;
    client.add_shards(&shops, ["games"]).needs([("gpu", 1)]).timeout(timeout).await?;
    client.connect_shards(SHOPS, TOTALS).timeout(timeout).await?;
    Ok(())
}

/// The visits that have been counted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(super) struct Counts {
    event: &'static str,
    visits: u64,
    shops: BTreeMap<String, u64>,
}

impl Counts {
    /// Reads the counts. Returns `None` if there are none yet, or the cluster is unreachable.
    pub(super) async fn read(client: &quorate::Client) -> Option<Self> {
        let shops = client.values::<u64>(VISITS).list().await.ok()?;
        let visits = shops.values().fold(0, |sum: u64, count| sum.saturating_add(*count));
        (visits > 0).then_some(Self { event: "counted", visits, shops })
    }

    /// Formats the counts as a human-readable line.
    pub(super) fn line(&self) -> String {
        let shops: Vec<_> =
            self.shops.iter().map(|(shop, count)| format!("{shop} {count}")).collect();
        format!("{} counted: {}", text::count(self.visits, "visit"), shops.join(", "))
    }
}
