//! The pieces of the strategy, on random graphs.

use proptest::{collection::vec, prelude::*};

use super::{rng::Rng, *};
use crate::partitioning::loads::WHOLE;

/// A graph with loads of up to three resources, some of them 0, and edges of any weight.
fn graphs() -> impl Strategy<Value = Graph> {
    (2..60_u32, 1..4_usize).prop_flat_map(|(count, resources)| {
        let loads = vec(0..100_i64, count as usize * resources);
        let pairs = vec((0..count, 0..count, 1..1_000_i64), 0..200);
        (loads, pairs).prop_map(move |(mut loads, mut pairs)| {
            pairs.retain(|(one, other, _)| one != other);
            for resource in 0..resources {
                let total: i64 = loads.iter().skip(resource).step_by(resources).sum();
                let of_resource = loads.iter_mut().skip(resource).step_by(resources);
                of_resource.for_each(|load| *load = *load * WHOLE / total.max(1));
            }
            Graph::build(count, resources, loads, &pairs)
        })
    })
}

fn drawn(graph: &Graph, parts: u32, seed: u64) -> Vec<u32> {
    let mut rng = Rng::new(seed);
    (0..graph.len()).map(|_| rng.below(parts)).collect()
}

/// What all edges weigh.
fn weight(graph: &Graph) -> i64 {
    let of = |vertex| graph.neighbors(vertex).iter().map(|(_, weight)| weight).sum::<i64>();
    (0..graph.len()).map(of).sum::<i64>() / 2
}

