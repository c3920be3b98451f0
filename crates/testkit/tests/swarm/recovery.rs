//! Measures the time from the end of a fault until the fleet is even, ready and free of alerts.

use std::{sync::atomic::Ordering::SeqCst, time::Duration};

use quorate_core::internal::policy::{PROBATION_CRASHES, of_partitions};

use crate::{operator::Operator, world::SECOND};

/// The longest recovery that a user accepts, not counting the time that their own loads and saves take.
const RECOVERY_MAX: Duration = Duration::from_secs(60);
/// When the measurement is given up.
const WAIT_MAX: Duration = Duration::from_secs(400);
/// How long the fleet must stay healthy, without a move. An alert may come 30 s after its cause.
const REST_MIN: Duration = Duration::from_secs(35);

impl Operator {
    /// Call it when `fault` has ended.
    pub(crate) async fn check_recovery(&mut self, fault: &str) {
        let world = self.world.clone();
        world.is_quiet.store(true, SeqCst);
        let mut waited = Duration::ZERO;
        // The part of that which the user's own code does not explain.
        let mut counted = Duration::ZERO;
        let mut recovery = Duration::ZERO;
        let mut rested = Duration::ZERO;
        // After three crashes in a row, a shard has a worker to itself for a minute. Only time can show that it was not their cause.
        let mut on_probation = Duration::ZERO;
        let mut last_symptom = String::new();

        while rested < REST_MIN && waited < WAIT_MAX && !self.needs_restart() {
            let loads = world.oracle.lock().counted("loads");
            self.pass(SECOND / 2).await;
            waited += SECOND / 2;
            if world.oracle.lock().has_running_faults() {
                counted = Duration::ZERO;
                on_probation = Duration::ZERO;
            } else if !self.waits_for_transfer() {
                counted += SECOND / 2;
                if self.has_probation() {
                    on_probation += SECOND / 2;
                }
            }

            let has_moved = world.oracle.lock().counted("loads") != loads;
            match self.symptom().or(has_moved.then(|| "shards move".to_owned())) {
                Some(symptom) => {
                    last_symptom = symptom;
                    recovery = counted;
                    rested = Duration::ZERO;
                }
                None => rested += SECOND / 2,
            }
        }
        world.is_quiet.store(false, SeqCst);
        if self.needs_restart() {
            return world.oracle.lock().count("recoveries that need a restart");
        }

        world.oracle.lock().recovered(recovery);
        if recovery > RECOVERY_MAX + on_probation || rested < REST_MIN {
            let holds = self.client.list_holds(None).await.map(|found| found.value);
            tracing::info!(?holds);
            let finding = format!("{recovery:?} after {fault}, {last_symptom}");
            world.oracle.lock().find("slow recovery", finding);
        }
    }

    fn has_probation(&self) -> bool {
        let view = self.cluster.nodes().next().unwrap().coordinator().view();
        of_partitions(&view.state).any(|(_, facts)| facts.crashes >= PROBATION_CRASHES)
    }

    /// Periodic saves use the links too, but nothing waits for them.
    fn waits_for_transfer(&self) -> bool {
        let served: usize = self.shares().iter().sum();
        self.world.is_transferring() && served < self.shards().len()
    }

    /// Returns what a user would find wrong with the fleet.
    pub(crate) fn symptom(&self) -> Option<String> {
        let shares = self.shares();
        if !is_even(&shares) || shares.iter().sum::<usize>() != self.shards().len() {
            return Some(format!("the copies have {shares:?}"));
        }
        for copy in self.running() {
            if !copy.shards.get().is_some_and(|shards| shards.is_ready()) {
                return Some(format!("run {} is not ready", copy.run));
            }
        }
        // That one reports what has happened, and not a present fault.
        let mut alerts = self.alerts();
        alerts.retain(|id| id.check.as_str() != "state_lost");
        alerts.first().map(|id| format!("the alert {id} is raised"))
    }

    /// Returns the number of shards that each copy serves.
    fn shares(&self) -> Vec<usize> {
        let copies = self.running();
        copies
            .iter()
            .map(|copy| copy.shards.get().map_or(0, |shards| shards.owned().len()))
            .collect()
    }
}

/// Shares differ by at most one, or are within the default tolerance of the balancer: 5% above the mean and 10% below it.
fn is_even(shares: &[usize]) -> bool {
    let Some((fewest, most)) = shares.iter().min().zip(shares.iter().max()) else { return true };
    let total: usize = shares.iter().sum();
    let is_tolerated =
        most * shares.len() * 100 <= total * 105 && fewest * shares.len() * 100 >= total * 90;
    *most <= fewest + 1 || is_tolerated
}
