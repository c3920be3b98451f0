//! Plans and explanations: as text with bars for loads, or as JSON.
//!
//! The names of the JSON fields are an interface: fields are added, never renamed.

use std::collections::BTreeMap;

use quorate_core::{
    Name, NetworkSpec, PartitionId, ProcessEdge,
    registry::plan::{
        Alternative, Explanation, GranularityLimit, Layout, Move, MoveReason, NetworkPlan,
        Obstacle, Plan, ProcessMove, Standing, Verdict,
    },
};
use serde::Serialize;
use serde_json::{Value, json};

use super::{
    Output, Table,
    cluster::NetworkRow,
    graph::Places,
    policies::HoldRow,
    quotas::size,
    text::{or_dash, percent},
};

/// Maximum number of moves shown as text; JSON has all.
const MOVES_SHOWN: usize = 50;
/// The longest bar, in characters.
const BAR: u64 = 24;

/// Draws a bar whose length is proportional to the load's share of `largest`.
fn bar(load_ppm: u64, largest: u64) -> String {
    let length = u128::from(load_ppm) * u128::from(BAR) / u128::from(largest.max(1));
    "#".repeat(usize::try_from(length).unwrap_or(0))
}

/// Formats the plan for applying a network as text.
pub(crate) fn network_text(plan: &NetworkPlan, output: Output) -> String {
    let NetworkPlan { before, after, moves, placement, .. } = plan;
    let mut out = layout_text(before, after);
    if let Some(GranularityLimit { process, share_ppm }) = &after.limited {
        let share = percent(*share_ppm);
        out += &format!(
            "\nLoads cannot be equal: process {process} alone is {share} of an average partition.\n"
        );
    }
    // In a new network every process is new, so no moves are listed.
    if !before.partitions.is_empty() && !moves.is_empty() {
        let mut table = output.sized(Table::new(first(moves)));
        table.left("PROCESS", |one| &one.process);
        table.left("FROM", |one| or_dash(one.from.as_ref()));
        table.left("TO", |one| &one.to);
        table.right("TRAFFIC", |one| traffic_change(one.gain));
        table.prose("WHY", |one| &one.reason);
        out += &format!("\n{table}{}", more(moves.len()));
    }
    out.push('\n');
    out.push_str(&plan_text(placement, output));
    out
}

fn layout_text(before: &Layout, after: &Layout) -> String {
    let largest = after.partitions.iter().map(|it| it.load_ppm).max().unwrap_or(0);
    let before: BTreeMap<_, _> = before.partitions.iter().map(|it| (&it.id, it)).collect();
    let mut table = Table::new(&after.partitions);
    table.left("PARTITION", |partition| &partition.id);
    table.right("PROCESSES", |partition| partition.processes.len());
    table.right("LOAD NOW", |partition| {
        or_dash(before.get(&partition.id).map(|now| percent(now.load_ppm)))
    });
    table.right("LOAD AFTER", |partition| percent(partition.load_ppm));
    table.left("", |partition| bar(partition.load_ppm, largest));
    table.to_string()
}

/// Returns the rows that the text shows. [`more`] counts the others.
fn first<R>(rows: &[R]) -> &[R] {
    &rows[..rows.len().min(MOVES_SHOWN)]
}

fn more(count: usize) -> String {
    match count.checked_sub(MOVES_SHOWN) {
        None | Some(0) => String::new(),
        Some(rest) => format!("and {rest} more; --output json shows all\n"),
    }
}

/// Formats a placement plan as text.
pub(crate) fn plan_text(plan: &Plan, output: Output) -> String {
    let mut out = String::new();
    let moves: Vec<(usize, &Move)> = (1..)
        .zip(&plan.waves)
        .flat_map(|(wave, moves)| moves.iter().map(move |m| (wave, m)))
        .collect();
    if moves.is_empty() && plan.rejected.is_empty() {
        out.push_str("No partition needs to move.\n");
    }
    if !moves.is_empty() {
        let mut table = output.sized(Table::new(first(&moves)));
        table.right("STEP", |(wave, _)| wave);
        table.left("PARTITION", |(_, one)| &one.partition);
        table.left("FROM", |(_, one)| or_dash(one.from.as_ref()));
        table.left("TO", |(_, one)| &one.to);
        table.right("TRAFFIC", |(_, one)| traffic_change(one.gain));
        table.prose("WHY", |(_, one)| why(one));
        out += &format!("{table}{}", more(moves.len()));
    }
    if !plan.rejected.is_empty() {
        let mut table = output.sized(Table::new(first(&plan.rejected)));
        table.left("CANNOT PLACE", |rejected| &rejected.partition);
        table.prose("WHY", |rejected| &rejected.blocked);
        let gap = if moves.is_empty() { "" } else { "\n" };
        out += &format!("{gap}{table}{}", more(plan.rejected.len()));
    }
    if !plan.after.workers.is_empty() {
        out += &format!("\n{}", workers_text(&plan.before, &plan.after));
    }
    out
}