proptest! {
    #[test]
    fn every_edge_stands_at_both_ends_once(graph in graphs()) {
        for vertex in 0..graph.len() {
            let mut seen = std::collections::BTreeSet::new();
            for (neighbor, weight) in graph.neighbors(vertex) {
                prop_assert!(*neighbor != vertex && seen.insert(neighbor));
                let back = graph.neighbors(*neighbor).iter().find(|(other, _)| *other == vertex);
                prop_assert_eq!(back.map(|(_, weight)| weight), Some(weight));
            }
        }
    }

    #[test]
    fn a_contraction_has_the_loads_and_what_goes_between(graph in graphs(), seed in any::<u64>()) {
        let groups = drawn(&graph, 5, seed);
        let coarse = graph.contract(&groups, 5);
        prop_assert_eq!(coarse.totals(), graph.totals());
        let limits = Limits::of(5, &[], Tolerance::default());
        let parts = Parts::new(&graph, &limits, groups);
        prop_assert_eq!(weight(&coarse), parts.cut());
        for part in 0..5 {
            prop_assert_eq!(coarse.loads(part), parts.loads(part));
        }
    }

    #[test]
    fn groups_keep_to_the_cap_and_to_parts(graph in graphs(), seed in any::<u64>()) {
        let parts = drawn(&graph, 3, seed);
        let goal = Goal::vertices(&graph, 4);
        let levels = Levels::of(&graph, Some(&parts), goal, &mut Rng::new(seed));
        let (coarsest, of) = (levels.coarsest(&graph), levels.parts_of_coarsest(&parts));
        let limits = Limits::of(3, &[], Tolerance::default());
        let (fine, coarse) = (Parts::new(&graph, &limits, parts), Parts::new(coarsest, &limits, of));
        prop_assert_eq!(fine.cut(), coarse.cut());
        for part in 0..3 {
            prop_assert_eq!(fine.loads(part), coarse.loads(part));
        }
        let single = (0..graph.len()).map(|vertex| graph.size(vertex)).max().unwrap_or(0);
        let largest = (0..coarsest.len()).map(|vertex| coarsest.size(vertex)).max().unwrap_or(0);
        prop_assert!(largest <= goal.size_max.max(single));
    }

    #[test]
    fn nothing_makes_it_worse_and_the_books_are_right(graph in graphs(), seed in any::<u64>()) {
        let limits = Limits::of(4, &[], Tolerance::default());
        let mut parts = Parts::new(&graph, &limits, drawn(&graph, 4, seed));
        for step in 0..4 {
            let before = (parts.excess(), parts.cut());
            if step % 2 == 0 {
                repair(&mut parts);
                prop_assert!(parts.excess() <= before.0);
            } else {
                refine(&mut parts, effort(&graph), &mut Rng::new(seed));
                prop_assert!((parts.excess(), parts.cut()) <= before);
            }
            let of: Vec<u32> = (0..graph.len()).map(|vertex| parts.of(vertex)).collect();
            let fresh = Parts::new(&graph, &limits, of);
            for part in 0..4 {
                prop_assert_eq!(fresh.loads(part), parts.loads(part));
                prop_assert_eq!(fresh.members(part), parts.members(part));
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(16))]
    #[test]
    fn perturbation_makes_nothing_worse(graph in graphs(), seed in any::<u64>()) {
        let limits = Limits::of(4, &[], Tolerance::default());
        let mut parts = Parts::new(&graph, &limits, drawn(&graph, 4, seed));
        fill_empty(&mut parts);
        let before = (parts.excess(), parts.cut());
        let filled = (0..4).filter(|part| parts.members(*part) > 0).count();
        perturb(&mut parts, &mut Rng::new(seed));
        prop_assert!((parts.excess(), parts.cut()) <= before);
        prop_assert_eq!((0..4).filter(|part| parts.members(*part) > 0).count(), filled);
    }
}

/// Processes with these loads, every two of them with traffic between them.
fn pairs_of(loads: &[i64]) -> Graph {
    let total: i64 = loads.iter().sum();
    let count = u32::try_from(loads.len()).unwrap();
    let pairs: Vec<_> = (0..count).step_by(2).map(|one| (one, one + 1, 1_000)).collect();
    Graph::build(count, 1, loads.iter().map(|load| load * WHOLE / total).collect(), &pairs)
}

#[test]
fn coarse_loads_do_not_tear_apart_what_talks_for_the_last_bit_of_balance() {
    // Of 200 in two parts: 107 and 93 with both pairs torn apart, 109 and 91 with none.
    let (graph, strict) = (pairs_of(&[55, 36, 57, 52]), Multilevel::default());
    let limits = Limits::of(2, &[], strict.tolerance);
    let best = strict.best(&graph, &limits, &mut Rng::new(1)).unwrap();
    assert!(best.excess() > 0 && best.cut() == 2_000);
    let loosened = strict.loosened(&best).expect("single processes are large");
    let limits = Limits::of(2, &[], loosened.tolerance);
    let best = loosened.best(&graph, &limits, &mut Rng::new(1)).unwrap();
    assert_eq!((best.excess(), best.cut()), (0, 0));
}

#[test]
fn a_process_beyond_the_limit_by_itself_loosens_it_for_nobody() {
    let loads: Vec<i64> = std::iter::once(300).chain([1; 99]).collect();
    let (graph, strict) = (pairs_of(&loads), Multilevel::default());
    let limits = Limits::of(4, &[], strict.tolerance);
    let best = strict.best(&graph, &limits, &mut Rng::new(1)).unwrap();
    assert!(best.excess() > 0);
    let loosened = strict.loosened(&best).map_or(strict.tolerance, |loosened| loosened.tolerance);
    assert_eq!(loosened.above_ppm, strict.tolerance.above_ppm);
}

#[test]
fn a_hub_knows_what_it_is_connected_to() {
    let spokes: Vec<_> = (1..200).map(|leaf| (0, leaf, i64::from(leaf))).collect();
    let graph = Graph::build(200, 1, vec![WHOLE / 200; 200], &spokes);
    let limits = Limits::of(3, &[], Tolerance::default());
    let mut parts = Parts::new(&graph, &limits, (0..200).map(|vertex| vertex % 3).collect());
    let mut rng = Rng::new(5);
    for _ in 0..1_000 {
        parts.shift(rng.below(200), rng.below(3));
    }
    for to in 0..3 {
        let (inside, outside) = parts.connections(0, to);
        let to_part = |part| {
            let leaves = (1..200).filter(|leaf| parts.of(*leaf) == part);
            leaves.map(i64::from).sum::<i64>()
        };
        assert_eq!((inside, outside), (to_part(parts.of(0)), to_part(to)));
    }
}
