//! Runs one seed: starts copies, acts on them, breaks their code, repairs everything, and waits for the recovery.

use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering::SeqCst},
    time::Duration,
};

use quorate::Client;
use quorate_core::{
    Alert, AlertId, OwnerState, Partition, PartitionId, PartitionStatus, fixtures::name,
};
use quorate_testkit::SimCluster;
use tokio::time::{Instant, sleep, timeout};

use crate::{
    copy::Copy,
    moves::Moves,
    neighbours,
    oracle::{Run, TTL, Verdict},
    plan::{Action, Fault, Feature},
    world::{Misbehaviour, SECOND, SET, SHARDS, Scope, World},
};

/// How long a user accepts that the registry or a readiness probe is wrong.
const WRONG_MAX: Duration = Duration::from_secs(45);
/// How long a user waits for a stop, or for a recovery.
const WAIT_MAX: Duration = Duration::from_secs(180);
/// How long the fleet may take to become even: a failure is remembered for ten minutes, and a cooldown lasts five.
const UNEVEN_MAX: Duration = Duration::from_secs(960);
/// How long nothing must move then.
const REST_MIN: Duration = Duration::from_secs(35);

struct Operator {
    world: Arc<World>,
    cluster: SimCluster,
    client: Client,
    copies: Vec<Arc<Copy>>,
    moves: Moves,
    /// The false claims, and since when each is made.
    wrong: BTreeMap<String, Instant>,
}

pub(crate) async fn run(seed: u64) -> Verdict {
    let world = Arc::new(World::new(seed));
    tracing::info!(plan = ?world.plan);
    for feature in &world.plan.features {
        world.oracle.lock().count(format!("with {feature:?}"));
    }
    // One coordinator is cheaper, and has outages too.
    let cluster = SimCluster::serving(if seed.is_multiple_of(4) { 3 } else { 1 }).await;
    let client = cluster.program().connect();
    neighbours::prepare(&world, &client).await;
    let mut operator = Operator {
        world: world.clone(),
        cluster,
        client,
        copies: Vec::new(),
        moves: Moves::default(),
        wrong: BTreeMap::new(),
    };

    operator.start(None);
    operator.start(None);
    operator.until("the first loads", Operator::serves_all).await;
    if world.plan.actions.contains(&Action::Outage) {
        operator.check_calm_outage().await;
    }
    for _ in 0..8 {
        operator.misbehave();
        operator.pass(world.duration(0..3_000)).await;
        operator.act(world.pick(&world.plan.actions).unwrap_or(Action::Join)).await;
        let pause = world.pick(&[0..500, 0..5_000, 10_000..25_000]).unwrap();
        operator.pass(world.duration(pause)).await;
    }
    operator.recover().await;
    world.oracle.lock().finish()
}

impl Operator {
    fn start(&mut self, identity: Option<String>) {
        let run = self.copies.len();
        self.world.oracle.lock().runs.push(Run::default());
        let copy = Arc::new(Copy {
            world: self.world.clone(),
            run,
            identity: identity.unwrap_or_else(|| format!("copy{run}")),
            program: self.cluster.program(),
            shards: Default::default(),
            stop: Default::default(),
        });
        copy.program.spawn(copy.clone().main());
        self.copies.push(copy);
    }

    fn stop(&self, copy: &Copy) {
        let mut oracle = self.world.oracle.lock();
        oracle.runs[copy.run].stopped_at = Some(oracle.now());
        copy.stop.cancel();
    }

    fn running(&self) -> Vec<Arc<Copy>> {
        let runs = |it: &&Arc<Copy>| it.program.is_alive() && !it.stop.is_cancelled();
        self.copies.iter().filter(runs).cloned().collect()
    }

    fn shards(&self) -> Vec<PartitionId> {
        let view = self.cluster.nodes().next().unwrap().coordinator().view();
        view.state.all_in::<Partition>(&name(SET)).map(|(id, _)| id).collect()
    }

    fn serves_all(&self) -> bool {
        let serves = |copy: &Arc<Copy>, key| {
            copy.shards.get().is_some_and(|it| copy.serves(it.router().shard_of(key)))
        };
        crate::world::keys()
            .iter()
            .all(|key| self.running().iter().any(|it| serves(it, key.clone())))
    }

