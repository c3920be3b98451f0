//! A copy of the service. It counts hits in memory, and saves them to the database.

use std::{
    panic::resume_unwind,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
};

use parking_lot::Mutex;
use quorate::{Client, Error, JobError, Route, Shard, Standby, StatefulShards};
use quorate_core::Name;
use quorate_platform::task;
use quorate_testkit::SimProgram;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::{
    neighbours,
    plan::{Callback, Fault, Feature},
    world::{Counters, Place, SECOND, SET, World, keys},
};

/// One run of a copy.
pub(crate) struct Copy {
    pub(crate) world: Arc<World>,
    pub(crate) run: usize,
    pub(crate) identity: String,
    /// Whether its release keeps standbys.
    pub(crate) has_standbys: bool,
    pub(crate) program: SimProgram,
    pub(crate) shards: OnceLock<StatefulShards<Option<State>>>,
    pub(crate) stop: CancellationToken,
}

/// A loaded shard. Warm-ups and standbys have `None` instead.
pub(crate) struct State {
    world: Arc<World>,
    place: Place,
    pub(crate) memory: usize,
    counters: Mutex<Counters>,
    saving: tokio::sync::Mutex<()>,
    is_closed: Arc<AtomicBool>,
}

impl State {
    fn hit(&self, shard: &Shard, key: &str) {
        if shard.is_owned() && self.is_open() {
            *self.counters.lock().get_mut(key).unwrap() += 1;
            self.world.oracle.lock().hit(self.memory, key);
        }
    }

    fn is_open(&self) -> bool {
        !self.is_closed.load(SeqCst)
    }
}

impl Drop for State {
    fn drop(&mut self) {
        let mut oracle = self.world.oracle.lock();
        oracle.memories[self.memory].dropped_at = Some(oracle.now());
        // Simulated time cannot pass in a destructor, so every fault is a panic.
        if self.world.fault(Callback::Drop, self.place).is_some() && !std::thread::panicking() {
            oracle.misbehaves(Callback::Drop, Fault::Panics, self.place);
            resume_unwind(Box::new("planted"));
        }
    }
}

impl Copy {
    pub(crate) fn worker(&self) -> Name {
        Name::new(&format!("{SET}.{}", self.identity)).unwrap()
    }

    pub(crate) fn place(&self, shard: u32) -> Place {
        Place { run: self.run, shard }
    }

    /// Returns whether a request for this shard would reach its state.
    pub(crate) fn routes(&self, number: u32) -> bool {
        self.program.is_alive()
            && self
                .shards
                .get()
                .is_some_and(|it| it.owned().iter().any(|shard| shard.number() == number))
    }

    /// Returns whether a request for this shard would be counted.
    pub(crate) fn serves(&self, number: u32) -> bool {
        let Some(shards) = self.shards.get() else { return false };
        shards
            .router()
            .guard(number)
            .is_some_and(|it| shards.state(&it).as_ref().unwrap().is_open())
    }

    pub(crate) async fn main(self: Arc<Self>) {
        let client = self.program.connect();
        let _neighbours = neighbours::start(&self, &client);
        let shards = loop {
            match self.stop.run_until_cancelled(self.serve(&client)).await {
                Some(Ok(shards)) => break self.shards.get_or_init(|| shards),
                Some(Err(_)) => sleep(SECOND).await,
                None => return self.program.kill(),
            }
        };
        let requests = async {
            loop {
                let is_quiet = self.world.is_quiet.load(SeqCst);
                self.world.rest(if is_quiet { 1_000..5_000 } else { 20..400 }).await;
                task::spawn(self.clone().request());
            }
        };
        let losses = async {
            loop {
                self.report(self.world.wait(|| shards.lost()).await);
            }
        };
        let stop = async {
            self.stop.cancelled().await;
            self.world.wait(|| shards.stop()).await
        };
        tokio::select! {
            () = requests => {}
            () = losses => {}
            stopped = stop => stopped.unwrap_or_else(|error| self.report(error)),
        }
        client.close().await;
        self.program.kill();
    }

    async fn serve(
        self: &Arc<Self>,
        client: &Client,
    ) -> Result<StatefulShards<Option<State>>, Error> {
        let count = self.world.first_count();
        let mut set = client.shards(SET, count).identity(&self.identity).resizable();
        if self.world.has(Feature::Capacities) {
            // One copy can own the largest set.
            set = set.capacity(4 * count);
        }
        if self.world.has(Feature::RestartGrace) {
            set = set.restart_grace(15 * SECOND);
        }
        if self.world.forces_stops() {
            set = set.force_stop_after(30 * SECOND);
        }
        let [loader, saver, preloader, follower, worker] = [(); 5].map(|()| self.clone());
        let mut set = set.with_state(
            move |shard, _| loader.clone().load(shard),
            move |shard, state| saver.clone().save(shard, state),
        );
        // Nothing but a limit distinguishes a load that never returns from a long one.
        if self.world.plan.faults.contains(&Fault::NeverReturns) {
            set = set.load_timeout(30 * SECOND);
        }
        if self.world.has(Feature::WarmUp) {
            set = set.warm_up(10 * SECOND, move |number| preloader.clone().preload(number));
        }
        if self.has_standbys {
            set = set.standbys(1, move |standby| follower.clone().follow(standby));
        }
        if self.world.has(Feature::PeriodicSaves) {
            set = set.save_every(20 * SECOND);
        }
        if self.world.has(Feature::Task) {
            set = set.with_task(move |shard, state| worker.clone().task(shard, state));
        }
        set.serve_at(format!("{}:80", self.identity)).await
    }

