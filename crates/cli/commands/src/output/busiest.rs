//! The rows of `network top`: a network's processes by load, and what they wait for. Pure.

use std::{cmp::Reverse, collections::BTreeMap, sync::Arc};

use quorate_core::{
    ConnectionId, Key, LoadId, Name, Partition, PartitionId, PartitionState, PlacedProcess,
    ProcessThroughput, Record, RecordValue as _, Throughput, Versioned, internal::logical_id,
};
use quorate_worker::internal::Lag;
use serde::Serialize;

use super::{
    Row, Table,
    quotas::size,
    text::{dash_if_empty, or_dash},
};

/// The runtime metrics of one process.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub(crate) struct BusyRow {
    process: String,
    partition: String,
    worker: Option<String>,
    instances: u32,
    /// The share of time that its instances are busy, in parts per million. Here and below, `None`
    /// means that nothing was reported.
    load_ppm: Option<u64>,
    handled_per_second: Option<f64>,
    /// Messages queued for this process.
    waiting: Option<u64>,
    /// Messages that this process has sent and that are still in flight.
    unfinished: Option<u64>,
    oldest_ms: Option<u64>,
    /// The utilization of its fullest send window to another partition, in parts per million.
    window_ppm: Option<u64>,
    /// The input of a file source that is unread or in flight.
    lag_bytes: Option<u64>,
    /// The messages of a stream source that are unread or in flight.
    lag_messages: Option<u64>,
    /// The downstream processes that currently apply backpressure to it.
    waits_for: Vec<String>,
    /// The problems reported for this process.
    problems: Vec<String>,
}

/// Adds the lag of sources to the rows.
pub(crate) fn add_lag(rows: &mut [BusyRow], lag: &BTreeMap<String, Lag>) {
    for row in rows {
        match lag.get(&row.process) {
            Some(Lag::Bytes(bytes)) => row.lag_bytes = Some(*bytes),
            Some(Lag::Messages(count)) => row.lag_messages = Some(*count),
            _ => {}
        }
    }
}

/// Adds problems, by process, to the rows. Returns the lines that show all problems below the table.
pub(crate) fn add_problems(
    rows: &mut [BusyRow],
    mut problems: BTreeMap<String, Vec<String>>,
) -> String {
    let mut lines = String::new();
    for row in rows {
        row.problems.extend(problems.remove(&row.process).unwrap_or_default());
        // Show a problem of a whole sharded process only once, on its first shard.
        let logical = Name::new(&row.process).ok().and_then(|id| problems.remove(logical_id(&id)));
        row.problems.extend(logical.unwrap_or_default());
        lines.extend(
            row.problems
                .iter()
                .map(|problem| format!("! {}: {}\n", row.process, super::escape::line(problem))),
        );
    }
    if lines.is_empty() { lines } else { format!("\n{lines}") }
}

/// Builds the rows of a network, sorted by descending load, then by descending queue length.
pub(crate) fn busiest(
    network: &Name,
    records: &BTreeMap<Key, Arc<Versioned<Record>>>,
) -> Vec<BusyRow> {
    let partitions = records.iter().filter_map(|(key, record)| {
        let id = key.as_partition().filter(|id| id.network == *network)?;
        Some((id, Partition::of(&record.value)?))
    });
    let partitions: Vec<(PartitionId, &Partition)> = partitions.collect();
    let place = |(id, partition): &(PartitionId, &Partition)| {
        partition.processes.iter().map(|it| (it.id.clone(), id.index())).collect::<Vec<_>>()
    };
    let places: BTreeMap<Name, u32> = partitions.iter().flat_map(place).collect();
    let window = |from: u32, to: &Name| {
        let to = places.get(to).copied().filter(|to| *to != from)?;
        let id = LoadId::Connection(ConnectionId { network: network.clone(), from, to });
        match records.get(&Key::load(&id)).map(|record| &record.value) {
            Some(Record::Load(load)) => Some(load.load_ppm),
            _ => None,
        }
    };
    let mut rows = Vec::new();
    for (id, partition) in &partitions {
        let seen = records.get(&Key::throughput(id));
        let seen =
            seen.and_then(|record| <Throughput as quorate_core::RecordValue>::of(&record.value));
        for placed in &partition.processes {
            let seen = seen.and_then(|seen| seen.process(&placed.id));
            rows.push(row(id, partition, placed, seen, |to| window(id.index(), to)));
        }
    }
    rows.sort_by_key(|row| (Reverse(row.load_ppm), Reverse(row.waiting), row.process.clone()));
    rows
}

