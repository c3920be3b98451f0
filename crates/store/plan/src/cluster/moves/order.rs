//! Orders moves into waves by their dependencies.
//!
//! Invariant: a move has no dependencies only if its target has capacity for it and for all earlier
//! arrivals, even if nothing has left. Otherwise it waits for all earlier departures from that
//! worker, including partitions that were asked to leave before this plan and still run there.

use quorate_core::registry::plan::Move;

use crate::cluster::{
    balancing::rebalance::{Step, to_move},
    placement::usage::Usage,
    view::ClusterView,
};

/// Groups steps into waves, preserving their order within a wave.
pub(crate) fn waves(view: &ClusterView, steps: Vec<Step>) -> Vec<Vec<Move>> {
    if steps.is_empty() {
        return Vec::new();
    }
    let mut arrived = Usage::without_traffic(view);
    let mut leaves: Vec<Vec<usize>> = vec![Vec::new(); view.workers.len()];
    let mut wave_of: Vec<usize> = Vec::with_capacity(steps.len());
    let mut waves: Vec<Vec<Move>> = Vec::new();
    let staying = still_there(view, &mut arrived);
    for (at, step) in steps.iter().enumerate() {
        let mut planned = to_move(view, step);
        let fits = arrived.add_without_removing(step.partition, step.to);
        let waits: &[usize] = if fits { &[] } else { &leaves[step.to as usize] };
        let staying: &[u32] = if fits { &[] } else { &staying[step.to as usize] };
        let least = usize::from(!staying.is_empty());
        let wave = waits.iter().map(|earlier| wave_of[*earlier] + 1).fold(least, usize::max);
        let waits = waits.iter().map(|earlier| steps[*earlier].partition);
        let waits = staying.iter().copied().chain(waits);
        planned.waits_for = waits.map(|it| view.partitions[it as usize].id.clone()).collect();
        if let Some(from) = step.from {
            leaves[from as usize].push(at);
        }
        wave_of.push(wave);
        if waves.len() <= wave {
            waves.resize_with(wave + 1, Vec::new);
        }
        waves[wave].push(planned);
    }
    waves
}

/// Returns, for each worker, the moving partitions that still run there, and charges them to that
/// worker in `arrived`.
fn still_there(view: &ClusterView, arrived: &mut Usage<'_>) -> Vec<Vec<u32>> {
    let mut there: Vec<Vec<u32>> = vec![Vec::new(); view.workers.len()];
    for &partition in &view.sums.leaving {
        let leaving = view.partitions[partition as usize].leaving.as_ref();
        if let Some(worker) = leaving.and_then(|name| view.worker(name)) {
            arrived.add_without_removing(partition, worker);
            there[worker as usize].push(partition);
        }
    }
    there
}
