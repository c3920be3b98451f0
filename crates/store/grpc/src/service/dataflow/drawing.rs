//! Graph layouts of networks, for the web UI.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use quorate_core::{
    Key, KeyRange, Kind, Name, NetworkSpec, PartitionId, ProcessEdge, Record, State, Versioned,
};
use quorate_plan::drawing::{Drawing, Point, ProcessBox, box_width, draw, label};
use quorate_proto::v1;

/// The graph to lay out: node ids, and edges as (from, to, rate).
#[derive(Debug, Default)]
pub(crate) struct Graph {
    ids: Vec<String>,
    lines: Vec<(usize, usize, u64)>,
}

impl Graph {
    /// Builds the graph of a network's processes.
    pub(crate) fn of_processes(spec: &NetworkSpec) -> Self {
        let ids: Vec<_> = spec.processes.iter().map(|process| process.id.to_string()).collect();
        let numbers: BTreeMap<&Name, usize> =
            spec.processes.iter().enumerate().map(|(at, process)| (&process.id, at)).collect();
        let line = |edge: &ProcessEdge| {
            Some((*numbers.get(&edge.from)?, *numbers.get(&edge.to)?, edge.rate))
        };
        Self { ids, lines: spec.connections.iter().filter_map(line).collect() }
    }

    /// Builds the graph of a network's partitions.
    pub(crate) fn of_partitions(state: &State, network: &Name) -> Self {
        let of = |kind| KeyRange::in_network(kind, network);
        let (partitions, connections) = (of(Kind::Partition), of(Kind::Connection));
        let partitions =
            state.range(&partitions).filter_map(|(key, _)| Some(key.as_partition()?.index()));
        // Keys are sorted as text, with 10 before 2, and the boxes by number.
        let partitions: BTreeSet<u32> = partitions.collect();
        let numbers: BTreeMap<u32, usize> = partitions.into_iter().zip(0..).collect();
        let id = |index: &u32| PartitionId::new(network.clone(), *index).to_string();
        let line = |(key, found): (&Key, &Arc<Versioned<Record>>)| {
            let (ends, Record::Connection(connection)) = (key.as_connection()?, &found.value)
            else {
                return None;
            };
            let rate = connection.edges.iter().fold(0_u64, |sum, it| sum.saturating_add(it.rate));
            Some((*numbers.get(&ends.from)?, *numbers.get(&ends.to)?, rate))
        };
        let connections = state.range(&connections).filter_map(line).collect();
        Self { ids: numbers.keys().map(id).collect(), lines: connections }
    }

    /// Computes the layout. Slow for large graphs.
    pub(crate) fn draw(self) -> v1::DrawNetworkResponse {
        let labels: Vec<_> = self.ids.iter().map(|id| label(id)).collect();
        let widths: Vec<_> = labels.iter().map(|label| box_width(label)).collect();
        let ends: Vec<_> = self.lines.iter().map(|(from, to, _)| (*from, *to)).collect();
        let Drawing { width, height, boxes, lines } = draw(&widths, &ends);
        let boxes = self.ids.iter().zip(labels).zip(boxes);
        let boxes = boxes.map(|((id, label), at)| {
            let ProcessBox { corner: Point { x, y }, width, height } = at;
            let [x, y, width, height] = [x, y, width, height].map(pixels);
            v1::DrawnBox { id: id.clone(), x, y, width, height, label }
        });
        let drawn = self.lines.iter().zip(lines).map(|((from, to, rate), points)| v1::DrawnLine {
            from: self.ids[*from].clone(),
            to: self.ids[*to].clone(),
            rate: *rate,
            points: points.iter().flat_map(|it| [pixels(it.x), pixels(it.y)]).collect(),
        });
        v1::DrawNetworkResponse {
            header: None,
            width: pixels(width),
            height: pixels(height),
            boxes: boxes.collect(),
            lines: drawn.collect(),
        }
    }
}

/// Clamps a length to its wire type. Layouts have no negative lengths.
fn pixels(length: i64) -> u32 {
    u32::try_from(length).unwrap_or(if length < 0 { 0 } else { u32::MAX })
}

#[cfg(test)]
mod tests {
    use quorate_core::{
        Command,
        fixtures::{accept, chain, empty_state, name},
    };

    use super::*;

    #[test]
    fn lines_join_the_right_partitions_when_numbers_have_two_digits() {
        let mut state = empty_state();
        let mut network = chain("m", 12);
        network.spec.connections.truncate(2);
        // Processes are sorted by id: p0, p1, p10, p11, p2, and so on.
        accept(&mut state, &Command::ApplyNetwork(network));

        let graph = Graph::of_partitions(&state, &name("m"));
        let ends = graph.lines.iter().map(|(from, to, _)| [&graph.ids[*from], &graph.ids[*to]]);
        assert_eq!(ends.collect::<Vec<_>>(), [["m/0", "m/1"], ["m/1", "m/4"]]);
    }
}