fn row(
    id: &PartitionId,
    partition: &Partition,
    placed: &PlacedProcess,
    seen: Option<&ProcessThroughput>,
    window: impl Fn(&Name) -> Option<u64>,
) -> BusyRow {
    let sent = || seen.into_iter().flat_map(|seen| &seen.sent);
    BusyRow {
        problems: Vec::from_iter(
            (partition.state == PartitionState::Releasing)
                .then(|| format!("partition {id} is releasing")),
        ),
        process: placed.id.to_string(),
        partition: id.to_string(),
        worker: partition.owner.as_ref().map(|owner| owner.worker.to_string()),
        instances: placed.parallelism,
        load_ppm: seen.map(ProcessThroughput::load_ppm),
        handled_per_second: seen.map(|seen| per_second(seen.rate_milli(seen.handled))),
        waiting: seen.map(|seen| seen.waiting),
        unfinished: seen.map(|_| sent().map(|edge| edge.unfinished).sum()),
        oldest_ms: sent().map(|edge| edge.oldest_ms).max(),
        window_ppm: sent().filter_map(|edge| window(&edge.to)).max(),
        lag_bytes: None,
        lag_messages: None,
        waits_for: sent().filter(|edge| edge.is_full).map(|edge| edge.to.to_string()).collect(),
    }
}

/// Converts a rate in thousandths to a number truncated to one decimal.
#[expect(clippy::cast_precision_loss, reason = "rates are rounded")]
fn per_second(milli: u64) -> f64 {
    (milli / 100) as f64 / 10.0
}

impl Row for BusyRow {
    fn columns(table: &mut Table<'_, Self>) {
        let percent = |ppm: u64| format!("{}%", ppm / 10_000);
        let seconds = |ms: u64| format!("{}.{} s", ms / 1_000, ms % 1_000 / 100);

        table.left("PROCESS", |row| &row.process);
        table.left("WORKER", |row| or_dash(row.worker.as_ref()));
        table.right("INSTANCES", |row| row.instances);
        table.right("BUSY", |row| or_dash(row.load_ppm.map(percent)));
        table.right("MESSAGES/S", |row| or_dash(row.handled_per_second));
        table.right("WAITING", |row| or_dash(row.waiting));
        table.right("UNFINISHED", |row| or_dash(row.unfinished));
        table.right("OLDEST", |row| or_dash(row.oldest_ms.map(seconds)));
        table.right("WINDOW", |row| or_dash(row.window_ppm.map(percent)));
        table.right("LAG", |row| row.lag_bytes.map_or_else(|| or_dash(row.lag_messages), size));
        table.left("WAITS FOR", |row| dash_if_empty(&row.waits_for.join(" ")));
        table.optional(&["UNFINISHED", "WINDOW", "WORKER"]);
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::{
        Command, EdgeThroughput,
        fixtures::{accept, every_kind, name, partition},
    };

    use super::*;
    use crate::output::table::cells;

    #[test]
    fn who_is_busy_comes_first_and_says_for_whom_it_waits() {
        let mut state = every_kind();
        let process = |id: &str, busy_us, is_full| ProcessThroughput {
            process: name(id),
            instances: 1,
            interval_ms: 10_000,
            busy_us,
            handled: 1_234,
            arrived: 0,
            waiting: 3,
            sent: vec![EdgeThroughput {
                to: name("p2"),
                messages: 1_234,
                bytes: 0,
                unfinished: 40,
                oldest_ms: 2_345,
                is_full,
            }],
        };
        let seen = |it| Arc::new(Throughput { processes: vec![it] });
        let seen = vec![
            (partition("n/0"), seen(process("p0", 1_000_000, false))),
            (partition("n/1"), seen(process("p1", 9_500_000, true))),
        ];
        accept(&mut state, &Command::ReportThroughput { seen });
        let records = state.records().map(|(key, record)| (key.clone(), record.clone())).collect();
        let rows = busiest(&name("n"), &records);
        let cells: Vec<String> = rows.iter().map(|row| cells(row).join(" ")).collect();
        assert_eq!(
            cells,
            [
                "p1 b 1 95% 123.4 3 40 2.3 s - - p2",
                "p0 a 1 10% 123.4 3 40 2.3 s - - -",
                "p2 - 1 - - - - - - - -",
            ]
        );
    }
}
