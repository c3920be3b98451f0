//! Finds the edges that are part of a cycle: those within a strongly connected component.

use std::collections::{BTreeMap, BTreeSet};

use petgraph::{algo::kosaraju_scc, graph::DiGraph};
use quorate_core::{Name, ProcessEdge};

pub(super) fn cyclic_edges(edges: &[ProcessEdge]) -> BTreeSet<(Name, Name)> {
    let names: BTreeSet<&Name> = edges.iter().flat_map(|edge| [&edge.from, &edge.to]).collect();
    let mut graph = DiGraph::<&Name, ()>::new();
    let nodes: BTreeMap<_, _> = names.into_iter().map(|it| (it, graph.add_node(it))).collect();
    for edge in edges {
        graph.add_edge(nodes[&edge.from], nodes[&edge.to], ());
    }
    let mut component = BTreeMap::new();
    // Not `tarjan_scc`: it recurses, and networks may be long.
    for (number, members) in kosaraju_scc(&graph).into_iter().enumerate() {
        component.extend(members.into_iter().map(|member| (graph[member], number)));
    }
    let is_cyclic = |edge: &&ProcessEdge| component[&edge.from] == component[&edge.to];
    edges.iter().filter(is_cyclic).map(|edge| (edge.from.clone(), edge.to.clone())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cyclic(edges: &[(&str, &str)]) -> Vec<String> {
        let name = |text: &str| Name::new(text).unwrap();
        let edge =
            |(from, to): &(&str, &str)| ProcessEdge { from: name(from), to: name(to), rate: 0 };
        let edges: Vec<_> = edges.iter().map(edge).collect();
        cyclic_edges(&edges).iter().map(|(from, to)| format!("{from}{to}")).collect()
    }

    #[test]
    fn edges_that_lead_back_are_found() {
        assert_eq!(cyclic(&[("a", "b"), ("b", "c"), ("a", "c")]), [""; 0]);
        let way =
            [("a", "b"), ("b", "c"), ("c", "d"), ("d", "b"), ("d", "e"), ("e", "f"), ("f", "f")];
        assert_eq!(cyclic(&way), ["bc", "cd", "db", "ff"]);
        let two = [("a", "b"), ("b", "a"), ("b", "c"), ("c", "d"), ("d", "c")];
        assert_eq!(cyclic(&two), ["ab", "ba", "cd", "dc"]);
    }

    #[test]
    fn a_long_way_is_no_problem() {
        let names: Vec<String> = (0..50_000).map(|at| format!("p{at}")).collect();
        let mut edges: Vec<(&str, &str)> =
            names.windows(2).map(|pair| (pair[0].as_str(), pair[1].as_str())).collect();
        assert_eq!(cyclic(&edges).len(), 0);
        edges.push((&names[49_999], "p0"));
        assert_eq!(cyclic(&edges).len(), 50_000);
    }
}
