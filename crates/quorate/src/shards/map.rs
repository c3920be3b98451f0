//! Follows the routes of a set, and records in the routing table which other copy owns each shard.
//!
//! It follows whichever set has the name, so also one that was deleted and created again. A change costs the same in a set of any size.

use std::sync::Arc;

use quorate_client::{
    Client, Error,
    internal::{Changed, LiveMirror, view_filter, when_some},
};
use quorate_core::{
    Filter, Key, Kind, Name, Record, RecordValue as _, Worker, WorkerState,
    streams::view::{Endpoint, Route, RouteState},
};

use super::{
    Peer, ShardId,
    definition::Definition,
    table::{ListedOwner, Table},
};

/// The shard map, which keeps the table's remote owners current. Dropping it stops the table.
pub(super) struct Map {
    /// The set that last had routes, or else the expected one.
    definition: Definition,
    /// This process's worker, whose shards the owner task publishes instead.
    own: Option<Name>,
    routes: LiveMirror,
    /// The set's workers. Only a copy follows them, to know whether it has a successor.
    workers: Option<LiveMirror>,
    table: Arc<Table>,
}

impl Map {
    /// Loads the shard map and fills the table.
    pub(super) async fn open(
        client: &Client,
        definition: Definition,
        own: Option<Name>,
        table: Arc<Table>,
    ) -> Result<Self, Error> {
        let routes = LiveMirror::open(client, view_filter(Kind::Route, Some(&definition.name)));
        let workers = async {
            let key_prefix = definition.worker_prefix().into();
            let filter = Filter { kinds: vec![Kind::Worker], key_prefix, ..Filter::default() };
            match own {
                Some(_) => LiveMirror::open(client, filter).await.map(Some),
                None => Ok(None),
            }
        };
        let (routes, workers) = tokio::try_join!(routes, workers)?;

        let mut map = Self { definition, own, routes, workers, table };
        map.publish(&map.routes.keys().map(|key| (key.clone(), None)).collect());
        map.find_successor();
        Ok(map)
    }

    /// Keeps the table current.
    pub(super) async fn run(mut self) {
        loop {
            tokio::select! {
                changed = self.routes.next() => self.publish(&changed),
                changed = when_some(self.workers.as_mut().map(LiveMirror::next)) => {
                    if !changed.is_empty() {
                        self.find_successor();
                    }
                }
            }
            let problem = self.routes.problem().or_else(|| self.workers.as_ref()?.problem());
            self.table.set_problem(problem);
        }
    }

    fn publish(&mut self, changed: &Changed) {
        for (key, previous) in changed {
            let current = self.routes.get(key).and_then(shard_route);
            // Each slot is written once, so a reader never finds a served shard without its owner.
            if let Some(previous) = previous.as_ref().and_then(shard_route)
                && current.is_none_or(|current| current.is_named != previous.is_named)
            {
                self.table.unlist(&ShardId::of(&previous.partition, previous.is_named));
            }
            let Some(route) = current else { continue };

            let owner = self.owner(route);
            let parent = (route.served_by != route.partition).then(|| route.served_by.index());
            self.table.list(&ShardId::of(&route.partition, route.is_named), owner, parent);
        }

        // Last, so that new shards already lead to their parents.
        let set = set_of_routes(&self.routes);
        self.table.set_present(set.as_ref());
        if let Some(set) = set.filter(|set| *set != self.definition) {
            self.definition = set;
            self.find_successor();
        }
    }

    fn owner(&self, route: &Route) -> Option<ListedOwner> {
        let endpoint = destination(route)?;
        let peer = Peer {
            partition: route.served_by.clone(),
            epoch: route.epoch?,
            address: endpoint.address.as_str().into(),
        };
        Some(ListedOwner { peer, is_remote: Some(&endpoint.worker) != self.own.as_ref() })
    }

    fn find_successor(&self) {
        let Some((workers, own)) = self.workers.as_ref().zip(self.own.as_ref()) else { return };
        let own = Key::worker(own);
        let mut others = workers
            .keys()
            .filter(|key| **key != own)
            .filter_map(|key| Worker::of(workers.get(key)?));
        self.table.set_has_successor(
            others.any(|it| it.state == WorkerState::Active && self.definition.is_served_by(it)),
        );
    }
}

impl Drop for Map {
    fn drop(&mut self) {
        self.table.stop();
    }
}

/// Returns the set that has these routes. `None` if there are none, or they are those of a dataflow network.
fn set_of_routes(routes: &LiveMirror) -> Option<Definition> {
    let route = shard_route(routes.values().next()?)?;
    Some(Definition {
        name: route.partition.network.clone(),
        is_named: route.is_named,
        initial_count: route.initial_shard_count,
        count: route.shard_count,
        is_resized: route.shard_count != route.initial_shard_count,
    })
}

fn shard_route(record: &Record) -> Option<&Route> {
    Route::of(record).filter(|route| route.is_named || route.shard_count > 0)
}

/// Returns where to send requests. An owner that is loading holds them until it serves.
#[must_use]
pub fn destination(route: &Route) -> Option<&Endpoint> {
    let accepts = matches!(route.state, RouteState::Loading | RouteState::Serving);
    route.owner.as_ref().filter(|it| accepts && !it.address.is_empty())
}