    fn misbehave(&self) {
        let world = &self.world;
        let Some(callback) = world.pick(&world.plan.callbacks) else { return };
        let Some(fault) = world.pick(&world.plan.faults) else { return };
        let shard = Scope::Shard(world.pick(&self.shards()).unwrap().index);
        let run = Scope::Run(world.pick(&self.running()).unwrap().run);
        let scope = world.pick(&[shard, run, Scope::All]).unwrap();
        let soon = Some(Instant::now() + world.duration(1_000..30_000));
        let until = world.pick(&[soon, soon, None]).unwrap();
        let now = world.oracle.lock().now();
        tracing::info!(at = ?now, ?callback, ?fault, ?scope, lasts = ?until.map(|it| it - Instant::now()));
        world.misbehaviours.lock().push(Misbehaviour { callback, fault, scope, until });
    }

    /// The cluster may refuse a command, such as a move to a copy that drains.
    async fn act(&mut self, action: Action) {
        let world = self.world.clone();
        let copy = world.pick(&self.running()).unwrap();
        let shard = world.pick(&self.shards()).unwrap();
        let now = world.oracle.lock().now();
        tracing::info!(at = ?now, ?action, copy.run, %shard);
        world.oracle.lock().count(format!("{action:?}"));
        if [Action::Pin, Action::Move].contains(&action) {
            self.check_moves();
            self.moves.order(&shard);
        }
        match action {
            Action::Join if self.running().len() > 3 => self.stop(&copy),
            Action::Join => self.start(None),
            Action::Drain => drop(self.client.drain_worker(&copy.worker()).await),
            Action::Pin => drop(self.client.pin_partitions(&[shard], Some(&copy.worker())).await),
            Action::Move => {
                drop(self.client.move_partitions(vec![shard], Some(&copy.worker())).await)
            }
            Action::Resize => {
                let count = if self.shards().len() > 4 { 4 * SHARDS } else { 2 * SHARDS };
                drop(timeout(SECOND, self.client.shards(SET, count).resize()).await);
            }
            Action::Deploy => {
                self.stop(&copy);
                self.start(world.pick(&[None, Some(copy.identity.clone())]).unwrap());
            }
            Action::GiveBack => {
                let Some(shards) = copy.shards.get() else { return };
                let Some(guard) = shards.router().guard(shard.index) else { return };
                let memory = shards.state(&guard).as_ref().unwrap().memory;
                world.oracle.lock().memories[memory].given_back_at.get_or_insert(now);
                guard.give_back("planted");
            }
            Action::Evict => {
                // The name may still belong to an earlier run.
                for it in self.copies.iter().filter(|it| it.identity == copy.identity) {
                    world.oracle.lock().runs[it.run].cut_off_at.push(now);
                }
                drop(self.client.evict_worker(&copy.worker()).await);
            }
            Action::Kill => {
                world.oracle.lock().runs[copy.run].is_killed = true;
                copy.program.kill();
                self.start(Some(copy.identity.clone()));
            }
            Action::Isolate | Action::Pause => self.cut_off(&copy, action).await,
            Action::Outage => self.outage().await,
            Action::LeaderChange => {
                let leader = self.cluster.leader(WAIT_MAX).await.unwrap();
                self.cluster.crash(leader);
                self.cluster.start_stopped().await.unwrap();
                self.cluster.wait_until_serving().await;
            }
        }
    }

    /// It excuses a loss only if the cluster has ended the session without having heard from the copy.
    async fn cut_off(&mut self, copy: &Copy, action: Action) {
        let session = |it: &Self| {
            let view = it.cluster.nodes().next().unwrap().coordinator().view();
            view.state.worker(&copy.worker()).and_then(|it| it.session)
        };
        let began = self.world.oracle.lock().now();
        let before = session(self);
        match action {
            Action::Pause => copy.program.pause(),
            _ => copy.program.isolate(),
        }
        self.pass(self.world.duration(1_000..25_000)).await;
        copy.program.heal();
        copy.program.resume();

        // The session can also expire while the copy reconnects.
        self.pass(TTL / 2).await;
        if session(self) != before {
            self.world.oracle.lock().runs[copy.run].cut_off_at.push(began);
        }
    }

