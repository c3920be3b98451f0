//! Starts the controllers and health checks of a replica that has joined its cluster.

use quorate_replica::{replica::Replica, store::Store};

use crate::{
    controller,
    coordinator::Coordinator,
    health::{self, Checks, Hook},
    planner::Planner,
};

/// The configurable parts of a coordinator's control plane.
pub struct Control {
    /// Runs the planning jobs.
    pub planner: Planner,
    /// The health checks that run while this member leads.
    pub checks: Checks,
}

impl Control {
    /// Spawns the tasks on the current runtime. They end with `replica`, whose handle `store` is.
    #[must_use]
    pub fn start(&self, replica: &Replica, store: Store) -> Coordinator {
        let (clock, tasks, stop) = (replica.clock(), replica.tasks(), replica.stop_token());
        let coordinator = Coordinator::new(store, self.planner.clone(), clock.clone());
        controller::start(&coordinator, &clock, tasks, stop);
        let hook = Hook::of(replica.config(), &replica.config().health.webhook_request);
        health::start(
            &coordinator,
            (self.checks.clone(), replica.config().health.actions.clone(), clock),
            hook,
            tasks,
            stop,
        );
        coordinator
    }
}
