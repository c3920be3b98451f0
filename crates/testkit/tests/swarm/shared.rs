//! One failure that all shards share, in a fleet that is otherwise healthy. None of them needs to stop a shard or lose its state.

use std::time::Duration;

use crate::{
    operator::Operator,
    plan::{Action, Callback, Feature},
    world::{SECOND, Scope},
};

/// The callbacks that need the database.
pub(crate) const DATABASE: [Callback; 4] =
    [Callback::Load, Callback::Save, Callback::Preload, Callback::Follow];
/// The share of key-time that may be unserved while a dependency is down: a few probes.
const UNSERVED_MAX: f64 = 0.05;

#[derive(Debug, Clone, Copy)]
enum SharedFailure {
    /// Every task fails. Loads and saves work.
    TaskTargetIsDown,
    /// A copy joins while the database is down.
    DatabaseIsDown,
    /// A new release cannot load, and is rolled back.
    BadRelease,
    /// A new release has standbys, and is rolled back.
    Canary,
    /// No copy reaches the coordinators for longer than the TTL.
    FleetIsCutOff,
}

impl Operator {
    pub(crate) async fn check_shared_failure(&mut self) {
        use SharedFailure::{BadRelease, Canary, DatabaseIsDown, FleetIsCutOff, TaskTargetIsDown};

        let world = self.world.clone();
        self.until("an even fleet", |operator| operator.symptom().is_none()).await;
        let mut possible = vec![DatabaseIsDown, BadRelease, FleetIsCutOff];
        possible.extend(world.has(Feature::Task).then_some(TaskTargetIsDown));
        possible.extend((!world.has(Feature::Standbys)).then_some(Canary));
        let failure = world.pick(&possible).unwrap();
        let time = world.duration(12_000..60_000);
        let now = world.oracle.lock().now();
        tracing::info!(at = ?now, ?failure, ?time);
        world.oracle.lock().count(format!("{failure:?}"));

        match failure {
            TaskTargetIsDown => {
                world.fail(&[Callback::Task], Scope::All, Some(time));
                self.check_service(time, failure).await;
            }
            DatabaseIsDown => {
                world.fail(&DATABASE, Scope::All, Some(time));
                self.start(None);
                self.check_service(time, failure).await;
            }
            BadRelease => self.check_bad_release(time).await,
            Canary => {
                let canary = self.start_release(None, true);
                self.pass(time / 4).await;
                self.stop(&canary);
            }
            FleetIsCutOff => self.cut_off(&self.running(), Action::IsolateAll, time).await,
        }
        self.check_recovery(&format!("{failure:?}")).await;

        let mut oracle = world.oracle.lock();
        if let Some((shard, _, cause)) = oracle.runs.iter().find_map(|run| run.reports.first()) {
            let finding = format!("{failure:?} cost the state of shard {shard}: {cause}");
            oracle.find("needless loss", finding);
        }
    }

    /// The copies that were serving go on doing so for `time`, and stay ready.
    async fn check_service(&mut self, time: Duration, failure: SharedFailure) {
        let first_sample = self.world.oracle.lock().unserved.len();
        let mut serving = self.running();
        serving.retain(|copy| copy.shards.get().is_some());
        for _ in 0..time.as_secs() {
            self.pass(SECOND).await;
            if serving.iter().any(|copy| !copy.shards.get().unwrap().is_ready()) {
                self.world.oracle.lock().find("healthy copy is unready", format!("{failure:?}"));
            }
        }

        let mut oracle = self.world.oracle.lock();
        let unserved = oracle.unserved_since(first_sample);
        if unserved > UNSERVED_MAX {
            let finding = format!("{failure:?} left {:.0}% of key-time unserved", unserved * 100.0);
            oracle.find("outage by a shared failure", finding);
        }
    }

    /// A deploy would stop an old copy as soon as the new one is ready.
    async fn check_bad_release(&mut self, time: Duration) {
        let bad = self.start(None);
        self.world.fail(&[Callback::Load], Scope::Run(bad.run), None);
        for _ in 0..2 * time.as_secs() {
            self.pass(SECOND / 2).await;
            if bad.shards.get().is_some_and(|shards| shards.is_ready()) {
                self.world.oracle.lock().find("false claim", "a bad release is ready".to_owned());
            }
        }
        self.stop(&bad);
    }
}
