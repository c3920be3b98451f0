//! Rows of partitions, with what their owners have reported.

use std::fmt::Display;

use quorate_client::internal::Observations;
use quorate_core::{
    Load, OwnerState, Partition, PartitionId, Replicas, Resources,
    streams::view::{Route, RouteState},
};
use quorate_json::values::PartitionRow;
use serde::Serialize;
use serde_json::{Value, json};

use super::{
    Row, Table,
    records::constraints,
    text::{self, amounts, or_dash, percent},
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
    partition: PartitionRow,
    #[serde(flatten)]
    reported: Reported,
    /// `None` if no partition of the list has a reported load.
    #[serde(flatten)]
    observed: Option<Observed>,
}

/// The load and the usage that a partition's owner has reported.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
struct Observed {
    observed_load_ppm: Option<u64>,
    observed_usage: Resources,
}

impl StatusRow {
    pub(crate) fn new(id: &PartitionId, partition: &Partition, route: Option<&Route>) -> Self {
        let mut reported = Reported::new(route);
        // A deleted partition has no route, but its owner may still run it.
        reported.status =
            reported.status.or(partition.owner.as_ref().map(|_| OwnerState::Serving.as_str()));
        Self { partition: PartitionRow::new(id, partition), reported, observed: None }
    }

    /// Formats the reported load: a share of its network's, or for a shard a number in the unit of its set.
    fn observed_load(&self) -> Option<String> {
        let load_ppm = self.observed.as_ref()?.observed_load_ppm?;
        Some(if self.is_shard() {
            Load { load_ppm }.number().to_string()
        } else {
            percent(load_ppm)
        })
    }

    fn is_shard(&self) -> bool {
        self.partition.processes.is_empty()
    }

    /// A shard has no processes, and so no share of a network's load.
    fn unless_shard(&self, cell: impl Display) -> String {
        or_dash((!self.is_shard()).then_some(cell))
    }
}

/// Adds the reported loads to the rows, if there are any.
pub(crate) fn add_observed(rows: &mut [StatusRow], loads: &Observations) {
    if loads.is_empty() {
        return;
    }
    for row in rows {
        let (observed_load_ppm, usage) = loads.get(&row.partition.id).cloned().unzip();
        row.observed =
            Some(Observed { observed_load_ppm, observed_usage: usage.unwrap_or_default() });
    }
}

impl Row for StatusRow {
    fn columns(table: &mut Table<'_, Self>) {
        table.id("ID", |row| text::id(&row.partition.id));
        table.left("STATE", |row| row.partition.state);
        table.left("OWNER", |row| or_dash(row.partition.owner.as_ref()));
        table.left("TOKEN", |row| or_dash(row.partition.token));
        table.left("TARGET", |row| or_dash(row.partition.target.as_ref()));
        table.right("LOAD", |row| row.unless_shard(percent(row.partition.load_ppm)));
        if table.rows.iter().any(|row| row.observed.is_some()) {
            table.right("OBSERVED", |row| or_dash(row.observed_load()));
            table.left("USAGE", |row| {
                or_dash(row.observed.as_ref().map(|observed| amounts(&observed.observed_usage)))
            });
        }
        table.left("DEMAND", |row| {
            let PartitionRow { demand, requires, apart, .. } = &row.partition;
            amounts(demand) + &constraints(requires, None, &apart.join(" "))
        });
        table.right("PROCESSES", |row| row.unless_shard(row.partition.processes.len()));
        table.left("FIRST", |row| {
            row.unless_shard(text::shorten(&row.partition.processes.join(" ")))
        });
        table.prose("STATUS", |row| row.reported.remark().unwrap_or_default());
        table.optional(&["FIRST", "USAGE", "DEMAND", "TARGET"]);
        table.remark("STATUS");
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use quorate_core::fixtures::name;

    use super::*;
    use crate::output::table::cells;

    #[test]
    fn a_partition_is_a_row() {
        let partition = PartitionRow {
            id: "net/0".into(),
            network: "net".into(),
            processes: vec!["p1".into(), "p2".into()],
            demand: [(name("cpu_millis"), 1500)].into_iter().collect(),
            load_ppm: 333_333,
            owner: None,
            epoch: None,
            state: "unassigned",
            parallelism: BTreeMap::new(),
            session: None,
            target: None,
            requires: [("zone".to_owned(), "a".to_owned())].into(),
            apart: vec!["g".into(), "h".into()],
            token: None,
        };
        let row = StatusRow { partition, reported: Reported::default(), observed: None };
        assert_eq!(
            cells(&row),
            [
                "net/0",
                "unassigned",
                "-",
                "-",
                "-",
                "33.3%",
                "cpu_millis=1500 on zone=a apart g h",
                "2",
                "p1 p2",
                ""
            ]
        );
    }
}
