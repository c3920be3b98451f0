//! Follows the owners of the partitions of a set or network, for the `map` events.
//!
//! The routes describe themselves, so the map also follows a set that is created again. Changes are coalesced until they are
//! taken. Memory is bounded by the number of partitions, and the work by the number of changes.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::select_all;
use quorate::internal::destination;
use quorate_client::{
    Client, Error,
    internal::{LiveMirror, view_filter},
};
use quorate_core::{Epoch, Key, Kind, Name, RecordValue as _, streams::view::Route};
use quorate_platform::log;

use super::{
    mode::Mode,
    protocol::{Event, Owner, StandbyEntry},
};

/// The maps that the program has asked for.
pub(super) struct OwnerMaps(Vec<OwnerMap>);

/// The routes of one set or network, and what the program knows of them.
struct OwnerMap {
    name: Name,
    routes: LiveMirror,
    /// The number of shards of a hashed set. It stays while the set does not exist.
    count: Option<u32>,
    is_named: bool,
    /// The entries that the program has, or `None` before its first map.
    sent: Option<BTreeMap<Key, Owner>>,
    dirty: BTreeSet<Key>,
}

impl OwnerMaps {
    /// Loads the routes of what the program serves, if it wants them, and of other sets. None needs to exist yet.
    pub(super) async fn open(
        client: &Client,
        own: Option<&Mode>,
        others: &[Name],
    ) -> Result<Self, Error> {
        let mut maps = Vec::new();
        if let Some(mode) = own {
            let map = OwnerMap::open(client, mode.name()).await?;
            maps.push(OwnerMap { count: mode.count(), is_named: mode.is_named(), ..map });
        }
        for name in others {
            if maps.iter().any(|map| map.name == *name) {
                continue;
            }
            let map = OwnerMap::open(client, name).await?;
            if map.dirty.is_empty() {
                log::warn!(set = %name, "the set of --map-of has no shards, or does not exist yet");
            }
            maps.push(map);
        }
        Ok(Self(maps))
    }

    /// Waits until a map may have changed. Cancel safe.
    pub(super) async fn changed(&mut self) {
        if self.0.is_empty() {
            return std::future::pending().await;
        }
        let (_, first, _) = select_all(self.0.iter_mut().map(|map| Box::pin(map.changed()))).await;
        // Otherwise a set that keeps changing would hold up the later ones.
        self.0.rotate_left(first + 1);
    }

    /// Returns an event for each map that has changed since the last call. The first call returns all maps.
    pub(super) fn take(&mut self) -> Vec<Event> {
        self.0.iter_mut().filter_map(OwnerMap::take).collect()
    }
}

impl OwnerMap {
    async fn open(client: &Client, name: &Name) -> Result<Self, Error> {
        let routes = LiveMirror::open(client, view_filter(Kind::Route, Some(name))).await?;
        let dirty = routes.keys().cloned().collect();
        Ok(Self { name: name.clone(), routes, count: None, is_named: false, sent: None, dirty })
    }

    /// Waits until the map may have changed. Logs and retries failures. Cancel safe.
    async fn changed(&mut self) {
        let changed = self.routes.next().await;
        self.dirty.extend(changed.into_iter().map(|(key, _)| key));
    }

    /// Returns the entries that have changed since the last call, if any have. The first call returns all, even if there are none.
    fn take(&mut self) -> Option<Event> {
        let is_first = self.sent.is_none();
        let sent = self.sent.get_or_insert_default();
        let mut owners = Vec::new();
        for key in std::mem::take(&mut self.dirty) {
            let previous = sent.remove(&key);
            let Some(route) = self.routes.get(&key).and_then(Route::of) else {
                owners.extend(previous.map(removed));
                continue;
            };

            self.count = Some(route.shard_count).filter(|count| *count > 0);
            self.is_named = route.is_named;
            let current = entry(route);
            if previous.as_ref() != Some(&current) {
                owners.push(current.clone());
            }
            sent.insert(key, current);
        }
        (is_first || !owners.is_empty()).then(|| Event::Map {
            set: self.name.to_string(),
            shards: self.count,
            named: self.is_named,
            owners,
        })
    }
}

/// During a resize, a new shard has its parent's owner.
fn entry(route: &Route) -> Owner {
    let owner = destination(route);
    let is_split = route.served_by == route.partition;
    let standbys = route.standbys.iter().filter(|_| is_split).map(|standby| StandbyEntry {
        worker: standby.worker.to_string(),
        address: standby.address.clone(),
        ready: standby.is_ready,
    });
    Owner {
        partition: route.partition.to_string(),
        shard: route.shards.first().copied(),
        name: route.is_named.then(|| route.partition.name().into_owned()),
        worker: owner.map(|owner| owner.worker.to_string()),
        address: owner.map(|owner| owner.address.clone()),
        token: owner.and(route.epoch).map(Epoch::token),
        standbys: standbys.collect(),
        removed: false,
    }
}

fn removed(previous: Owner) -> Owner {
    let removed = previous.name.is_some() || previous.shard.is_some();
    Owner { worker: None, address: None, token: None, standbys: Vec::new(), removed, ..previous }
}

#[cfg(test)]
mod tests {
    use quorate_core::{MemberId, ShardSetOptions, fixtures::name};
    use quorate_testkit::{
        SimCluster,
        internal::{cancelling, simulated},
    };

    use super::*;

    async fn until_count(map: &mut OwnerMap, count: u32) {
        while !matches!(map.take(), Some(Event::Map { shards, .. }) if shards == Some(count)) {
            cancelling("a change", async || map.changed().await).await;
        }
    }

    #[tokio::test(crate = "simulated")]
    async fn the_count_follows_a_resize_and_a_new_set_after_a_reconnect() {
        let mut cluster = SimCluster::serving(1).await;
        let set = name("s");
        let mut map = OwnerMap::open(&cluster.client(), &set).await.unwrap();
        cluster.crash(MemberId(1));
        cluster.restart(MemberId(1)).await.unwrap();

        let client = cluster.client();
        let service = cluster.program().connect();
        let shards = service.shards("s", 2).resizable().serve_at("a").await.unwrap();
        until_count(&mut map, 2).await;
        service.shards("s", 4).resize().await.unwrap();
        until_count(&mut map, 4).await;

        shards.leave().await;
        client.delete_shard_set(&set).await.unwrap();
        client.create_shard_set(&set, 3, ShardSetOptions::default()).await.unwrap();
        until_count(&mut map, 3).await;
    }
}
