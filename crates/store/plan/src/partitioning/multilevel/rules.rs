//! Enforces the conflict constraints (labels and anti-affinity) on a partitioning.
//!
//! Parts are first computed without the constraints. Conflicting vertices then move to the part
//! that they are best connected to, and the parts are refined with moves that respect the
//! constraints. If processes require different values of a label, each part is first claimed for
//! one value: as many parts per value as its processes fill.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet, BinaryHeap},
};

use super::{
    effort, fill_empty, graph::Graph, limits::Limits, parts::Parts, refine::refine, repair::repair,
    rng::Rng,
};
use crate::partitioning::{
    constrained::{ConstrainedAssigner, NoPlace, PartialAssignment},
    tags::{Tag, TagKey},
    view::NetworkView,
};

/// Repairs a partitioning so that it satisfies the conflict constraints.
pub(super) fn enforce_constraints(
    graph: &Graph,
    limits: &Limits,
    view: &NetworkView<'_>,
    of: Vec<u32>,
    rng: &mut Rng,
) -> Result<Vec<u32>, NoPlace> {
    let homes: Vec<Option<u32>> = of.into_iter().map(Some).collect();
    let of = assign_conflicting(graph, limits, view, &homes)?;
    let mut parts = Parts::new(graph, limits, of).with_constraints(view);
    repair(&mut parts);
    refine(&mut parts, effort(graph), rng);
    fill_empty(&mut parts);
    Ok(parts.into_of())
}

/// Assigns parts to the vertices with conflicts, keeping them in their `homes` where possible.
/// Unassigned vertices without conflicts go to limbo, the part after the last.
pub(super) fn assign_conflicting(
    graph: &Graph,
    limits: &Limits,
    view: &NetworkView<'_>,
    homes: &[Option<u32>],
) -> Result<Vec<u32>, NoPlace> {
    let partitions = u32::try_from(limits.target.len()).unwrap_or(u32::MAX);
    let home = |home: &Option<u32>| home.filter(|home| *home < partitions);
    let order = view.tagged();
    let mut of: Vec<u32> = homes.iter().map(|it| home(it).unwrap_or(partitions)).collect();
    order.iter().for_each(|vertex| of[*vertex as usize] = partitions);
    let with_limbo = limits.with_limbo();
    let partial = PartialParts(Parts::new(graph, &with_limbo, of));
    let claims = claims(graph, limits, view, homes);
    let first_order = order.clone();
    let assigned = ConstrainedAssigner { view, partitions, first_order, order, homes, claims }
        .assign(&partial)?;
    Ok(assigned.0.into_of())
}

/// Parts with some vertices still in limbo.
#[derive(Clone)]
struct PartialParts<'a>(Parts<'a>);

impl PartialAssignment for PartialParts<'_> {
    type Rank = Rank;

    fn rank(&self, vertex: u32, part: u32) -> Rank {
        rank(&self.0, vertex, part, self.0.connections(vertex, part).1)
    }

    fn fullness(&self, part: u32) -> i128 {
        self.0.surplus(part).into()
    }

    fn resources(&self) -> usize {
        self.0.graph.resources()
    }

    fn put(&mut self, vertex: u32, part: u32) {
        self.0.shift(vertex, part);
    }
}

type Rank = (bool, i64, i64, Reverse<u32>);

/// Ranks a part for an unassigned vertex: the best connected part with enough capacity wins, and
/// ties go to the most free capacity.
pub(super) fn rank(parts: &Parts<'_>, vertex: u32, part: u32, connection: i64) -> Rank {
    let headroom = -parts.surplus(part);
    let fits = headroom >= parts.graph.size(vertex);
    (fits, if fits { connection } else { 0 }, headroom, Reverse(part))
}

/// Returns the label values that each part is claimed for.
fn claims(
    graph: &Graph,
    limits: &Limits,
    view: &NetworkView<'_>,
    homes: &[Option<u32>],
) -> BTreeSet<(u32, Tag)> {
    let tagged = view.numbers().flat_map(|it| view.tags(it).iter().map(move |tag| (*tag, it)));
    let is_label = |tag: Tag| matches!(view.tag_keys()[tag.key as usize], TagKey::Label(_));
    let mut tagged: Vec<(Tag, u32)> = tagged.filter(|(tag, _)| is_label(*tag)).collect();
    tagged.sort_unstable();

    let count = limits.target.len();
    let whole: i64 = limits.target.iter().sum();
    let average = (whole / i64::try_from(count).unwrap_or(i64::MAX).max(1)).max(1);
    let mut claims = BTreeSet::new();
    for of_label in tagged.chunk_by(|a, b| a.0.key == b.0.key) {
        claim(graph, count, average, homes, of_label, &mut claims);
    }
    claims
}

/// Claims parts for the values of one label. A part goes to the value with the most load in it, as
/// long as enough parts remain for the other values.
fn claim(
    graph: &Graph,
    count: usize,
    average: i64,
    homes: &[Option<u32>],
    tagged: &[(Tag, u32)],
    claims: &mut BTreeSet<(u32, Tag)>,
) {
    let mut totals: BTreeMap<Tag, i64> = BTreeMap::new();
    let mut loads: BTreeMap<(u32, Tag), i64> = BTreeMap::new();
    for &(tag, vertex) in tagged {
        *totals.entry(tag).or_default() += graph.size(vertex);
        if let Some(home) = homes[vertex as usize].filter(|home| (*home as usize) < count) {
            *loads.entry((home, tag)).or_default() += graph.size(vertex);
        }
    }
    let mut needs = parts_needed(totals, count, average);
    let mut needed: usize = needs.values().sum();
    let mut free = count;
    let mut loads: Vec<(i64, u32, Tag)> =
        loads.into_iter().map(|((part, tag), load)| (load, part, tag)).collect();
    loads.sort_unstable_by_key(|(load, part, tag)| (Reverse(*load), *part, *tag));
    let mut claimed = BTreeSet::new();
    for (_, part, tag) in loads {
        let own = needs.entry(tag).or_default();
        if claimed.contains(&part) || (*own == 0 && free <= needed) {
            continue;
        }
        claimed.insert(part);
        claims.insert((part, tag));
        free -= 1;
        needed -= usize::from(*own > 0);
        *own = own.saturating_sub(1);
    }
}

/// Returns how many parts the vertices of each tag fill: at least 1 each, and in total no more than
/// exist.
fn parts_needed(totals: BTreeMap<Tag, i64>, count: usize, average: i64) -> BTreeMap<Tag, usize> {
    let rounded = |load: i64| usize::try_from((load + average / 2) / average).unwrap_or(0);
    let need = |(tag, load)| (rounded(load).clamp(1, count), tag);
    let mut needs: BinaryHeap<(usize, Tag)> = totals.into_iter().map(need).collect();
    for _ in count..needs.iter().map(|(need, _)| need).sum() {
        let Some(mut most) = needs.peek_mut().filter(|most| most.0 > 1) else { break };
        most.0 -= 1;
    }
    needs.into_iter().map(|(need, tag)| (tag, need)).collect()
}
