//! Crossing minimization: orders the items within each column.

use super::layers::Layers;

/// Number of sweeps over all columns, in alternating directions.
const SWEEPS: usize = 16;
/// Fixed-point scale of the barycenters.
const BARYCENTER_SCALE: usize = 1 << 10;

/// Repeatedly sorts each column by the barycenter of its items' neighbors, and keeps the order with
/// the fewest crossings.
pub(super) fn minimize_crossings(layers: &mut Layers) {
    let neighbors = layers.neighbors();
    let mut best = (crossings(layers), layers.layers.clone());
    for sweep in 0..SWEEPS {
        let (forwards, count) = (sweep % 2 == 0, layers.layers.len());
        let mut places = places(layers);
        for step in 1..count {
            let layer = if forwards { step } else { count - 1 - step };
            let beside = &neighbors[usize::from(!forwards)];
            let wanted = |item: &usize| {
                let beside = &beside[*item];
                let sum: usize = beside.iter().map(|it| places[*it] * BARYCENTER_SCALE).sum();
                sum.checked_div(beside.len()).unwrap_or(places[*item] * BARYCENTER_SCALE)
            };
            // The sort is stable, so items with equal barycenters keep their order.
            layers.layers[layer].sort_by_cached_key(wanted);
            for (place, item) in layers.layers[layer].iter().enumerate() {
                places[*item] = place;
            }
        }
        let now = crossings(layers);
        if now < best.0 {
            best = (now, layers.layers.clone());
        }
    }
    layers.layers = best.1;
}

/// Returns each item's position in its layer.
fn places(layers: &Layers) -> Vec<usize> {
    let mut places = vec![0; layers.layer_of.len()];
    for layer in &layers.layers {
        for (place, item) in layer.iter().enumerate() {
            places[*item] = place;
        }
    }
    places
}

/// Counts the pairs of links that cross.
fn crossings(layers: &Layers) -> usize {
    let places = places(layers);
    let mut links: Vec<_> = layers.links.clone();
    links.sort_by_key(|(left, right)| (layers.layer_of[*left], places[*left], places[*right]));
    let of_layer = |(left, _): &(usize, usize)| layers.layer_of[*left];
    links
        .chunk_by(|one, next| of_layer(one) == of_layer(next))
        .map(|links| {
            let right = layers.layers[of_layer(&links[0]) + 1].len();
            inversions(links.iter().map(|(_, to)| places[*to]), right)
        })
        .sum()
}

/// Counts the inversions in `numbers`, which are all below `limit`, with a Fenwick tree.
fn inversions(numbers: impl Iterator<Item = usize>, limit: usize) -> usize {
    let mut tree = vec![0_usize; limit + 1];
    let mut wrong = 0;
    for (before, number) in numbers.enumerate() {
        let mut at = number + 1;
        let mut not_larger = 0;
        while at > 0 {
            not_larger += tree[at];
            at &= at - 1;
        }
        wrong += before - not_larger;
        at = number + 1;
        while at <= limit {
            tree[at] += 1;
            at += at.isolate_lowest_one();
        }
    }
    wrong
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pairs_in_the_wrong_order_are_counted() {
        assert_eq!(inversions([0, 1, 2].into_iter(), 3), 0);
        assert_eq!(inversions([2, 1, 0, 0].into_iter(), 3), 5);
    }

    #[test]
    fn a_tangle_is_undone() {
        let mut layers = Layers::new(6, &[(0, 5), (1, 4), (2, 3)]);
        assert_eq!(crossings(&layers), 3);
        minimize_crossings(&mut layers);
        assert_eq!(crossings(&layers), 0);
    }
}