    async fn outage(&mut self) {
        let leader = self.cluster.leader(WAIT_MAX).await.unwrap();
        let length = self.world.duration(8_000..40_000);
        let now = self.world.oracle.lock().now();
        self.world.oracle.lock().outages.push((now, now + length));
        let members: Vec<_> = self.cluster.members().collect();
        let kinds = ["crash", "freeze", "crash of the followers", "partition"];
        let kind = self.world.pick(&kinds[..=members.len()]).unwrap();
        tracing::info!(kind, ?length);
        self.world.oracle.lock().count(format!("outage by a {kind}"));
        for (at, member) in members.iter().enumerate() {
            match kind {
                "freeze" => self.cluster.pause(*member),
                "partition" => self.cluster.network().partition(&[*member], &members[..at]),
                "crash of the followers" if *member == leader => {}
                _ => self.cluster.crash(*member),
            }
        }
        // A frozen machine, unlike a frozen process, also drops its packets.
        if kind == "freeze" && self.world.pick(&[false, true]).unwrap() {
            self.copies.iter().for_each(|it| it.program.isolate());
        }
        sleep(length).await;
        self.cluster.network().heal();
        self.cluster.running().for_each(|it| self.cluster.resume(it));
        self.cluster.start_stopped().await.unwrap();
        self.cluster.wait_until_serving().await;
        self.wrong.clear();
    }

    /// An outage of a settled service costs no load and no standby.
    async fn check_calm_outage(&mut self) {
        let calls =
            |it: &Self| ["loads", "follows"].map(|what| it.world.oracle.lock().counted(what));
        self.pass(TTL).await;
        let before = calls(self);
        self.outage().await;
        self.until("the end of an outage", Self::serves_all).await;
        let after = calls(self);
        // A state that has closed itself must be loaded again.
        if after != before && !self.world.has(Feature::KeptHandle) {
            let what = format!("loads and follows went from {before:?} to {after:?}");
            self.world.oracle.lock().find("cold after an outage", what);
        }
    }

    /// Repairs the user's code, then replaces all copies. The last one's loads show what was lost.
    async fn recover(&mut self) {
        tracing::info!(at = ?self.world.oracle.lock().now(), "repaired");
        self.world.misbehaviours.lock().clear();
        self.start(None);
        self.until("all keys to be served", |it| it.serves_all() || it.needs_restart()).await;
        self.check_rest().await;
        for copy in self.running().iter().rev().skip(1) {
            drop(self.client.drain_worker(&copy.worker()).await);
        }
        self.until("the drains", |it| it.has_drained() || it.needs_restart()).await;

        self.running().iter().for_each(|it| self.stop(it));
        self.until("the stops", |it| it.copies.iter().all(|it| !it.program.is_alive())).await;
        self.start(None);
        self.until("the last loads", Self::serves_all).await;
        for (feature, what) in [(Feature::Singleton, "singleton"), (Feature::Grants, "grant")] {
            let before = self.world.oracle.lock().counted(what);
            if self.world.has(feature) {
                self.until(what, |it| it.world.oracle.lock().counted(what) > before).await;
            }
        }
    }

    /// With working code, the fleet becomes even, and then nothing moves.
    async fn check_rest(&mut self) {
        self.client.unpin_partitions(&self.shards()).await.unwrap();
        self.world.is_quiet.store(true, SeqCst);
        let saves = |it: &Self| it.world.oracle.lock().counted("saves");
        let began = Instant::now();
        let mut rests_since = began;
        while rests_since.elapsed() < REST_MIN && !self.needs_restart() {
            let before = saves(self);
            self.pass(SECOND).await;

            let shares = self.shares();
            let is_even = shares.iter().max().copied() <= shares.iter().min().map(|it| it + 1);
            let is_complete = shares.iter().sum::<usize>() == self.shards().len();
            if !is_even || !is_complete || saves(self) != before {
                rests_since = Instant::now();
            }
            if began.elapsed() > UNEVEN_MAX {
                let holds = self.client.list_holds(None).await.map(|it| it.value);
                tracing::info!(?holds);
                self.world.oracle.lock().find("no rest", format!("the copies have {shares:?}"));
                break;
            }
        }
        self.world.is_quiet.store(false, SeqCst);
    }

