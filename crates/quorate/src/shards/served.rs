//! What a client remembers of a set that it serves or has served, for its readiness and its node's stop.

use std::{sync::Arc, time::Duration};

use quorate_client::{Client, Error, FoundWorker};
use quorate_core::{Name, internal::network_key};

use super::{definition::Definition, events::Events, table::Table};

/// A set that this process serves or has served.
#[derive(Debug)]
pub(crate) struct ServedSet {
    pub(super) definition: Definition,
    pub(super) worker: Name,
    /// `None` for a set with `load` and `save`. Others have state only if the host reads their events.
    pub(super) events: Option<Arc<Events>>,
    pub(super) table: Arc<Table>,
    /// How long the other copies may take to release another shard.
    pub(crate) timeout: Duration,
}

pub(super) fn pause_key(set: &Name) -> String {
    network_key(&set, "stopping")
}

impl ServedSet {
    pub(crate) fn is_ready(&self) -> bool {
        self.table.is_ready()
    }

    pub(crate) fn has_state(&self) -> bool {
        self.events.as_ref().is_none_or(|events| events.has_reader())
    }

    pub(crate) fn pause_key(&self) -> String {
        pause_key(&self.definition.name)
    }

    pub(crate) async fn has_others(&self, client: &Client) -> Result<bool, Error> {
        let present = self.table.present().borrow().clone();
        let set = present.as_ref().unwrap_or(&self.definition);
        Ok(client.list_workers().without_loads().local().await?.value.iter().any(
            |FoundWorker { name, worker: it, .. }| {
                *name != self.worker && it.value.session.is_some() && set.is_served_by(&it.value)
            },
        ))
    }

    pub(crate) async fn owned(&self, client: &Client) -> Result<usize, Error> {
        let partitions = client.list_partitions(Some(&self.definition.name)).local().await?.value;
        Ok(partitions.iter().filter(|(_, it)| it.value.owner.is_some()).count())
    }
}
