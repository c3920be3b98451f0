//! A copy of the library that serves a set with default options. It has state if the only set is a named one.

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use parking_lot::Mutex;
use quorate::{Client, JobError, Route, Router, Shard, ShardSet, StatefulShards};
use quorate_core::{PartitionId, fixtures::name};
use quorate_platform::task;
use quorate_testkit::SimProgram;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::{
    ledger::StateId,
    links::Sender,
    role::{Role, gpus_of},
    units::GPU,
    world::{SET, TOTALS, TOTALS_SHARDS, Use, World, address, load_of, partition},
};

/// One run of a copy.
pub(crate) struct Copy {
    world: World,
    pub(crate) role: Role,
    pub(crate) program: SimProgram,
    pub(crate) stop: CancellationToken,
    shards: OnceLock<StatefulShards<Option<StateId>>>,
    saves_fail_until: Mutex<Instant>,
}

impl Copy {
    pub(crate) fn start(world: &World, program: SimProgram, role: Role) -> Arc<Self> {
        world.links().listen(role, &program);
        let copy = Arc::new(Self {
            world: world.clone(),
            role,
            program,
            stop: CancellationToken::new(),
            shards: OnceLock::new(),
            saves_fail_until: Mutex::new(Instant::now()),
        });
        copy.program.spawn(copy.clone().main());
        copy
    }

    /// Returns the shards that it may act for.
    pub(crate) fn uses(&self) -> Vec<Use> {
        let Some(shards) = self.shards.get().filter(|_| self.program.is_alive()) else {
            return Vec::new();
        };
        let used = |shard: Shard| Use {
            worker: self.role.name.to_owned(),
            partition: PartitionId::named(name(self.role.set), shard.name()).unwrap(),
            token: shard.epoch().token(),
            units: shard.all_units().clone(),
        };
        shards.owned().into_iter().filter(Shard::is_owned).map(used).collect()
    }

    pub(crate) fn router(&self) -> Option<Router> {
        self.shards.get().map(StatefulShards::router)
    }

    pub(crate) fn fail_saves(&self, time: Duration) {
        *self.saves_fail_until.lock() = Instant::now() + time;
    }

    async fn main(self: Arc<Self>) {
        let client = self.program.connect();
        let shards = loop {
            let [loader, saver] = [(); 2].map(|()| self.clone());
            let set = self.shard_set(&client).with_state(
                move |shard, _| loader.clone().load(shard),
                move |shard, state| saver.clone().save(shard, *state),
            );
            // It fails during an outage, and while an earlier run still has the name.
            match set.serve_at(address(self.role.name)).await {
                Ok(shards) => break self.shards.get_or_init(|| shards),
                Err(_) => sleep(Duration::from_secs(1)).await,
            }
        };

        if self.world.is_named() {
            task::spawn(self.clone().receive_requests());
        } else if self.role.set == SET {
            task::spawn(self.clone().send(client.clone()));
        }
        self.stop.cancelled().await;
        // The ledger judges what was lost.
        drop(shards.stop().await);
        client.close().await;
        self.program.kill();
    }

    fn shard_set(&self, client: &Client) -> ShardSet {
        let mut set = match self.role.set {
            TOTALS => client.shards(TOTALS, TOTALS_SHARDS).resizable(),
            named => client.named_shards(named),
        };
        if let Some(host) = self.role.host {
            set = set.label("host", host).units(GPU, gpus_of(self.role.set));
        }
        set.identity(self.role.name)
    }

    async fn send(self: Arc<Self>, client: Client) {
        let sender = Sender::connect(&self.world, self.role, &client).await;
        loop {
            let outcomes = sender.send_to_all().await;
            for shard in self.shards.get().unwrap().owned() {
                for (peer, outcome) in &outcomes {
                    match outcome {
                        Ok(()) => shard.report_up(peer),
                        Err(error) => shard.report_broken(peer, error),
                    }
                }
            }
        }
    }

    async fn receive_requests(self: Arc<Self>) {
        loop {
            sleep(self.world.millis(20..150)).await;
            task::spawn(self.clone().request());
        }
    }

    async fn request(self: Arc<Self>) {
        let shards = self.shards.get().unwrap();
        let wanted = self.world.draw_partition();
        let Ok(Route::Local(shard)) = shards.router().route(&*wanted.name()).await else { return };
        let state = shards.state(&shard).unwrap();
        if *self.world.ledger().partition(state) != wanted {
            self.world.violation("a request has the wrong state", &wanted.to_string());
        }

        sleep(self.world.millis(0..400)).await;
        if shard.is_owned() {
            self.world.ledger().hit(state, shard.epoch().token());
        }
    }

    async fn load(self: Arc<Self>, shard: Shard) -> Result<Option<StateId>, JobError> {
        sleep(self.world.millis(0..300)).await;
        if self.world.fault("a load fails", 3) {
            return Err("planted".into());
        }
        if !self.world.is_named() {
            shard.report_load(load_of(shard.name()));
            return Ok(None);
        }
        let id = partition(shard.name());
        Ok(Some(self.world.ledger().load(id, &shard.lineage()[0], shard.epoch().token())))
    }

    async fn save(self: Arc<Self>, shard: Shard, state: Option<StateId>) -> Result<(), JobError> {
        let hits = state.map_or(0, |state| self.world.ledger().hits(state));
        sleep(self.world.millis(0..1_000)).await;
        let percent = if Instant::now() < *self.saves_fail_until.lock() { 100 } else { 10 };
        if self.world.fault("a save fails", percent) {
            return Err("planted".into());
        }

        // The cluster must accept a fenced write, also for a partition that was removed.
        shard.put(format!("hits/{}", shard.lineage()[0]), hits.to_string()).await?;
        if let Some(state) = state {
            self.world.save(state, hits, shard.epoch().token());
        }
        Ok(())
    }
}
