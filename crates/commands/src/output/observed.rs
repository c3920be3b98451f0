//! Rows of partitions and workers, with the loads that owners have reported.

use std::collections::BTreeMap;

use quorate_client::internal::Observations;
use quorate_json::values::WorkerRow;
use serde::Serialize;

use super::{
    Column::{self, Left, Right},
    Output, Row,
    records::{demand, percent},
    status::StatusRow,
};

/// A row with the columns OBSERVED and USAGE after its LOAD.
#[derive(Debug, Serialize)]
pub(crate) struct Observed<'a, R> {
    #[serde(flatten)]
    row: &'a R,
    observed_load_ppm: Option<u64>,
    observed_usage: BTreeMap<String, u64>,
}

/// Prints rows, with observed loads if there are any. `key` names a row in `loads`.
pub(crate) fn print<R: Row>(
    output: Output,
    rows: &[R],
    key: fn(&R) -> &str,
    loads: &Observations,
) -> anyhow::Result<()>
where
    for<'a> Observed<'a, R>: Row,
{
    if loads.is_empty() {
        return output.rows(rows);
    }
    let observed = rows.iter().map(|row| {
        let found = loads.get(key(row));
        let usage = found.iter().flat_map(|(_, usage)| usage.iter());
        let observed_usage = usage.map(|(name, amount)| (name.to_string(), amount)).collect();
        Observed { row, observed_load_ppm: found.map(|(ppm, _)| *ppm), observed_usage }
    });
    output.rows(&observed.collect::<Vec<_>>())
}

impl<R: Row> Observed<'_, R> {
    fn cells_after(&self, load: usize) -> Vec<String> {
        let mut cells = self.row.cells();
        let added =
            [self.observed_load_ppm.map_or("-".to_owned(), percent), demand(&self.observed_usage)];
        let after = load + 1;
        cells.splice(after..after, added);
        cells
    }
}

impl Row for Observed<'_, StatusRow> {
    const COLUMNS: &'static [Column] = &with_observed::<12>(StatusRow::COLUMNS, 5);
    const SPARE: &'static [&'static str] = &["FIRST", "USAGE", "DEMAND", "TARGET"];
    const ENDS_WITH_REMARK: bool = true;

    fn cells(&self) -> Vec<String> {
        self.cells_after(5)
    }
}

impl Row for Observed<'_, WorkerRow> {
    const COLUMNS: &'static [Column] = &with_observed::<10>(WorkerRow::COLUMNS, 4);
    const SPARE: &'static [&'static str] = &["CAPACITY", "LABELS", "SESSION", "USAGE"];

    fn cells(&self) -> Vec<String> {
        self.cells_after(4)
    }
}

/// Inserts the two columns after the one with the index `load`.
const fn with_observed<const N: usize>(columns: &[Column], load: usize) -> [Column; N] {
    assert!(columns.len() + 2 == N);
    let (mut all, mut at) = ([Left("USAGE"); N], 0);
    while at < columns.len() {
        all[if at > load { at + 2 } else { at }] = columns[at];
        at += 1;
    }
    all[load + 1] = Right("OBSERVED");
    all
}
