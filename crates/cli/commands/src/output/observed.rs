//! Rows of partitions and workers, with what owners have reported.

use std::collections::BTreeMap;

use quorate_client::internal::Observations;
use quorate_core::{Load, Resources};
use quorate_json::values::WorkerRow;
use serde::Serialize;

use super::{
    Column::{self, Left, Right},
    Output, Row,
    records::{demand, percent},
    status::StatusRow,
};

/// Where the columns are inserted, which is after LOAD.
const PARTITION_COLUMN: usize = 6;
const WORKER_COLUMN: usize = 5;

/// A partition with the columns OBSERVED and USAGE.
#[derive(Debug, Serialize)]
struct ObservedPartition<'a> {
    #[serde(flatten)]
    row: &'a StatusRow,
    observed_load_ppm: Option<u64>,
    observed_usage: BTreeMap<String, u64>,
}

/// A worker with the column USAGE.
#[derive(Debug, Serialize)]
struct ObservedWorker<'a> {
    #[serde(flatten)]
    row: &'a WorkerRow,
    observed_usage: BTreeMap<String, u64>,
}

/// Prints partitions, with their reported loads if there are any.
pub(crate) fn partitions(
    output: Output,
    rows: &[StatusRow],
    loads: &Observations,
) -> anyhow::Result<()> {
    if loads.is_empty() {
        return output.rows(rows);
    }
    let observed = rows.iter().map(|row| {
        let found = loads.get(&row.partition.id);
        let observed_load_ppm = found.map(|(ppm, _)| *ppm);
        ObservedPartition { row, observed_load_ppm, observed_usage: usage(found) }
    });
    output.rows(&observed.collect::<Vec<_>>())
}

/// Prints workers, with the usage of their partitions if there is any.
pub(crate) fn workers(
    output: Output,
    rows: &[WorkerRow],
    loads: &Observations,
) -> anyhow::Result<()> {
    if loads.is_empty() || (!output.is_json() && loads.values().all(|(_, usage)| usage.is_empty()))
    {
        return output.rows(rows);
    }
    let observed =
        rows.iter().map(|row| ObservedWorker { row, observed_usage: usage(loads.get(&row.name)) });
    output.rows(&observed.collect::<Vec<_>>())
}

impl Row for ObservedPartition<'_> {
    const COLUMNS: &'static [Column] =
        &inserted::<12>(StatusRow::COLUMNS, PARTITION_COLUMN, &[Right("OBSERVED"), Left("USAGE")]);
    const SPARE: &'static [&'static str] = &["FIRST", "USAGE", "DEMAND", "TARGET"];
    const ENDS_WITH_REMARK: bool = true;

    fn cells(&self) -> Vec<String> {
        let is_shard = self.row.partition.processes.is_empty();
        let load = match self.observed_load_ppm {
            Some(load_ppm) if is_shard => Load { load_ppm }.number().to_string(),
            Some(load_ppm) => percent(load_ppm),
            None => "-".to_owned(),
        };
        let mut cells = self.row.cells();
        cells.splice(PARTITION_COLUMN..PARTITION_COLUMN, [load, demand(&self.observed_usage)]);
        cells
    }
}

impl Row for ObservedWorker<'_> {
    const COLUMNS: &'static [Column] =
        &inserted::<9>(WorkerRow::COLUMNS, WORKER_COLUMN, &[Left("USAGE")]);
    const SPARE: &'static [&'static str] = &["CAPACITY", "LABELS", "SESSION", "USAGE"];

    fn cells(&self) -> Vec<String> {
        let mut cells = self.row.cells();
        cells.insert(WORKER_COLUMN, demand(&self.observed_usage));
        cells
    }
}

fn usage(found: Option<&(u64, Resources)>) -> BTreeMap<String, u64> {
    let amounts = found.iter().flat_map(|(_, usage)| usage.iter());
    amounts.map(|(name, amount)| (name.to_string(), amount)).collect()
}

/// Returns `columns` with `added` inserted at the index `first`.
const fn inserted<const N: usize>(
    columns: &[Column],
    first: usize,
    added: &[Column],
) -> [Column; N] {
    let mut all = [added[0]; N];
    let (before, rest) = all.split_at_mut(first);
    let (middle, after) = rest.split_at_mut(added.len());
    before.copy_from_slice(columns.split_at(first).0);
    middle.copy_from_slice(added);
    after.copy_from_slice(columns.split_at(first).1);
    all
}