    fn report(&self, error: Error) {
        let Error::StateLost { shards, cause, .. } = error else { panic!("{error}") };
        let mut oracle = self.world.oracle.lock();
        let now = oracle.now();
        oracle.runs[self.run].reports.extend(shards.iter().map(|it| (*it, now, cause.clone())));
    }

    async fn load(self: Arc<Self>, shard: Shard) -> Result<Option<State>, JobError> {
        let world = self.world.clone();
        let place = self.place(shard.number());
        if let Err(error) = world.work(Callback::Load, place).await {
            world.oracle.lock().runs[self.run].failed_loads.push(place.shard);
            return Err(error);
        }
        let stored = shard.lineage().iter().find_map(|it| world.read(it, shard.epoch()));
        let hits = |key: &String| stored.as_ref().map_or(0, |it| it[key]);
        let own = keys().into_iter().filter(|it| shard.contains(it));
        let counters: Counters = own.map(|it| (it.clone(), hits(&it))).collect();
        let memory = world.oracle.lock().loaded(place, shard.epoch(), &counters);

        let is_closed = Arc::new(AtomicBool::new(false));
        if world.has(Feature::KeptHandle) {
            let is_closed = is_closed.clone();
            task::spawn(async move {
                shard.ended().await;
                is_closed.store(true, SeqCst);
            });
        }
        let counters = Mutex::new(counters);
        Ok(Some(State { world, place, memory, counters, saving: ().into(), is_closed }))
    }

    async fn save(
        self: Arc<Self>,
        shard: Shard,
        state: Arc<Option<State>>,
    ) -> Result<(), JobError> {
        let state = Option::as_ref(&state).unwrap();
        let world = self.world.clone();
        let place = state.place;
        let turn = state.saving.try_lock();
        tracing::info!(at = ?world.oracle.lock().now(), ?place, "saving");
        world.oracle.lock().count("saves");
        if turn.is_err() {
            world.oracle.lock().find("two saves at once", format!("{place:?}"));
        }
        let counters = state.counters.lock().clone();
        let is_detached = world.has(Feature::DetachedWrites);
        let write = async move {
            world.work(Callback::Save, place).await?;
            // A careful program skips its write if it has lost the shard, and sees no error in that.
            if is_detached || shard.is_owned() {
                world.write(&shard.lineage()[0], shard.epoch(), counters)?;
            }
            Ok(())
        };
        if is_detached { task::spawn(write).await? } else { write.await }
    }

    async fn preload(self: Arc<Self>, number: u32) -> Result<Option<State>, JobError> {
        self.world.oracle.lock().count("preloads");
        self.world.work(Callback::Preload, self.place(number)).await.map(|()| None)
    }

    async fn follow(self: Arc<Self>, standby: Standby) -> Result<Option<State>, JobError> {
        self.world.oracle.lock().count("follows");
        loop {
            self.world.work(Callback::Follow, self.place(standby.number())).await?;
            standby.set_ready(true);
            if timeout(5 * SECOND, standby.ended()).await.is_ok() {
                return Ok(None);
            }
        }
    }

    async fn task(
        self: Arc<Self>,
        shard: Shard,
        state: Arc<Option<State>>,
    ) -> Result<(), JobError> {
        let state = Option::as_ref(&state).unwrap();
        while timeout(SECOND, shard.leaving()).await.is_err() {
            self.world.work(Callback::Task, state.place).await?;
            let key = state.counters.lock().keys().next().cloned();
            key.iter().for_each(|key| state.hit(&shard, key));
        }
        Ok(())
    }

    async fn request(self: Arc<Self>) -> Result<(), JobError> {
        let shards = self.shards.get().unwrap();
        let key = self.world.pick(&keys()).unwrap();
        let Route::Local(shard) = shards.router().route(&key).await? else { return Ok(()) };
        self.world.work(Callback::Request, self.place(shard.number())).await?;

        let second = self.world.pick(&keys()).unwrap();
        if self.world.has(Feature::SecondKey)
            && let Ok(Route::Local(other)) = shards.router().route(&second).await
        {
            shards.state(&other).as_ref().unwrap().hit(&other, &second);
        }
        shards.state(&shard).as_ref().unwrap().hit(&shard, &key);
        Ok(())
    }
}
