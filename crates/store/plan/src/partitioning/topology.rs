//! The topological order of a network that may have cycles.
//!
//! Invariants: a process comes after every process that it receives from, unless the two are on a
//! common cycle; ties go to the lower number. There is no recursion, so a chain of any length needs
//! constant stack depth.
//!
//! Source: A. Kahn, "Topological sorting of large networks", CACM 1962.

use std::{cmp::Reverse, collections::BinaryHeap};

use petgraph::{algo::kosaraju_scc, graph::DiGraph};

use crate::partitioning::view::NetworkView;

/// Returns all processes in topological order, with cycles condensed.
///
/// The members of a strongly connected component are adjacent and sorted by number, and the
/// component is ordered among the others by its lowest number. O((n + m) log n).
#[must_use]
pub fn topological_order(view: &NetworkView<'_>) -> Vec<u32> {
    Condensation::of(view).order
}

/// A network whose cycles are condensed: its strongly connected components in topological order.
pub(crate) struct Condensation {
    order: Vec<u32>,
    /// The lowest process number in each process's component.
    lead: Vec<u32>,
}

impl Condensation {
    pub(crate) fn of(view: &NetworkView<'_>) -> Self {
        let components = Components::of(view);
        Self { order: condensed_order(view, &components), lead: components.lead }
    }

    /// Iterates over the members of each component, sorted by number. No component is empty.
    pub(crate) fn components(&self) -> impl Iterator<Item = &[u32]> {
        self.order.chunk_by(|one, next| self.are_together(*one, *next))
    }

    /// Returns whether two processes are the same or on a common cycle.
    pub(crate) fn are_together(&self, one: u32, other: u32) -> bool {
        self.lead[one as usize] == self.lead[other as usize]
    }
}

fn condensed_order(view: &NetworkView<'_>, components: &Components) -> Vec<u32> {
    let mut waits_for = vec![0_usize; components.lead.len()];
    for edge in view.edges() {
        let (from, to) = (components.lead_of(edge.from), components.lead_of(edge.to));
        if from != to {
            waits_for[to as usize] += 1;
        }
    }
    let is_ready =
        |number: &u32| components.lead_of(*number) == *number && waits_for[*number as usize] == 0;
    let mut ready: BinaryHeap<_> = view.numbers().filter(is_ready).map(Reverse).collect();
    let mut order = Vec::with_capacity(components.lead.len());
    while let Some(Reverse(lead)) = ready.pop() {
        let members = components.members(lead);
        order.extend_from_slice(members);
        for edge in members.iter().flat_map(|member| view.edges_from(*member)) {
            let next = components.lead_of(edge.to);
            if next == lead {
                continue;
            }
            waits_for[next as usize] -= 1;
            if waits_for[next as usize] == 0 {
                ready.push(Reverse(next));
            }
        }
    }
    order
}

/// The strongly connected components. Each is identified by its lead, the member with the lowest
/// number.
struct Components {
    /// The lead of each process's component.
    lead: Vec<u32>,
    /// All processes, sorted by (lead, number).
    by_lead: Vec<u32>,
    /// Each lead's offset in `by_lead`; meaningless for other processes.
    starts: Vec<usize>,
}

impl Components {
    fn of(view: &NetworkView<'_>) -> Self {
        let lead = leads(view);
        let mut by_lead: Vec<u32> = view.numbers().collect();
        by_lead.sort_unstable_by_key(|number| (lead[*number as usize], *number));
        let mut starts = vec![0; lead.len()];
        for (at, number) in by_lead.iter().enumerate() {
            if lead[*number as usize] == *number {
                starts[*number as usize] = at;
            }
        }
        Self { lead, by_lead, starts }
    }

    fn lead_of(&self, process: u32) -> u32 {
        self.lead[process as usize]
    }

    /// Returns the members of a component. The lead has the lowest number, so it comes first.
    fn members(&self, lead: u32) -> &[u32] {
        let rest = &self.by_lead[self.starts[lead as usize]..];
        let end = rest.iter().position(|number| self.lead_of(*number) != lead);
        &rest[..end.unwrap_or(rest.len())]
    }
}

/// Returns the lowest number in each process's component. Avoids `tarjan_scc`, which recurses.
fn leads(view: &NetworkView<'_>) -> Vec<u32> {
    let graph = DiGraph::<(), ()>::from_edges(view.edges().iter().map(|edge| (edge.from, edge.to)));
    let mut lead: Vec<u32> = view.numbers().collect();
    for component in kosaraju_scc(&graph) {
        let lowest = component.iter().map(|member| lead[member.index()]).min().unwrap_or_default();
        for member in component {
            lead[member.index()] = lowest;
        }
    }
    lead
}
