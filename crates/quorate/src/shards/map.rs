//! Follows the routes of a set, and records in the routing table which other copy owns each shard.

use std::{collections::BTreeMap, sync::Arc};

use quorate_client::{
    Client, Error,
    internal::{view_filter, when_some},
};
use quorate_core::{
    Filter, Key, Kind, Name, RecordValue as _, Worker, WorkerState,
    streams::view::{Endpoint, Route, RouteState},
};

use super::{
    definition::{Definition, count_in, includes},
    table::Table,
};
use crate::{
    background::LogLimit,
    mirror::{Changed, LiveMirror},
};

/// The shard map, which keeps the table's remote owners current. Dropping it stops the table.
pub(super) struct Map {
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

        let map = Self { definition, own, routes, workers, table };
        map.publish(&map.routes.keys().map(|key| (key.clone(), None)).collect());
        map.find_successor();
        Ok(map)
    }

    /// Keeps the table current.
    pub(super) async fn run(mut self) {
        let mut log = LogLimit::default();
        loop {
            let followed = tokio::select! {
                changed = self.routes.next() => changed.map(|changed| self.publish(&changed)),
                changed = when_some(self.workers.as_mut().map(LiveMirror::next)) => changed.map(|changed| {
                    if !changed.is_empty() {
                        self.find_successor();
                    }
                }),
            };
            let problem = followed.err().map(|error| error.to_string());
            if let Some(error) = problem.as_ref().filter(|_| log.is_due()) {
                tracing::warn!(set = %self.definition.name, error, "cannot follow the shard map; retrying");
            }
            self.table.set_problem(problem);
        }
    }

    fn publish(&self, changed: &Changed) {
        // Each slot is written once, so a reader never finds a served shard without its owner.
        let mut shards = BTreeMap::new();
        for previous in changed.iter().filter_map(|(_, it)| Route::of(it.as_ref()?)) {
            shards.extend(previous.shards.iter().map(|number| (*number, None)));
        }
        let current = changed.iter().filter_map(|(key, _)| Route::of(self.routes.get(key)?));
        for route in current.filter(|it| includes(&self.definition, it)) {
            shards.extend(route.shards.iter().map(|number| (*number, Some(route))));
        }

        for (number, route) in shards {
            let remote =
                route.and_then(destination).filter(|it| Some(&it.worker) != self.own.as_ref());
            let parent =
                route.filter(|it| it.served_by != it.partition).map(|it| it.served_by.index());
            self.table.set_remote(number, remote.map(|it| it.address.as_str().into()));
            self.table.set_parent(number, parent);
        }
        // Last, so that new shards already lead to their parents.
        if changes_count(&self.routes, changed) {
            self.table.set_count(count_in(&self.definition, &self.routes));
        }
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

/// Returns where to send requests. An owner that is loading holds them until it serves.
pub(super) fn destination(route: &Route) -> Option<&Endpoint> {
    let accepts = matches!(route.state, RouteState::Loading | RouteState::Serving);
    route.owner.as_ref().filter(|it| accepts && !it.address.is_empty())
}

/// Returns whether routes were added or removed.
pub(super) fn changes_count(routes: &LiveMirror, changed: &Changed) -> bool {
    changed.iter().any(|(key, previous)| previous.is_some() != routes.get(key).is_some())
}