fn workers_text(before: &Standing, after: &Standing) -> String {
    let largest = after.workers.iter().map(|it| it.load_ppm).max().unwrap_or(0);
    let before: BTreeMap<_, _> = before.workers.iter().map(|it| (&it.worker, it)).collect();
    let mut table = Table::new(&after.workers);
    table.left("WORKER", |then| &then.worker);
    table.right("PARTITIONS NOW", |then| {
        or_dash(before.get(&then.worker).map(|now| now.partitions))
    });
    table.right("AFTER", |then| then.partitions);
    table.right("LOAD NOW", |then| {
        or_dash(before.get(&then.worker).map(|now| percent(now.load_ppm)))
    });
    table.right("LOAD AFTER", |then| percent(then.load_ppm));
    table.left("", |then| bar(then.load_ppm, largest));
    table.to_string()
}

/// Formats the explanation of a partition's placement as text: its reason, and then the details.
pub(crate) fn explanation_text(
    explained: &Explanation,
    owner: Option<&Name>,
    holds: &[HoldRow],
) -> String {
    let Explanation { partition, worker, leaving, reason, traffic, load_ppm, fair_ppm, others } =
        explained;
    let place = owner.map_or("has no owner".to_owned(), |owner| format!("is on worker {owner}"));
    let why = match (reason, leaving) {
        (Some(reason), _) => format!(": {}", reason.text),
        (None, Some(_)) => ": it is moving".to_owned(),
        (None, None) => String::new(),
    };
    let mut out = format!("Partition {partition} {place}{why}.\n");
    if let Some(left_ms) = reason.as_ref().and_then(|reason| reason.left_ms) {
        out += &format!("That lasts at most {} s more.\n", left_ms.div_ceil(1_000));
    }
    if let Some(worker) = worker {
        out += &format!(
            "Cross-worker traffic: {}. Load of worker {worker}: {} of its fair share.\n",
            byte_rate(*traffic),
            percent(*load_ppm)
        );
    }
    if !others.is_empty() {
        let need = match owner {
            None => Need::Owner,
            Some(_) if load_ppm > fair_ppm => Need::Relief,
            Some(_) => Need::Nothing,
        };
        out += &format!("\n{}", others_text(others, need, holds));
    }
    out
}

/// What a partition would gain from any other worker.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Need {
    Owner,
    /// Its owner is above its fair share.
    Relief,
    Nothing,
}

fn others_text(others: &[Alternative], need: Need, holds: &[HoldRow]) -> String {
    let mut table = Table::new(others);
    table.left("OTHER WORKER", |other| &other.worker);
    table.right("LOAD THERE", |other| match other.verdict {
        Verdict::Possible { load_ppm, .. } => percent(load_ppm),
        Verdict::Blocked(_) => "-".to_owned(),
    });
    table.right("TRAFFIC", |other| match other.verdict {
        Verdict::Possible { traffic: traffic @ ..0, .. } => format!("-{}", byte_rate(traffic)),
        Verdict::Possible { traffic, .. } => format!("+{}", byte_rate(traffic)),
        Verdict::Blocked(_) => "-".to_owned(),
    });
    table.prose("WHY NOT", |other| {
        let link = holds.iter().find_map(|hold| hold.link_to(other.worker.as_str()));
        link.map_or_else(|| why_not(&other.verdict, need), str::to_owned)
    });
    table.to_string()
}

/// States only facts about the worker. What holds the partition back is its reason.
fn why_not(verdict: &Verdict, need: Need) -> String {
    match verdict {
        Verdict::Blocked(blocked) => blocked.to_string(),
        Verdict::Possible { traffic, load_ppm, over_ppm } => {
            let rate = byte_rate(*traffic);
            match (*over_ppm, *traffic) {
                _ if need == Need::Owner => "the worker has room".to_owned(),
                (1.., _) => format!(
                    "its load would exceed the balancer's limit of {}",
                    percent(load_ppm.saturating_sub(*over_ppm))
                ),
                (0, 1..) => format!("would add {rate} between workers"),
                (0, 0) if need == Need::Relief => "the worker has room".to_owned(),
                (0, 0) => "no gain: cross-worker traffic would stay the same".to_owned(),
                (0, _) => format!("the worker has room, and would save {rate} between workers"),
            }
        }
    }
}

/// Formats a gain as the change of the traffic.
fn traffic_change(gain: i64) -> String {
    match gain {
        0 => "same".to_owned(),
        1.. => format!("-{}", byte_rate(gain)),
        _ => format!("+{}", byte_rate(gain)),
    }
}