    /// Returns the number of shards of each copy that accepts them.
    fn shares(&self) -> Vec<usize> {
        let view = self.cluster.nodes().next().unwrap().coordinator().view();
        let accepts = |it: &Arc<Copy>| {
            view.state.worker(&it.worker()).is_some_and(|it| it.state.as_str() == "active")
        };
        let copies = self.running().into_iter().filter(accepts);
        copies.map(|it| it.shards.get().map_or(0, |it| it.owned().len())).collect()
    }

    fn check_moves(&mut self) {
        let view = self.cluster.nodes().next().unwrap().coordinator().view();
        if let Some(violation) = self.moves.follow(&view.state) {
            self.world.oracle.lock().find("outage by moves", violation);
        }
    }

    /// Only a restart ends code that never returns, and an alert must tell the operator of it.
    fn needs_restart(&self) -> bool {
        let view = self.cluster.nodes().next().unwrap().coordinator().view();
        let is_alerted = |(id, _): (AlertId, &Alert)| {
            ["partition_failed", "standby_missing"].contains(&id.check.as_str())
        };
        self.world.plan.faults.contains(&Fault::NeverReturns)
            && view.state.all::<Alert>().any(is_alerted)
    }

    fn has_drained(&self) -> bool {
        let view = self.cluster.nodes().next().unwrap().coordinator().view();
        let set = name(SET);
        let mut owners =
            view.state.all_in::<Partition>(&set).filter_map(|(_, it)| it.owner.as_ref());
        owners.all(|it| view.state.worker(&it.worker).unwrap().state.as_str() == "active")
    }

    async fn until(&mut self, what: &str, holds: impl Fn(&Self) -> bool) {
        let deadline = Instant::now() + WAIT_MAX;
        while !holds(self) {
            if Instant::now() > deadline {
                let holds = self.client.list_holds(None).await.map(|it| it.value);
                tracing::info!(?holds);
                return self.world.oracle.lock().find("endless wait", format!("for {what}"));
            }
            self.pass(SECOND / 2).await;
        }
    }

    /// Lets time pass, and checks the registry and the readiness probes meanwhile.
    async fn pass(&mut self, time: Duration) {
        let end = Instant::now() + time;
        while Instant::now() < end {
            sleep((end - Instant::now()).min(SECOND / 2)).await;
            self.check_moves();
            let before = std::mem::take(&mut self.wrong);
            for claim in self.false_claims() {
                let since = before.get(&claim).copied().unwrap_or_else(Instant::now);
                if since.elapsed() > WRONG_MAX {
                    self.world.oracle.lock().find("false claim", claim.clone());
                }
                self.wrong.insert(claim, since);
            }
        }
    }

    fn false_claims(&self) -> Vec<String> {
        let view = self.cluster.nodes().next().unwrap().coordinator().view();
        let mut claims = Vec::new();
        for (id, status) in view.state.all_in::<PartitionStatus>(&name(SET)) {
            let is_served = self.copies.iter().any(|it| it.routes(id.index));
            if status.state == OwnerState::Serving && !is_served {
                claims.push(format!("{id} is listed as serving on {:?}", status.worker));
            }
        }
        for copy in self.running() {
            let Some(shards) = copy.shards.get() else { continue };
            let failed = &self.world.oracle.lock().runs[copy.run].failed_loads;
            // The documented number of attempts, with more than one shard.
            let given_up =
                (0..4 * SHARDS).filter(|it| failed.iter().filter(|n| *n == it).count() >= 3);
            if shards.is_ready() && shards.owned().is_empty() && given_up.count() > 1 {
                claims
                    .push(format!("run {} is ready, but serves nothing and cannot load", copy.run));
            }
        }
        claims
    }
}
