//! Networks that run on workers, in a cluster in this process.

mod leaders;
mod load;
mod outgrown;
mod scaling;

use std::{
    net::{Ipv4Addr, SocketAddr},
    time::Duration,
};

use quorate_control::activity::ControllerName;
use quorate_core::{Revision, State};
use quorate_worker::WorkerOptions;

/// Those that change where and how processes run.
const CONTROLLERS: [ControllerName; 3] =
    [ControllerName::Balancer, ControllerName::Partitioner, ControllerName::Scaler];

/// What they did after a revision.
fn done(state: &State, after: Revision) -> Vec<String> {
    let events = state.history().from(after.next());
    let is_theirs = |label: &str| CONTROLLERS.iter().any(|it| it.as_str() == label);
    let theirs = events.filter(|event| is_theirs(&event.origin.label));
    theirs.map(|event| event.origin.reason.to_string()).collect()
}

/// A worker that others reach on this machine, and that reports its load ten times a second, so that
/// the controllers can react in fractions of a second.
fn options() -> WorkerOptions {
    let mut options = WorkerOptions::new(SocketAddr::from((Ipv4Addr::LOCALHOST, 0)));
    options.limits.load_interval = Duration::from_millis(100);
    options
}
