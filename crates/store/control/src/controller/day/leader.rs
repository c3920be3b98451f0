//! Runs the leader's controllers against the test's state and simulated clock.

use quorate_core::{Command, Reply, Stamp, State, Term, apply};
use quorate_plan::Strategies;

use crate::controller::{
    balancer::Balancer,
    partitioner::Partitioner,
    runner::{Controller, Now, Outcome, Pace},
    scaler::Scaler,
    scheduler::Scheduler,
};

/// Start of the simulation, in Unix milliseconds.
const BEGAN_MS: u64 = 1_700_000_000_000;

/// Counts of the controllers' changes, grouped by their visible effect.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Changes {
    /// Changes of a process's instance count.
    pub(super) scaled: u32,
    /// Partitions that were split or merged, or moved.
    pub(super) moved: u32,
}

#[derive(Debug, Default)]
pub(super) struct Leader {
    scheduler: Scheduler,
    balancer: Balancer,
    scaler: Scaler,
    partitioner: Partitioner,
    pub(super) changes: Changes,
}

pub(super) fn stamp(second: u64) -> Stamp {
    Stamp { time_ms: BEGAN_MS + second * 1_000, term: Term(1) }
}

impl Leader {
    /// Runs a reconcile pass of each controller that is due.
    pub(super) fn look(&mut self, state: &mut State, second: u64) {
        let changes = &mut self.changes;
        look(&mut self.scheduler, state, second, changes);
        look(&mut self.scaler, state, second, changes);
        look(&mut self.partitioner, state, second, changes);
        look(&mut self.balancer, state, second, changes);
    }
}

fn look<C: Controller>(controller: &mut C, state: &mut State, second: u64, changes: &mut Changes) {
    let is_due = match C::PACE {
        Pace::Every(interval_ms) => (second * 1_000).is_multiple_of(interval_ms(state.settings())),
        Pace::OnChange(_) => true,
    };
    if !is_due || C::held(state.settings()).is_some() {
        return;
    }
    let now = Now { elapsed_ms: second * 1_000, unix_ms: BEGAN_MS + second * 1_000 };
    controller.tick();
    if !controller.follow(state, now) {
        return;
    }
    let acts = controller.plan(state, &Strategies::builtin(), now).unwrap_or_default();
    for act in acts {
        let outcome = match apply(state, stamp(second), &act.command).outcome.result {
            Ok(Reply::Changed { changed }) => Outcome::Done(changed),
            Ok(_) => Outcome::Done(1),
            Err(rejection) => Outcome::Refused(rejection.reason),
        };
        if let Outcome::Done(count) = outcome {
            match &act.command {
                Command::ScaleProcesses(_) => changes.scaled += count,
                Command::ReshapeNetwork(_) | Command::MovePartitions { .. } => {
                    changes.moved += count;
                }
                _ => {}
            }
        }
        controller.learn(state, &act.command, &outcome);
    }
}
