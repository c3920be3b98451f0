//! Renders a network as SVG: boxes colored by partition, arrows as wide as their traffic, and a
//! legend.

use std::{collections::BTreeMap, fmt::Write as _};

use quorate_core::{Name, NetworkSpec};
use quorate_plan::drawing::{
    Drawing, PADDING, Point, ProcessBox, box_width, draw, label, text_width,
};

use super::{Places, add, color};
use crate::output::text;

/// How far an edge curves outwards when both ends have the same x coordinate, in pixels.
const BULGE: i64 = 30;
/// The maximum and minimum stroke width, in tenths of a pixel.
const STROKE: (u64, u64) = (45, 10);
/// The maximum number of partitions in the legend.
const NAMED_MAX: usize = 40;
/// Height of a line of the legend, and width of an entry.
const LEGEND: (i64, i64) = (20, 230);
/// The margin around the picture, in pixels.
const MARGIN: i64 = 20;

/// Renders a network as an SVG document.
pub(crate) fn svg(name: &Name, spec: &NetworkSpec, places: &Places) -> String {
    let numbers: BTreeMap<&Name, usize> =
        spec.processes.iter().enumerate().map(|(number, process)| (&process.id, number)).collect();
    let labels: Vec<String> = spec.processes.iter().map(|it| label(it.id.as_str())).collect();
    let widths: Vec<i64> = labels.iter().map(|label| box_width(label)).collect();
    let edges = spec
        .connections
        .iter()
        .filter_map(|edge| Some((edge, (*numbers.get(&edge.from)?, *numbers.get(&edge.to)?))));
    let (edges, ends): (Vec<_>, Vec<_>) = edges.unzip();
    let Drawing { width, height, boxes, lines } = draw(&widths, &ends);

    let legend = Legend::of(name, places, width);
    let (width, height) = (width.max(legend.width), height + legend.height);
    let mut out = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {width} {height}\" width=\"{width}\" \
         height=\"{height}\" font-family=\"ui-monospace, monospace\" font-size=\"11\">\n<title>{name}</title>\n\
         <defs><marker id=\"arrow\" viewBox=\"0 0 8 8\" refX=\"7\" refY=\"4\" markerWidth=\"8\" markerHeight=\"8\" \
         markerUnits=\"userSpaceOnUse\" orient=\"auto\"><path d=\"M0 0 L8 4 L0 8 z\" fill=\"#555\"/></marker></defs>\n\
         <rect width=\"100%\" height=\"100%\" fill=\"#fff\"/>\n{}<g transform=\"translate(0 {})\">\n",
        legend.text, legend.height
    );
    let most = edges.iter().map(|edge| edge.rate).max().unwrap_or(0).max(1);
    for (edge, line) in edges.iter().zip(&lines) {
        let dash = match places.get(&edge.from) == places.get(&edge.to) {
            true => "",
            false => " stroke-dasharray=\"5 3\"",
        };
        let stroke = STROKE.1
            + (STROKE.0 - STROKE.1) * (edge.rate / most.div_ceil(1_000)).min(1_000) / 1_000;
        add(
            &mut out,
            &format!(
                "<path class=\"edge\" d=\"{}\" fill=\"none\" stroke=\"#555\" stroke-opacity=\"0.7\" \
                 stroke-width=\"{}.{}\"{dash} marker-end=\"url(#arrow)\"><title>{} to {}: {} bytes/s</title></path>",
                path(line),
                stroke / 10,
                stroke % 10,
                edge.from,
                edge.to,
                edge.rate
            ),
        );
    }
    for ((process, label), at) in spec.processes.iter().zip(&labels).zip(&boxes) {
        let partition = places.get(&process.id).copied().unwrap_or(0);
        let ProcessBox { corner: Point { x, y }, width, height } = at;
        add(
            &mut out,
            &format!(
                "<g class=\"process\"><title>{} in {name}/{partition}</title><rect x=\"{x}\" y=\"{y}\" \
                 width=\"{width}\" height=\"{height}\" rx=\"4\" fill=\"{}\" stroke=\"#333\"/>\
                 <text x=\"{}\" y=\"{}\">{label}</text></g>",
                process.id,
                color(partition),
                x + PADDING,
                y + height / 2 + 4
            ),
        );
    }
    out.push_str("</g>\n</svg>\n");
    out
}

/// Converts a polyline to SVG path data, as curves that start and end horizontally.
fn path(line: &[Point]) -> String {
    let Some(first) = line.first() else { return String::new() };
    let mut path = format!("M{} {}", first.x, first.y);
    for pair in line.windows(2) {
        let (from, to) = (pair[0], pair[1]);
        let (one, other) = match from.x == to.x {
            true => (from.x + BULGE, from.x + BULGE),
            false => ((from.x + to.x) / 2, (from.x + to.x) / 2),
        };
        write!(path, " C{one} {} {other} {} {} {}", from.y, to.y, to.x, to.y)
            .expect("a String takes everything");
    }
    path
}

/// The legend above the picture, which explains the colors and line styles.
struct Legend {
    text: String,
    width: i64,
    height: i64,
}

impl Legend {
    fn of(name: &Name, places: &Places, width: i64) -> Self {
        let mut processes: BTreeMap<u32, u64> = BTreeMap::new();
        for partition in places.values() {
            *processes.entry(*partition).or_default() += 1;
        }
        let all = text::count(places.len() as u64, "process");
        let parts = text::count(processes.len() as u64, "partition");
        let head = format!("{name}: {all} in {parts}. Dashed: from one partition to another");
        let (line, entry) = LEGEND;
        let width = width.max(text_width(&head) + 2 * MARGIN);
        let in_line = ((width - 2 * MARGIN) / entry).max(1);
        let mut out = String::new();
        let write = |out: &mut String, x: i64, y: i64, text: &str| {
            add(out, &format!("<text x=\"{x}\" y=\"{y}\">{text}</text>"));
        };
        write(&mut out, MARGIN, MARGIN + 4, &head);
        let mut below = MARGIN + line;
        let (mut at, rest) = (0, processes.len().saturating_sub(NAMED_MAX));
        for (partition, count) in processes.into_iter().take(NAMED_MAX) {
            let (x, y) = (MARGIN + at % in_line * entry, MARGIN + line + at / in_line * line);
            let fill = color(partition);
            add(
                &mut out,
                &format!(
                    "<rect x=\"{x}\" y=\"{}\" width=\"12\" height=\"12\" fill=\"{fill}\" stroke=\"#333\"/>",
                    y - 6
                ),
            );
            let count = text::count(count, "process");
            write(&mut out, x + 18, y + 4, &format!("{name}/{partition}: {count}"));
            (at, below) = (at + 1, y + line);
        }
        if rest > 0 {
            write(
                &mut out,
                MARGIN,
                below + 4,
                &format!("and {}", text::count(rest as u64, "more partition")),
            );
            below += line;
        }
        Self { text: out, width, height: below }
    }
}