/// Formats the magnitude of a rate in bytes per second, such as `1.5 MiB/s`.
fn byte_rate(rate: i64) -> String {
    format!("{}/s", size(rate.unsigned_abs()))
}

/// Converts the plan for applying a network to JSON.
pub(crate) fn network_json(plan: &NetworkPlan) -> Value {
    let moves: Vec<Value> = plan.moves.iter().map(process_move_json).collect();
    json!({
        "before": layout_json(&plan.before),
        "after": layout_json(&plan.after),
        "moves": moves,
        "placement": plan_json(&plan.placement),
    })
}

fn layout_json(layout: &Layout) -> Value {
    let partition = |it: &quorate_core::registry::plan::PartitionLayout| {
        json!({
            "id": it.id.to_string(),
            "processes": it.processes,
            "demand": it.demand,
            "load_ppm": it.load_ppm,
        })
    };
    let partitions: Vec<Value> = layout.partitions.iter().map(partition).collect();
    let limited = layout
        .limited
        .as_ref()
        .map(|it| json!({ "process": it.process.to_string(), "share_ppm": it.share_ppm }));
    json!({
        "partitions": partitions, "deviation_ppm": layout.deviation_ppm, "limited_by": limited,
    })
}

fn process_move_json(one: &ProcessMove) -> Value {
    json!({
        "process": one.process.to_string(), "from": one.from.as_ref().map(ToString::to_string),
        "to": one.to.to_string(), "reason": one.reason.as_str(),
        "gain": one.gain, "cost": one.cost,
    })
}

/// Converts a placement plan to JSON.
pub(crate) fn plan_json(plan: &Plan) -> Value {
    let wave = |moves: &Vec<Move>| moves.iter().map(move_json).collect::<Vec<_>>();
    let record = |(key, modified): &(quorate_core::Key, quorate_core::Revision)| {
        let id = key.text();
        json!({ "kind": key.kind.to_string(), "key": id, "modified": modified.get() })
    };
    let rejected = |it: &quorate_core::registry::plan::RejectedPartition| json!({ "partition": it.partition.to_string(), "because": blocked_json(&it.blocked) });
    json!({
        "basis": plan.basis.records.iter().map(record).collect::<Vec<_>>(),
        "before": standing_json(&plan.before),
        "after": standing_json(&plan.after),
        "waves": plan.waves.iter().map(wave).collect::<Vec<_>>(),
        "rejected": plan.rejected.iter().map(rejected).collect::<Vec<_>>(),
    })
}

/// A move off a link arrives as one for traffic, which always gains.
fn why(one: &Move) -> String {
    match one.reason {
        MoveReason::Traffic if one.gain <= 0 => "the move takes connections off a dead link".into(),
        _ => one.reason.to_string(),
    }
}

fn move_json(one: &Move) -> Value {
    json!({
        "partition": one.partition.to_string(),
        "from": one.from.as_ref().map(ToString::to_string),
        "to": one.to.to_string(),
        "reason": why(one),
        "gain": one.gain,
        "cost": one.cost,
        "waits_for": one.waits_for.iter().map(ToString::to_string).collect::<Vec<_>>(),
    })
}

fn blocked_json(blocked: &Obstacle) -> Value {
    let (subject, amount) = match blocked {
        Obstacle::Label { label } => (Some(label.clone()), None),
        Obstacle::Full { partitions_max } => (None, Some(*partitions_max)),
        Obstacle::Capacity { resource, missing } => (Some(resource.to_string()), Some(*missing)),
        Obstacle::AntiAffinity { group, .. } => (Some(group.to_string()), None),
        _ => (None, None),
    };
    let (rule, text) = (blocked.as_str(), blocked.to_string());
    json!({ "rule": rule, "subject": subject, "amount": amount, "text": text })
}

fn standing_json(standing: &Standing) -> Value {
    let worker = |it: &quorate_core::registry::plan::WorkerStanding| {
        json!({
            "worker": it.worker.to_string(), "partitions": it.partitions, "load_ppm": it.load_ppm,
        })
    };
    json!({
        "workers": standing.workers.iter().map(worker).collect::<Vec<_>>(),
        "deviation_ppm": standing.deviation_ppm,
        "traffic": standing.traffic,
    })
}

/// Converts the explanation of a partition's placement to JSON.
pub(crate) fn explanation_json(explained: &Explanation) -> Value {
    let other = |other: &Alternative| {
        let worker = other.worker.to_string();
        match &other.verdict {
            Verdict::Blocked(blocked) => {
                json!({ "worker": worker, "blocked": blocked_json(blocked) })
            }
            Verdict::Possible { traffic, load_ppm, over_ppm } => json!({
                "worker": worker, "blocked": null, "traffic": traffic, "load_ppm": load_ppm,
                "over_ppm": over_ppm,
            }),
        }
    };
    let reason = explained.reason.as_ref().map(|reason| {
        json!({
            "cause": reason.cause, "text": reason.text,
            "worker": reason.worker.as_ref().map(ToString::to_string), "left_ms": reason.left_ms,
        })
    });
    json!({
        "reason": reason,
        "partition": explained.partition.to_string(),
        "worker": explained.worker.as_ref().map(ToString::to_string),
        "leaving": explained.leaving.as_ref().map(ToString::to_string),
        "traffic": explained.traffic,
        "load_ppm": explained.load_ppm,
        "fair_ppm": explained.fair_ppm,
        "others": explained.others.iter().map(other).collect::<Vec<_>>(),
    })
}

