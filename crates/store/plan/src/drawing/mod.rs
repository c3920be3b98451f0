//! Layered graph layout of a network's processes and edges.
//!
//! ```text
//! edges --layers--> columns, and points where lines pass them --order--> few crossings --rows--> short lines
//! ```
//!
//! The method is that of Sugiyama, Tagawa and Toda, "Methods for Visual Understanding of
//! Hierarchical System Structures" (1981). Invariants: boxes do not overlap, and a line passes
//! behind no box unless it spans more than 40 columns, or all lines together pass more than 200,000.
//! Must not know the text in the boxes.

mod label;
mod layers;
mod order;
mod rows;

pub use self::label::{PADDING, box_width, label, text_width};
use self::layers::{Layers, Route};

/// Height of a box.
const BOX_HEIGHT: i64 = 24;
/// Space between two columns, for the lines.
const GAP: i64 = 70;
/// Space around the whole drawing.
const MARGIN: i64 = 20;

/// A position in a drawing, in pixels from the top left corner.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Point {
    /// The distance from the left edge.
    pub x: i64,
    /// The distance from the top edge.
    pub y: i64,
}

/// The box of a process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProcessBox {
    /// The top left corner.
    pub corner: Point,
    /// The width, in pixels.
    pub width: i64,
    /// The height, in pixels.
    pub height: i64,
}

/// The layout of a network.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Drawing {
    /// The total width, in pixels.
    pub width: i64,
    /// The total height, in pixels.
    pub height: i64,
    /// The box of each process.
    pub boxes: Vec<ProcessBox>,
    /// The line of each edge, from sender to receiver. Consecutive points are joined by a curve
    /// with horizontal tangents at both ends.
    pub lines: Vec<Vec<Point>>,
}

/// Lays out processes with the given minimum `widths`. `edges` refer to processes by index.
#[must_use]
pub fn draw(widths: &[i64], edges: &[(usize, usize)]) -> Drawing {
    let mut layers = Layers::new(widths.len(), edges);
    order::minimize_crossings(&mut layers);
    let centers = rows::centers(&layers);
    let columns = columns(&layers, widths);
    let sides = |item: usize| columns[layers.layer_of[item]];
    let boxes = (0..widths.len()).map(|process| {
        let (left, right) = sides(process);
        let corner = Point { x: left, y: centers[process] - BOX_HEIGHT / 2 };
        ProcessBox { corner, width: right - left, height: BOX_HEIGHT }
    });
    let line = |route: &Route| {
        let at = |item: usize, x: i64| Point { x, y: centers[item] };
        let (from, to) = (route.from, route.to);
        if from == to {
            let (x, y) = (sides(from).1, centers[from]);
            return vec![Point { x, y: y - BOX_HEIGHT / 4 }, Point { x, y: y + BOX_HEIGHT / 4 }];
        }
        // A backward edge leaves on the left and arrives on the right. Within a column, both ends
        // are on the right.
        let backwards = layers.layer_of[from] > layers.layer_of[to];
        let ahead = layers.layer_of[from] < layers.layer_of[to];
        let mut points = vec![at(from, if backwards { sides(from).0 } else { sides(from).1 })];
        for point in &route.between {
            let (left, right) = sides(*point);
            let (first, then) = if backwards { (right, left) } else { (left, right) };
            points.extend([at(*point, first), at(*point, then)]);
        }
        points.push(at(to, if ahead { sides(to).0 } else { sides(to).1 }));
        points
    };
    let (boxes, lines) = (boxes.collect(), layers.routes.iter().map(line).collect());
    let width = columns.last().map_or(0, |(_, right)| *right) + MARGIN;
    let height = centers.iter().max().map_or(0, |lowest| lowest + BOX_HEIGHT / 2) + MARGIN;
    Drawing { width, height, boxes, lines }
}

/// Returns the left and right x coordinates of each column.
fn columns(layers: &Layers, widths: &[i64]) -> Vec<(i64, i64)> {
    let mut left = MARGIN;
    let column = |layer: &Vec<usize>| {
        let width = layer.iter().filter_map(|item| widths.get(*item)).max().copied().unwrap_or(0);
        let column = (left, left + width);
        left = column.1 + GAP;
        column
    };
    layers.layers.iter().map(column).collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Whether a line goes through the box of somebody else, at one of the places where it is straight.
    fn passes(line: &[Point], others: &[ProcessBox]) -> bool {
        let inside = |point: &Point, it: &ProcessBox| {
            let (right, below) = (it.corner.x + it.width, it.corner.y + it.height);
            (it.corner.x..=right).contains(&point.x) && (it.corner.y..=below).contains(&point.y)
        };
        line.iter().any(|point| others.iter().any(|it| inside(point, it)))
    }

    #[test]
    fn lines_that_need_not_cross_do_not() {
        let drawing = draw(&[10; 4], &[(0, 3), (1, 2)]);
        let ys: Vec<_> = drawing.boxes.iter().map(|it| it.corner.y).collect();
        assert_eq!((ys[0], ys[1]), (ys[3], ys[2]));
        assert!(drawing.lines.iter().all(|line| line[0].y == line[1].y), "{drawing:?}");
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]
        #[test]
        fn boxes_are_apart_and_lines_avoid_them(
            count in 1_usize..30,
            ends in prop::collection::vec((0_usize..30, 0_usize..30), 0..60),
        ) {
            let edges: Vec<_> = ends.into_iter().map(|(from, to)| (from % count, to % count)).collect();
            let drawing = draw(&vec![50; count], &edges);
            prop_assert_eq!((drawing.boxes.len(), drawing.lines.len()), (count, edges.len()));
            for (at, one) in drawing.boxes.iter().enumerate() {
                prop_assert!(one.corner.x + one.width <= drawing.width);
                prop_assert!(one.corner.y >= 0 && one.corner.y + one.height <= drawing.height);
                for other in &drawing.boxes[..at] {
                    let apart = (one.corner.y - other.corner.y).abs() > BOX_HEIGHT;
                    prop_assert!(one.corner.x != other.corner.x || apart);
                }
            }
            for ((from, to), line) in edges.iter().zip(&drawing.lines) {
                let others = drawing.boxes.iter().enumerate().filter(|(at, _)| at != from && at != to);
                let others: Vec<_> = others.map(|(_, it)| *it).collect();
                prop_assert!(!passes(line, &others), "{:?} passes a box", (from, to));
            }
        }
    }
}
