//! Runs one seed: starts copies, acts on them, breaks their code, repairs everything, and waits for the recovery.

use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering::SeqCst},
    time::Duration,
};

use quorate::Client;
use quorate_core::{
    Alert, AlertId, OwnerState, Partition, PartitionId, PartitionState, PartitionStatus,
    fixtures::name,
};
use quorate_testkit::SimCluster;
use tokio::time::{Instant, sleep, timeout};

use crate::{
    copy::Copy,
    moves::Moves,
    neighbours,
    oracle::{Run, TTL, Verdict},
    plan::{Action, Fault, Feature},
    shared::DATABASE,
    world::{Misbehaviour, SECOND, SET, Scope, World, keys},
};

/// How long a user accepts that the registry or a readiness probe is wrong.
const WRONG_MAX: Duration = Duration::from_secs(45);
/// How long a user waits for a stop, or for a recovery.
const WAIT_MAX: Duration = Duration::from_secs(180);

pub(crate) struct Operator {
    pub(crate) world: Arc<World>,
    pub(crate) cluster: SimCluster,
    pub(crate) client: Client,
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
        moves: Moves::new(world.first_count()),
        wrong: BTreeMap::new(),
    };

    operator.start(None);
    operator.start(None);
    operator.until("the first loads", Operator::serves_all).await;
    if world.plan.actions.contains(&Action::Outage) {
        operator.check_calm_outage().await;
        // A lease can still run out just after the outage, before the next keep-alive is acknowledged.
        operator.pass(3 * SECOND).await;
    }
    operator.check_shared_failure().await;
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
    pub(crate) fn start(&mut self, identity: Option<String>) -> Arc<Copy> {
        self.start_release(identity, self.world.has(Feature::Standbys))
    }

    pub(crate) fn start_release(
        &mut self,
        identity: Option<String>,
        has_standbys: bool,
    ) -> Arc<Copy> {
        let run = self.copies.len();
        self.world.oracle.lock().runs.push(Run::default());
        let copy = Arc::new(Copy {
            world: self.world.clone(),
            run,
            identity: identity.unwrap_or_else(|| format!("copy{run}")),
            has_standbys,
            program: self.cluster.program(),
            shards: Default::default(),
            stop: Default::default(),
        });
        copy.program.spawn(copy.clone().main());
        self.copies.push(copy.clone());
        copy
    }

    pub(crate) fn stop(&mut self, copy: &Copy) {
        self.dismiss(copy);
        let mut oracle = self.world.oracle.lock();
        if self.world.forces_stops() {
            oracle.runs[copy.run].forced_stop_at = Some(oracle.now());
        }
        copy.stop.cancel();
    }

    fn dismiss(&mut self, copy: &Copy) {
        self.check_moves();
        self.moves.dismiss(&copy.worker());
    }

    async fn drain(&mut self, copy: &Copy) {
        // The name may still belong to an earlier run, which stops.
        let runs = self.copies.iter().filter(|run| run.identity == copy.identity);
        let is_only_run = runs.filter(|run| run.program.is_alive()).count() == 1;
        let view = self.cluster.nodes().next().unwrap().coordinator().view();
        let is_active =
            view.state.worker(&copy.worker()).is_some_and(|it| it.state.as_str() == "active");
        self.check_moves();
        if is_only_run && is_active {
            self.moves.drain(copy.worker());
        }
        drop(self.client.drain_worker(&copy.worker()).await);
    }

    pub(crate) fn running(&self) -> Vec<Arc<Copy>> {
        let runs = |it: &&Arc<Copy>| it.program.is_alive() && !it.stop.is_cancelled();
        self.copies.iter().filter(runs).cloned().collect()
    }

    pub(crate) fn shards(&self) -> Vec<PartitionId> {
        let view = self.cluster.nodes().next().unwrap().coordinator().view();
        view.state.all_in::<Partition>(&name(SET)).map(|(id, _)| id).collect()
    }

    fn serves_all(&self) -> bool {
        self.unserved_share() == 0.0
    }

    fn unserved_share(&self) -> f64 {
        let copies: Vec<_> = self.copies.iter().filter(|copy| copy.program.is_alive()).collect();
        let serves = |copy: &Copy, key: &str| {
            copy.shards.get().is_some_and(|shards| copy.serves(shards.router().shard_of(key)))
        };
        let keys = keys();
        let unserved = keys.iter().filter(|key| !copies.iter().any(|copy| serves(copy, key)));
        unserved.count() as f64 / keys.len() as f64
    }

    fn misbehave(&self) {
        let world = &self.world;
        let Some(callback) = world.pick(&world.plan.callbacks) else { return };
        let Some(fault) = world.pick(&world.plan.faults) else { return };
        let shard = Scope::Shard(world.pick(&self.shards()).unwrap().index());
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
        if [Action::Pin, Action::Move, Action::GiveBack].contains(&action) {
            self.check_moves();
            self.moves.order(&shard);
        }
        match action {
            Action::Join if self.running().len() > 3 => self.stop(&copy),
            Action::Join => drop(self.start(None)),
            Action::Drain => self.drain(&copy).await,
            Action::Pin => drop(self.client.pin_partitions(&[shard], Some(&copy.worker())).await),
            Action::Move => {
                drop(self.client.move_partitions(vec![shard], Some(&copy.worker())).await)
            }
            Action::Resize => {
                let first = world.first_count();
                let count =
                    if self.shards().len() > first as usize { 4 * first } else { 2 * first };
                drop(timeout(SECOND, self.client.shards(SET, count).resize()).await);
            }
            Action::Deploy => {
                self.stop(&copy);
                self.start(world.pick(&[None, Some(copy.identity.clone())]).unwrap());
            }
            Action::GiveBack => {
                let Some(shards) = copy.shards.get() else { return };
                let Some(guard) = shards.router().guard(shard.index()) else { return };
                let memory = shards.state(&guard).as_ref().unwrap().memory;
                world.oracle.lock().memories[memory].given_back_at.get_or_insert(now);
                guard.give_back("planted");
            }
            Action::Evict => {
                // The name may still belong to an earlier run.
                for it in self.copies.iter().filter(|it| it.identity == copy.identity) {
                    world.oracle.lock().runs[it.run].cut_off_at.push(now);
                }
                self.dismiss(&copy);
                drop(self.client.evict_worker(&copy.worker()).await);
            }
            Action::Kill => {
                world.oracle.lock().runs[copy.run].is_killed = true;
                copy.program.kill();
                self.dismiss(&copy);
                self.start(world.pick(&[None, Some(copy.identity.clone())]).unwrap());
            }
            Action::Isolate | Action::Pause => {
                self.cut_off(&[copy], action, world.duration(1_000..25_000)).await;
            }
            Action::IsolateAll => {
                let mut alive = self.copies.clone();
                alive.retain(|copy| copy.program.is_alive());
                self.cut_off(&alive, action, world.duration(1_000..25_000)).await;
            }
            Action::DatabaseOutage => {
                world.fail(&DATABASE, Scope::All, Some(world.duration(5_000..60_000)));
            }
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
    pub(crate) async fn cut_off(&mut self, copies: &[Arc<Copy>], action: Action, time: Duration) {
        let session = |operator: &Self, copy: &Copy| {
            let view = operator.cluster.nodes().next().unwrap().coordinator().view();
            view.state.worker(&copy.worker()).and_then(|worker| worker.session)
        };
        let began = self.world.oracle.lock().now();
        let before: Vec<_> = copies.iter().map(|copy| session(self, copy)).collect();
        for copy in copies {
            match action {
                Action::Pause => copy.program.pause(),
                _ => copy.program.isolate(),
            }
        }
        self.pass(time).await;
        for copy in copies {
            copy.program.heal();
            copy.program.resume();
        }

        // A session can also expire while its copy reconnects.
        self.pass(TTL / 2).await;
        for (copy, before) in copies.iter().zip(before) {
            if session(self, copy) != before {
                self.world.oracle.lock().runs[copy.run].cut_off_at.push(began);
            }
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
        for copy in self.running() {
            drop(self.client.undrain_worker(&copy.worker()).await);
            self.dismiss(&copy);
        }
        self.client.unpin_partitions(&self.shards()).await.unwrap();
        // The balancer leaves the fleet as the operator has arranged it, until a worker comes or goes.
        let actions = &self.world.plan.actions;
        if actions.contains(&Action::Move) || actions.contains(&Action::Pin) {
            self.start(None);
        }
        self.check_recovery("the repair").await;

        self.start(None);
        self.until("all keys to be served", |it| it.serves_all() || it.needs_restart()).await;
        for copy in self.running().iter().rev().skip(1) {
            self.drain(copy).await;
        }
        self.until("the drains", |it| it.has_drained() || it.needs_restart()).await;

        for copy in self.running() {
            self.stop(&copy);
        }
        self.until("the stops", |it| it.copies.iter().all(|it| !it.program.is_alive())).await;
        self.start(None);
        self.until("the last loads", Self::serves_all).await;
        // An alert is raised by the third health check in a row that finds its cause.
        self.world.is_quiet.store(true, SeqCst);
        self.pass(2 * TTL).await;
        for (feature, what) in [(Feature::Singleton, "singleton"), (Feature::Grants, "grant")] {
            let before = self.world.oracle.lock().counted(what);
            if self.world.has(feature) {
                self.until(what, |it| it.world.oracle.lock().counted(what) > before).await;
            }
        }
    }

    fn check_moves(&mut self) {
        let view = self.cluster.nodes().next().unwrap().coordinator().view();
        if let Some(violation) = self.moves.follow(&view.state) {
            self.world.oracle.lock().find("outage by moves", violation);
        }
    }

    /// Only a restart ends code that never returns, and an alert must tell the operator of it.
    pub(crate) fn needs_restart(&self) -> bool {
        let is_about_code =
            |id: &AlertId| ["partition_failed", "standby_missing"].contains(&id.check.as_str());
        self.world.plan.faults.contains(&Fault::NeverReturns)
            && self.world.oracle.lock().has_running_faults()
            && self.alerts().iter().any(is_about_code)
    }

    /// Returns the alerts about the set and its copies.
    pub(crate) fn alerts(&self) -> Vec<AlertId> {
        let view = self.cluster.nodes().next().unwrap().coordinator().view();
        view.state
            .all::<Alert>()
            .map(|(id, _)| id)
            .filter(|id| id.subject.starts_with(SET))
            .collect()
    }

    fn has_drained(&self) -> bool {
        let view = self.cluster.nodes().next().unwrap().coordinator().view();
        let set = name(SET);
        let mut owners =
            view.state.all_in::<Partition>(&set).filter_map(|(_, it)| it.owner.as_ref());
        owners.all(|it| view.state.worker(&it.worker).unwrap().state.as_str() == "active")
    }

    pub(crate) async fn until(&mut self, what: &str, holds: impl Fn(&Self) -> bool) {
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
    pub(crate) async fn pass(&mut self, time: Duration) {
        let end = Instant::now() + time;
        while Instant::now() < end {
            sleep((end - Instant::now()).min(SECOND / 2)).await;
            self.check_moves();
            let unserved = self.unserved_share();
            let has_alerted_loss = self.alerts().iter().any(|id| id.check.as_str() == "state_lost");
            self.world.oracle.lock().unserved.push(unserved);
            self.world.oracle.lock().has_alerted_loss |= has_alerted_loss;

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
            let is_served = self.copies.iter().any(|it| it.routes(id.index()));
            // A shard whose owner was asked for it is listed as releasing, whatever its status.
            let is_assigned =
                view.state.partition(&id).is_some_and(|it| it.state == PartitionState::Assigned);
            if is_assigned && status.state == OwnerState::Serving && !is_served {
                claims.push(format!("{id} is listed as serving on {:?}", status.worker));
            }
        }
        // Then a copy without shards is a spare. It is owed none, so it has no load with which to disprove its failures.
        let has_spares = self.running().len() > self.shards().len();
        for copy in self.running().into_iter().filter(|_| !has_spares) {
            let Some(shards) = copy.shards.get() else { continue };
            let failed = &self.world.oracle.lock().runs[copy.run].failed_loads;
            // The documented number of attempts, with more than one shard.
            let given_up = (0..4 * self.world.first_count())
                .filter(|it| failed.iter().filter(|n| *n == it).count() >= 3);
            if shards.is_ready() && shards.owned().is_empty() && given_up.count() > 1 {
                claims
                    .push(format!("run {} is ready, but serves nothing and cannot load", copy.run));
            }
        }
        claims
    }
}
