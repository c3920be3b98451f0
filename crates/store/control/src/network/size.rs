//! Estimates whether planning for a network takes so much memory that it must not run concurrently with others like it.

use quorate_core::{
    Name, NetworkSpec, State,
    dataflow::definition::{NetworkOptions, ShardCount},
    internal::{SHARDS_MAX, process_bytes},
};

use super::{definition::stored_options, planned::stored};
use crate::planner::Planner;

/// Above this, a network is large: about 15,000 plain processes. A plan takes several times as much.
const SMALL_BYTES_MAX: u64 = 16 << 20;
const PROCESS_OVERHEAD: u64 = 1_024;
const EDGE_OVERHEAD: u64 = 256;

/// Returns the planner for a job on a stored network.
#[must_use]
pub fn planner_for_stored(planner: &Planner, state: &State, name: &Name) -> Planner {
    match stored(state, name) {
        Some((_, it)) if is_large(&it.spec, &NetworkOptions::default()) => planner.for_large_jobs(),
        _ => planner.clone(),
    }
}

/// Returns the planner for a new definition of a network. `None` uses the stored options.
#[must_use]
pub fn planner_for(
    planner: &Planner,
    state: &State,
    name: &Name,
    spec: &NetworkSpec,
    options: Option<&NetworkOptions>,
) -> Planner {
    let is_large = match options {
        Some(options) => is_large(spec, options),
        None => is_large(spec, &stored_options(state, name).unwrap_or_default()),
    };
    if is_large { planner.for_large_jobs() } else { planner_for_stored(planner, state, name) }
}

/// Neither argument has been validated yet.
fn is_large(spec: &NetworkSpec, options: &NetworkOptions) -> bool {
    let shards = |id: &Name| match options.processes.get(id).map(|it| it.shards) {
        Some(ShardCount::Fixed(count)) => u64::from(count.clamp(1, SHARDS_MAX)),
        _ => 1,
    };
    let processes =
        spec.processes.iter().map(|it| shards(&it.id) * (PROCESS_OVERHEAD + process_bytes(it)));
    let edges = spec.connections.iter().map(|it| shards(&it.from) * shards(&it.to) * EDGE_OVERHEAD);
    let mut sum = 0;
    processes.chain(edges).any(|bytes| {
        sum += bytes;
        sum > SMALL_BYTES_MAX
    })
}
