//! Layer assignment: the column of each process, and dummy points where lines cross the columns in
//! between.

use std::collections::{BTreeMap, BTreeSet};

/// A line that spans more columns than this gets no dummy points and may pass behind boxes.
/// Otherwise a long network would have more points than processes.
pub(super) const SPAN_MAX: usize = 40;
/// Maximum number of dummy points. Lines that would exceed it get none.
const POINTS_MAX: usize = 200_000;

/// The layered graph. Its items are all processes, followed by the dummy points of lines.
#[derive(Debug, Clone)]
pub(super) struct Layers {
    /// The items of each layer, from top to bottom.
    pub(super) layers: Vec<Vec<usize>>,
    /// The layer of each item.
    pub(super) layer_of: Vec<usize>,
    /// The number of items that are processes.
    pub(super) processes: usize,
    /// The links between items of adjacent layers, as (left, right).
    pub(super) links: Vec<(usize, usize)>,
    /// The route of each edge.
    pub(super) routes: Vec<Route>,
}

/// The route of an edge through the layers.
#[derive(Debug, Clone)]
pub(super) struct Route {
    pub(super) from: usize,
    pub(super) to: usize,
    /// The dummy points, in the direction of the edge.
    pub(super) between: Vec<usize>,
}

impl Layers {
    pub(super) fn new(processes: usize, edges: &[(usize, usize)]) -> Self {
        let mut layer_of = depths(processes, edges);
        let (mut links, mut routes) = (Vec::new(), Vec::new());
        for (from, to) in edges.iter().copied() {
            let backwards = layer_of[from] > layer_of[to];
            let (left, right) = if backwards { (to, from) } else { (from, to) };
            let (first, last) = (layer_of[left] + 1, layer_of[right]);
            let mut between = Vec::new();
            let points_left = POINTS_MAX - (layer_of.len() - processes);
            if first <= last && last - first < SPAN_MAX.min(points_left + 1) {
                let mut before = left;
                for layer in first..last {
                    let point = layer_of.len();
                    layer_of.push(layer);
                    links.push((before, point));
                    between.push(point);
                    before = point;
                }
                links.push((before, right));
            }
            if backwards {
                between.reverse();
            }
            routes.push(Route { from, to, between });
        }
        let mut layers = vec![Vec::new(); layer_of.iter().max().map_or(0, |most| most + 1)];
        for (item, layer) in layer_of.iter().enumerate() {
            layers[*layer].push(item);
        }
        Self { layers, layer_of, processes, links, routes }
    }

    /// Returns each item's neighbors in the previous layer and in the next one.
    pub(super) fn neighbors(&self) -> [Vec<Vec<usize>>; 2] {
        let mut before = vec![Vec::new(); self.layer_of.len()];
        let mut behind = before.clone();
        for (left, right) in &self.links {
            before[*right].push(*left);
            behind[*left].push(*right);
        }
        [before, behind]
    }
}

/// Returns each process's layer: its longest path from a source. A process without inputs is placed
/// directly before its earliest receiver. A cycle is entered where it is first reached, and its
/// back edge is ignored.
fn depths(processes: usize, edges: &[(usize, usize)]) -> Vec<usize> {
    let mut waits: BTreeMap<usize, usize> = (0..processes).map(|process| (process, 0)).collect();
    let mut next = vec![Vec::new(); processes];
    for (from, to) in edges.iter().copied().filter(|(from, to)| from != to) {
        *waits.entry(to).or_default() += 1;
        next[from].push(to);
    }
    let free = waits.iter().filter(|(_, count)| **count == 0);
    let free: Vec<usize> = free.map(|(process, _)| *process).collect();
    let mut ready: BTreeSet<usize> = free.iter().copied().collect();
    let mut reached: BTreeMap<usize, usize> = BTreeMap::new();
    let mut depths = vec![0; processes];
    loop {
        let entered = || reached.first_key_value().or_else(|| waits.first_key_value());
        let Some(process) = ready.pop_first().or_else(|| entered().map(|(process, _)| *process))
        else {
            break;
        };
        waits.remove(&process);
        depths[process] = reached.remove(&process).unwrap_or(0);
        for to in &next[process] {
            let Some(count) = waits.get_mut(to) else { continue };
            *count -= 1;
            if *count == 0 {
                ready.insert(*to);
            }
            let seen = reached.entry(*to).or_default();
            *seen = (*seen).max(depths[process] + 1);
        }
    }
    for process in free {
        let first = next[process].iter().map(|to| depths[*to]).min().unwrap_or(0);
        depths[process] = first.saturating_sub(1);
    }
    depths
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_is_behind_all_that_send_to_it() {
        assert_eq!(depths(3, &[(0, 1), (1, 2), (0, 2)]), [0, 1, 2]);
        assert_eq!(depths(3, &[(2, 1), (1, 0)]), [2, 1, 0]);
    }

    #[test]
    fn who_gets_nothing_stands_before_the_first_that_it_sends_to() {
        assert_eq!(depths(4, &[(0, 1), (1, 2), (3, 2)]), [0, 1, 2, 1]);
    }

    #[test]
    fn cycles_are_entered_where_they_are_reached() {
        assert_eq!(depths(4, &[(2, 1), (1, 0), (0, 1), (0, 3)]), [2, 1, 0, 3]);
        assert_eq!(depths(2, &[(0, 1), (1, 0)]), [0, 1]);
    }

    #[test]
    fn a_long_line_has_a_point_in_each_column_between() {
        let layers = Layers::new(4, &[(0, 1), (1, 2), (2, 3), (0, 3), (3, 0)]);
        assert_eq!(layers.routes[3].between, [4, 5]);
        assert_eq!(layers.routes[4].between, [7, 6], "backwards");
        assert_eq!(layers.links.len(), 3 + 3 + 3);
    }
}
