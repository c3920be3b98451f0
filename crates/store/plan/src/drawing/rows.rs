//! Coordinate assignment: the y position of each item, chosen to keep lines short and straight.

use super::{BOX_HEIGHT, MARGIN, layers::Layers};

/// Minimum distance between the centers of adjacent boxes.
const ROW: i64 = 36;
/// Minimum distance between adjacent lines.
const LINE: i64 = 12;
/// Number of sweeps over all columns, in alternating directions.
const SWEEPS: usize = 12;

/// Returns the y coordinate of each item's center.
pub(super) fn centers(layers: &Layers) -> Vec<i64> {
    let [before, behind] = layers.neighbors();
    let mut centers = vec![0; layers.layer_of.len()];
    let distance = |one: usize, next: usize| match one.max(next) < layers.processes {
        true => ROW,
        // A line stays a little more than half a box's height away from the box's center.
        false if one.min(next) < layers.processes => BOX_HEIGHT / 2 + LINE,
        false => LINE,
    };
    for sweep in 0..SWEEPS {
        for step in 0..layers.layers.len() {
            let layer = if sweep % 2 == 0 { step } else { layers.layers.len() - 1 - step };
            let items = &layers.layers[layer];
            let wanted = items.iter().map(|item| {
                let beside = || before[*item].iter().chain(&behind[*item]);
                let sum: i64 = beside().map(|it| centers[*it]).sum();
                match i64::try_from(beside().count()) {
                    Ok(count @ 1..) => sum / count,
                    _ => centers[*item],
                }
            });
            let mut offset = 0;
            let mut offsets = vec![0];
            for pair in items.windows(2) {
                offset += distance(pair[0], pair[1]);
                offsets.push(offset);
            }
            let free: Vec<i64> =
                wanted.zip(&offsets).map(|(wanted, offset)| wanted - offset).collect();
            for ((item, at), offset) in items.iter().zip(isotonic(&free)).zip(offsets) {
                centers[*item] = at + offset;
            }
        }
    }
    let highest = centers.iter().min().copied().unwrap_or(0);
    centers.into_iter().map(|center| center - highest + MARGIN + BOX_HEIGHT / 2).collect()
}

/// Returns the nearest non-decreasing sequence (isotonic regression): adjacent values that are out
/// of order are replaced by their mean.
fn isotonic(numbers: &[i64]) -> Vec<i64> {
    // Pooled blocks, as (sum, count).
    let mut blocks: Vec<(i64, i64)> = Vec::new();
    for number in numbers {
        let mut block = (*number, 1);
        while let Some((sum, count)) = blocks.last().copied()
            && sum * block.1 > block.0 * count
        {
            blocks.pop();
            block = (sum + block.0, count + block.1);
        }
        blocks.push(block);
    }
    let mut isotonic = Vec::with_capacity(numbers.len());
    for (sum, count) in blocks {
        isotonic.extend((0..count).map(|_| sum.div_euclid(count)));
    }
    isotonic
}

#[test]
fn what_is_out_of_order_gets_the_average() {
    assert_eq!(isotonic(&[1, 5, 3, 9]), [1, 4, 4, 9]);
    assert_eq!(isotonic(&[3, 2, 1]), [2, 2, 2]);
    assert_eq!(isotonic(&[]), [0_i64; 0]);
}
