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

/// Like [`run_apart`](crate::simulation::run_apart), but injects only faults of the kind `only`, if
/// given.
///
/// # Errors
/// If the thread or the runtime cannot be created, or the simulation panics.
pub fn run_apart_with(simulation: Simulation, only: Option<FaultKind>) -> Result<Report, String> {
    let thread = thread::Builder::new().name(format!("seed {}", simulation.seed));
    let running = thread.spawn(move || simulate(simulation.seed, course(simulation, only)));
    let ended = running.map_err(|error| format!("no thread: {error}"))?.join();
    ended.map_err(|_| "it panicked".to_owned())?.map_err(|error| format!("no runtime: {error}"))
}
