//! Controllers: the leader's background reconcile loops.
//!
//! Each is a `Controller` in its own file or folder and only makes decisions; `runner` runs them
//! all. A controller updates its cached view from the history (`changes`), so the cost of a
//! reconcile pass depends only on the changes.
//!
//! Invariants: only the leader acts, once it has applied an entry of its own term, and its commands
//! are never forwarded. A controller holds no authoritative data: everything derives from the
//! state, so a new leader resumes where the old one stopped, and a leader change alone moves
//! nothing. Apply validates every decision again, so a stale one changes nothing.
//!
//! To add one: implement the trait, name it in `ControllerName`, and start it in `start`.

pub mod balancer;
mod changes;
mod connection_manager;
mod converter;
#[cfg(test)]
mod day;
mod deployer;
mod distributor;
#[cfg(test)]
mod fleets;
mod followed;
mod janitor;
#[cfg(test)]
mod leader_changes;
mod partitioner;
mod runner;
pub mod scaler;
mod scheduler;
#[cfg(test)]
mod sets;
mod timeline;

use std::sync::Arc;

use quorate_replica::{clock::Clock, tasks::Tasks};
use tokio_util::sync::CancellationToken;

use self::runner::run;
use crate::coordinator::Coordinator;

/// Starts all controllers of this coordinator; they act while it leads, until `stop`.
pub(crate) fn start(
    here: &Coordinator,
    clock: &Arc<dyn Clock>,
    tasks: &Tasks,
    stop: &CancellationToken,
) {
    let with = (here, clock, stop);
    keep::<scheduler::Scheduler>(tasks, with);
    keep::<balancer::Balancer>(tasks, with);
    keep::<connection_manager::ConnectionManager>(tasks, with);
    keep::<distributor::Distributor>(tasks, with);
    keep::<scaler::Scaler>(tasks, with);
    keep::<partitioner::Partitioner>(tasks, with);
    keep::<deployer::Deployer>(tasks, with);
    keep::<janitor::Janitor>(tasks, with);
    keep::<converter::Converter>(tasks, with);
}

fn keep<C: runner::Controller>(
    tasks: &Tasks,
    (here, clock, stop): (&Coordinator, &Arc<dyn Clock>, &CancellationToken),
) {
    let running = run::<C>((here.clone(), clock.clone(), stop.clone()));
    tasks.spawn_critical(C::label(), running);
}
