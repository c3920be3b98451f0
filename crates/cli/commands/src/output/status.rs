//! Rows of partitions, with what their owners have reported.

use quorate_core::{
    Epoch, OwnerState, Partition, PartitionId, Replicas,
    streams::view::{Route, RouteState},
};
use quorate_json::values::PartitionRow;
use serde::Serialize;
use serde_json::{Value, json};

use super::{
    Column::{self, Prose},
    Row,
};

/// Whether a partition is really served.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub(crate) struct Reported {
    /// `None` if the partition has no owner, and was not given back.
    status: Option<&'static str>,
    error: Option<String>,
    /// The partition that has its keys, and the address of that one's owner.
    served_by: Option<String>,
    address: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    standbys: Vec<Value>,
    #[serde(skip)]
    copies: Option<String>,
}

impl Reported {
    pub(crate) fn new(route: Option<&Route>) -> Self {
        let Some(route) = route else { return Self::default() };
        let destination = Self {
            served_by: Some(route.served_by.to_string()),
            address: route.owner.as_ref().map(|it| it.address.clone()).filter(|it| !it.is_empty()),
            copies: Some(copies_of_route(route)).filter(|it| !it.is_empty()),
            ..Self::default()
        };
        // The other fields describe the partition itself, and a new shard has no copy until its parent splits.
        if route.served_by != route.partition {
            return destination;
        }

        let state = match route.state {
            RouteState::Unowned => None,
            RouteState::Failed => Some(OwnerState::Failed),
            _ if route.is_loaded => Some(OwnerState::Serving),
            _ => Some(OwnerState::Loading),
        };
        let standbys =
            route.standbys.iter().map(|it| json!({ "worker": it.worker, "ready": it.is_ready }));
        Self {
            status: state.map(OwnerState::as_str),
            error: Some(route.error.clone()).filter(|it| !it.is_empty()),
            standbys: standbys.collect(),
            ..destination
        }
    }

    /// Describes the status, unless the partition is plainly served or plainly unowned.
    pub(crate) fn remark(&self) -> Option<String> {
        self.of_owner()
            .into_iter()
            .chain(self.copies.clone())
            .reduce(|one, other| format!("{one}; {other}"))
    }

    fn of_owner(&self) -> Option<String> {
        match (self.status?, &self.error) {
            (status, Some(error)) if status == OwnerState::Failed.as_str() => {
                Some(format!("{status}: {error}"))
            }
            (status, Some(error)) => Some(format!("{status}, last error: {error}")),
            (status, None) => (status != OwnerState::Serving.as_str()).then(|| status.to_owned()),
        }
    }
}

/// Describes the standbys of a partition, and its part in a resize.
pub(crate) fn copies(replicas: &Replicas) -> String {
    let standbys = replicas.standbys.iter().map(|it| {
        let (state, leaving) = (
            if it.is_ready { "ready" } else { "catching up" },
            if it.is_leaving { ", leaving" } else { "" },
        );
        format!("standby {} ({state}{leaving})", it.worker)
    });
    let others = [
        (!replicas.error.is_empty()).then(|| format!("a standby failed on {}", replicas.error)),
        replicas.splits_into.map(|count| format!("is to split for {count} shards")),
        replicas.parent.map(|parent| format!("waits for shard {parent} to split")),
    ];
    standbys.chain(others.into_iter().flatten()).collect::<Vec<_>>().join(", ")
}

fn copies_of_route(route: &Route) -> String {
    if route.served_by != route.partition {
        let owner = route.owner.as_ref().map(|it| format!(" on {}", it.worker)).unwrap_or_default();
        return format!("served by {}{owner} until that splits", route.served_by);
    }
    let mut replicas = Replicas::default();
    replicas.standbys.clone_from(&route.standbys);
    replicas.error.clone_from(&route.standby_error);
    replicas.splits_into = route.is_splitting.then_some(route.shard_count);
    copies(&replicas)
}

/// A row of `partition list`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct StatusRow {
    #[serde(flatten)]
    pub(crate) partition: PartitionRow,
    /// The fencing token of the newest grant.
    token: Option<i64>,
    #[serde(flatten)]
    reported: Reported,
}

impl StatusRow {
    pub(crate) fn new(id: &PartitionId, partition: &Partition, route: Option<&Route>) -> Self {
        let mut reported = Reported::new(route);
        // A deleted partition has no route, but its owner may still run it.
        reported.status =
            reported.status.or(partition.owner.as_ref().map(|_| OwnerState::Serving.as_str()));
        Self {
            partition: PartitionRow::new(id, partition),
            token: partition.epoch.map(Epoch::token),
            reported,
        }
    }
}

impl Row for StatusRow {
    const COLUMNS: &'static [Column] = &{
        let mut all = [Prose("STATUS"); PartitionRow::COLUMNS.len() + 1];
        all.split_at_mut(PartitionRow::COLUMNS.len()).0.copy_from_slice(PartitionRow::COLUMNS);
        all
    };
    const SPARE: &'static [&'static str] = PartitionRow::SPARE;
    const ENDS_WITH_REMARK: bool = true;

    fn cells(&self) -> Vec<String> {
        let mut cells = self.partition.cells();
        cells.push(self.reported.remark().unwrap_or_default());
        cells
    }
}