/// The internal and cross-partition traffic of one partition.
#[derive(Debug, Default, Serialize)]
struct Exchange<'a> {
    id: String,
    processes: usize,
    load_ppm: u64,
    inside_rate: u64,
    across_rate: u64,
    heaviest: Option<&'a ProcessEdge>,
}

fn exchanges<'a>(
    spec: &'a NetworkSpec,
    places: &Places,
    loads: &[(PartitionId, u64)],
) -> Vec<Exchange<'a>> {
    let mut all: BTreeMap<u32, Exchange<'a>> = BTreeMap::new();
    places.values().for_each(|at| all.entry(*at).or_default().processes += 1);
    for edge in &spec.connections {
        let (Some(from), Some(to)) = (places.get(&edge.from), places.get(&edge.to)) else {
            continue;
        };
        if from == to {
            let one = all.entry(*from).or_default();
            one.inside_rate = one.inside_rate.saturating_add(edge.rate);
            continue;
        }
        for end in [from, to] {
            let one = all.entry(*end).or_default();
            one.across_rate = one.across_rate.saturating_add(edge.rate);
            if one.heaviest.is_none_or(|other| other.rate < edge.rate) {
                one.heaviest = Some(edge);
            }
        }
    }

    let mut rows = Vec::new();
    for (id, load_ppm) in loads {
        let traffic = all.remove(&id.index()).unwrap_or_default();
        rows.push(Exchange { id: id.to_string(), load_ppm: *load_ppm, ..traffic });
    }
    rows
}

/// Formats a network's partitioning as text, with each partition's internal and cross-partition
/// traffic.
pub(crate) fn network_explained_text(
    network: &NetworkRow,
    spec: &NetworkSpec,
    places: &Places,
    loads: &[(PartitionId, u64)],
) -> String {
    let rows = exchanges(spec, places, loads);
    let mut table = Table::new(&rows);
    table.left("PARTITION", |row| &row.id);
    table.right("PROCESSES", |row| row.processes);
    table.right("LOAD", |row| percent(row.load_ppm));
    table.right("INSIDE", |row| row.inside_rate);
    table.right("ACROSS", |row| row.across_rate);
    table.left("HEAVIEST EDGE ACROSS", |row| {
        or_dash(row.heaviest.map(|edge| format!("{} -> {} {}", edge.from, edge.to, edge.rate)))
    });

    let NetworkRow { name, generation, processes, partitions, strategy, .. } = network;
    format!(
        "Network {name}, generation {generation}: {processes} processes in {partitions} partitions by \
         strategy {strategy}; {} of the traffic goes across.\n\n{table}",
        network.cut_percent()
    )
}

/// Converts a network's partitioning to JSON.
pub(crate) fn network_explained_json(
    spec: &NetworkSpec,
    places: &Places,
    loads: &[(PartitionId, u64)],
) -> Value {
    json!({ "explained": exchanges(spec, places, loads) })
}

#[cfg(test)]
mod tests {
    use quorate_core::{Name, PartitionId, registry::plan::MoveReason};

    use super::*;

    #[test]
    fn bars_are_shares_of_the_largest() {
        assert_eq!(bar(500_000, 1_000_000).len(), 12);
        assert_eq!(bar(1_000_000, 1_000_000).len(), 24);
        assert_eq!(bar(0, 0), "");
    }

    #[test]
    fn long_plans_are_cut_and_say_so() {
        let name = |text: &str| Name::new(text).unwrap();
        let one = |index| Move {
            partition: PartitionId::new(name("net"), index),
            from: None,
            to: name("w"),
            reason: MoveReason::Place,
            gain: 0,
            cost: 0,
            waits_for: Vec::new(),
        };
        let plan = Plan {
            basis: Default::default(),
            before: Standing::default(),
            after: Standing::default(),
            waves: vec![(0..60).map(one).collect()],
            rejected: Vec::new(),
        };
        let text = plan_text(&plan, Output { format: crate::output::Format::Table, wide: false });
        assert_eq!(text.lines().count(), 52);
        assert!(text.ends_with("and 10 more; --output json shows all\n"), "{text}");
        assert_eq!(plan_json(&plan)["waves"][0].as_array().unwrap().len(), 60);
    }
}
