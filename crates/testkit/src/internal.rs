//! Items for the `simulate` command and the project's own tests. They are not public API and can change in any release.

use std::thread;

pub use crate::{
    course::simulated,
    program::SimProgram,
    rpc::Channel,
    simulation::faults::Kind as FaultKind,
    wait::{DEADLINE, cancelling, soon, until, until_blocking},
};
use crate::{
    simulate,
    simulation::{Report, Simulation, course},
};

/// How a simulation differs from the usual one.
#[derive(Debug, Clone, Copy, Default)]
pub struct Variation {
    /// Injects only faults of this kind.
    pub only: Option<FaultKind>,
    /// Whether the programs reach the members through a load balancer.
    pub has_one_address: bool,
}

/// Like [`run_apart`](crate::simulation::run_apart), with a variation.
///
/// # Errors
/// If the thread or the runtime cannot be created, or the simulation panics.
pub fn run_apart_with(simulation: Simulation, variation: Variation) -> Result<Report, String> {
    let thread = thread::Builder::new().name(format!("seed {}", simulation.seed));
    let running = thread.spawn(move || simulate(simulation.seed, course(simulation, variation)));
    let ended = running.map_err(|error| format!("no thread: {error}"))?.join();
    ended.map_err(|_| "it panicked".to_owned())?.map_err(|error| format!("no runtime: {error}"))
}
