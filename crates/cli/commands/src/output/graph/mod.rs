//! Renders a network as a graph, colored by partition.

mod svg;

use std::{collections::BTreeMap, fmt::Write as _};

use quorate_core::{Name, NetworkSpec};

pub(crate) use self::svg::svg;

/// Enough colors to distinguish neighbors. Partitions reuse them round-robin.
const COLORS: [&str; 12] = [
    "#8dd3c7", "#ffffb3", "#bebada", "#fb8072", "#80b1d3", "#fdb462", "#b3de69", "#fccde5",
    "#d9d9d9", "#bc80bd", "#ccebc5", "#ffed6f",
];

/// The partition of each process.
pub(crate) type Places = BTreeMap<Name, u32>;

fn color(partition: u32) -> &'static str {
    COLORS[partition as usize % COLORS.len()]
}

/// Renders a network in Graphviz's DOT language, with one cluster per partition.
pub(crate) fn dot(name: &Name, spec: &NetworkSpec, places: &Places) -> String {
    let mut out = String::new();
    add(&mut out, &format!("digraph \"{name}\" {{"));
    add(&mut out, "  rankdir=LR;\n  node [shape=box, style=filled];");
    let mut partitions: BTreeMap<u32, Vec<&Name>> = BTreeMap::new();
    for (process, partition) in places {
        partitions.entry(*partition).or_default().push(process);
    }
    for (partition, processes) in partitions {
        let color = color(partition);
        add(
            &mut out,
            &format!("  subgraph cluster_{partition} {{\n    label=\"{name}/{partition}\";"),
        );
        for process in processes {
            add(&mut out, &format!("    \"{process}\" [fillcolor=\"{color}\"];"));
        }
        add(&mut out, "  }");
    }
    for edge in &spec.connections {
        let crosses = places.get(&edge.from) != places.get(&edge.to);
        let style = if crosses { ", style=dashed" } else { "" };
        add(
            &mut out,
            &format!("  \"{}\" -> \"{}\" [label=\"{}\"{style}];", edge.from, edge.to, edge.rate),
        );
    }
    out.push_str("}\n");
    out
}

fn add(out: &mut String, line: &str) {
    writeln!(out, "{line}").expect("a String takes everything");
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use quorate_core::{PartitionPolicy, Process, ProcessEdge};

    use super::*;

    fn spec(edges: &[(&str, &str)]) -> NetworkSpec {
        let name = |text: &str| Name::new(text).unwrap();
        let ids: BTreeSet<&str> = edges.iter().flat_map(|(a, b)| [*a, *b]).collect();
        let process = |id: &str| Process::new(name(id), "x");
        let edge = |(a, b): &(&str, &str)| ProcessEdge { from: name(a), to: name(b), rate: 7 };
        NetworkSpec {
            processes: ids.into_iter().map(process).collect(),
            connections: edges.iter().map(edge).collect(),
            policy: PartitionPolicy::default(),
            connection: Default::default(),
        }
    }

    #[test]
    fn drawings_show_every_process_and_edge() {
        let spec = spec(&[("a", "b"), ("b", "c")]);
        let at = [("a", 0), ("b", 0), ("c", 1)];
        let places = at.map(|(id, at)| (Name::new(id).unwrap(), at)).into();
        let name = Name::new("net").unwrap();
        assert_eq!(
            dot(&name, &spec, &places),
            r##"digraph "net" {
  rankdir=LR;
  node [shape=box, style=filled];
  subgraph cluster_0 {
    label="net/0";
    "a" [fillcolor="#8dd3c7"];
    "b" [fillcolor="#8dd3c7"];
  }
  subgraph cluster_1 {
    label="net/1";
    "c" [fillcolor="#ffffb3"];
  }
  "a" -> "b" [label="7"];
  "b" -> "c" [label="7", style=dashed];
}
"##
        );
        let picture = svg(&name, &spec, &places);
        assert_eq!(picture.matches("class=\"process\"").count(), 3);
        assert_eq!(picture.matches("class=\"edge\"").count(), 2);
        assert_eq!(picture.matches("stroke-dasharray").count(), 1);
        assert!(picture.contains("net/1: 1 process"), "a legend: {picture}");
    }
}
