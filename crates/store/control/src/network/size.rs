//! Estimates the size of a network. Plans of large ones must not run concurrently, and may not fit in a coordinator at all.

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
        Some((_, it)) if size_bytes(&it.spec, &NetworkOptions::default()) > SMALL_BYTES_MAX => {
            planner.for_large_jobs()
        }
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
    let bytes = match options {
        Some(options) => size_bytes(spec, options),
        None => size_bytes(spec, &stored_options(state, name).unwrap_or_default()),
    };
    if bytes > SMALL_BYTES_MAX {
        planner.for_large_network(bytes)
    } else {
        planner_for_stored(planner, state, name)
    }
}

/// Neither argument has been validated yet.
fn size_bytes(spec: &NetworkSpec, options: &NetworkOptions) -> u64 {
    let shards = |id: &Name| match options.processes.get(id).map(|it| it.shards) {
        Some(ShardCount::Fixed(count)) => u64::from(count.clamp(1, SHARDS_MAX)),
        _ => 1,
    };
    let processes =
        spec.processes.iter().map(|it| shards(&it.id) * (PROCESS_OVERHEAD + process_bytes(it)));
    let edges = spec.connections.iter().map(|it| shards(&it.from) * shards(&it.to) * EDGE_OVERHEAD);
    processes.chain(edges).fold(0, u64::saturating_add)
}
