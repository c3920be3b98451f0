//! Runs one seed: starts the workers, disturbs them and the coordinators, repairs everything, and has the workers leave.

use std::{sync::Arc, time::Duration};

use quorate::{Client, Shards, pools::Units};
use quorate_core::{
    MemberId, Name, Partition, PartitionId, ShardSetOptions, State, fixtures::name,
};
use quorate_testkit::SimCluster;
use tokio::{
    task::JoinHandle,
    time::{Instant, sleep},
};

use crate::{
    copy::Copy,
    job::Job,
    role::Role,
    worker::Worker,
    world::{LIBRARY, SET, SHARDS, TOTALS, TOTALS_SHARDS, Use, Verdict, World, address},
};

const ACTIONS: u32 = 25;
const CHECK_INTERVAL: Duration = Duration::from_millis(25);
/// How long a user waits for a recovery or a stop. The cluster tries a worker whose loads have failed again after 30 s.
pub(crate) const WAIT_MAX: Duration = Duration::from_secs(60);

pub(crate) struct Operator {
    pub(crate) world: World,
    pub(crate) cluster: SimCluster,
    pub(crate) client: Client,
    workers: Vec<Worker>,
    /// The copy of the library that shares a hashed set.
    hashed_copy: Option<Shards>,
    /// Those with state. They are restarted as soon as they end.
    pub(crate) copies: Vec<Arc<Copy>>,
    pub(crate) jobs: Vec<Job>,
    requests: Vec<JoinHandle<()>>,
    /// Whether an expectation has failed. Later ones would only wait as long for its consequences.
    pub(crate) has_given_up: bool,
}

/// Runs a seed with a hashed set.
pub(crate) async fn run(world: World) -> Verdict {
    let mut operator = Operator::new(&world).await;
    let client = operator.client.clone();
    client.create_shard_set(&name(SET), SHARDS, ShardSetOptions::default()).await.unwrap();
    operator.start_workers();
    let copy = client.shards(SET, SHARDS).resizable().serve_at(address(LIBRARY));
    operator.hashed_copy = Some(copy.await.unwrap());

    for _ in 0..ACTIONS {
        operator.watch(world.millis(0..1_500)).await;
        operator.act().await;
        operator.replace_gone_workers();
    }
    operator.finish().await
}

impl Operator {
    pub(crate) async fn new(world: &World) -> Self {
        let cluster = SimCluster::serving(3).await;
        Self {
            world: world.clone(),
            client: cluster.program().connect(),
            cluster,
            workers: Vec::new(),
            hashed_copy: None,
            copies: Vec::new(),
            jobs: Vec::new(),
            requests: Vec::new(),
            has_given_up: false,
        }
    }

    pub(crate) fn start_workers(&mut self) {
        for name in ["a", "b", "c"] {
            self.start_worker(Role::plain(SET, name));
        }
    }

    pub(crate) fn start_worker(&mut self, role: Role) {
        self.workers.push(Worker::start(&self.world, self.cluster.program(), role));
    }

    pub(crate) async fn act(&mut self) {
        let shard = self.world.draw_partition();
        let serves_it = |at: &usize| self.workers[*at].role.set == shard.network.as_str();
        let candidates: Vec<_> = (0..self.workers.len()).filter(serves_it).collect();
        let chosen = self.world.choose(&candidates);
        let role = self.workers[chosen].role;
        let worker = role.id();
        match self.world.draw(0..22) {
            0..=3 => self.request("move", self.client.move_partitions(vec![shard], Some(&worker))),
            4..=10 => self.move_and_change_mind(shard, &worker).await,
            11 => self.request("evict", self.client.evict_worker(&worker)),
            12 => {
                let is_connected = self.world.is_connected();
                let (set, count) =
                    if is_connected { (TOTALS, TOTALS_SHARDS) } else { (SET, SHARDS) };
                self.request("resize", self.client.resize_shard_set(&name(set), 2 * count));
            }
            13 => {
                self.world.count("stop a worker");
                self.workers[chosen].leave();
            }
            14 => {
                self.world.count("kill a worker");
                self.workers[chosen].program.kill();
            }
            15 => {
                self.world.count("pause a worker");
                self.workers[chosen].program.pause();
                self.watch(self.world.millis(0..13_000)).await;
                self.workers[chosen].program.resume();
            }
            16 => {
                self.world.count("start a worker with a name that is in use");
                self.start_worker(role);
                self.watch(self.world.millis(0..4_000)).await;
                self.workers.pop().unwrap().program.kill();
            }
            17..=18 => {
                self.request("drain", self.client.drain_worker(&worker));
                self.watch(self.world.millis(0..3_000)).await;
                if self.world.fault("stop a drained worker", 50) {
                    self.workers[chosen].leave();
                    self.watch(self.world.millis(0..1_000)).await;
                }
                self.request("undrain", self.client.undrain_worker(&worker));
            }
            _ => self.break_coordinators().await,
        }
    }

    /// Asks for a release, withdraws that, and asks again.
    async fn move_and_change_mind(&mut self, id: PartitionId, target: &Name) {
        let Some(owner) = self.state().partition(&id).and_then(|it| it.owner.clone()) else {
            return;
        };
        for to in [target, &owner.worker, target] {
            self.request("move", self.client.move_partitions(vec![id.clone()], Some(to)));
            self.watch(self.world.millis(20..1_200)).await;
        }
    }

    pub(crate) async fn disturb_copy(&mut self) {
        let copy = self.copies[self.world.draw(0..2) as usize].clone();
        let time = self.world.millis(0..13_000);
        match self.world.draw(0..8) {
            0 => {
                self.world.count("stop a copy");
                return copy.stop.cancel();
            }
            1..=3 => {
                self.world.count("fail the saves of a copy");
                return copy.fail_saves(2 * time);
            }
            4 => {
                self.world.count("kill a copy");
                copy.program.kill();
                return self.endanger_session(&copy);
            }
            5 => {
                self.world.count("pause a copy");
                copy.program.pause();
            }
            6 => {
                self.world.count("isolate a copy");
                copy.program.isolate();
            }
            _ => {
                self.world.count("lose the responses to a copy");
                copy.program.lose_responses();
            }
        }
        self.endanger_session(&copy);
        self.watch(time).await;
        copy.program.heal();
        copy.program.resume();
    }

    fn endanger_session(&self, copy: &Copy) {
        let state = self.state();
        let worker = state.worker(&copy.role.id());
        if let Some(session) = worker.and_then(|worker| worker.session) {
            self.world.endanger(session);
        }
    }

    async fn break_coordinators(&mut self) {
        let members: Vec<_> = self.cluster.members().collect();
        let victim = MemberId(self.world.draw(1..4).into());
        match self.world.draw(0..4) {
            0 => {
                self.world.count("crash a coordinator");
                self.cluster.crash(victim);
            }
            1 => {
                self.world.count("isolate a coordinator");
                self.cluster.network().partition(&[victim], &members);
            }
            2 => {
                self.world.count("isolate all coordinators");
                self.cluster.network().partition(&members, &members);
            }
            _ => {
                self.world.count("step a clock");
                let skew_ms = i64::from(self.world.draw(0..20_000)) - 10_000;
                self.cluster.clock(victim).unwrap().set_skew_ms(skew_ms);
            }
        }
        self.watch(self.world.millis(0..12_000)).await;
        self.cluster.network().heal();
        self.cluster.start_stopped().await.unwrap();
    }

    /// Makes an operator's call in the background. It may be refused, as when its worker is down.
    pub(crate) fn request(
        &mut self,
        what: &'static str,
        call: impl IntoFuture<IntoFuture: Send + 'static>,
    ) {
        self.world.count(what);
        let call = call.into_future();
        self.requests.push(tokio::spawn(async move { drop(call.await) }));
    }

    pub(crate) fn has_no_requests(&self) -> bool {
        self.requests.iter().all(JoinHandle::is_finished)
    }

    pub(crate) fn has_no_leavers(&self) -> bool {
        !self.workers.iter().any(Worker::is_leaving)
    }

    pub(crate) fn replace_gone_workers(&mut self) {
        for worker in self.workers.iter_mut().filter(|worker| worker.is_gone()) {
            *worker = Worker::start(&self.world, self.cluster.program(), worker.role);
        }
    }

    pub(crate) async fn finish(mut self) -> Verdict {
        self.world.set_calm(true);
        self.expect("all shards are served", |operator| {
            operator.uses().len() == operator.state().all::<Partition>().count()
        })
        .await;

        self.workers.iter().for_each(Worker::leave);
        self.expect("all workers leave", |operator| operator.workers.iter().all(Worker::is_gone))
            .await;
        self.expect("no worker has a session", |operator| {
            let state = operator.state();
            let mut labels = state.sessions_after(None).map(|(_, session)| &session.label);
            labels.all(|label| !label.starts_with("worker") || label.contains(LIBRARY))
        })
        .await;
        self.world.verdict()
    }

    pub(crate) async fn expect(&mut self, what: &'static str, holds: impl Fn(&Self) -> bool) {
        let give_up = Instant::now() + WAIT_MAX;
        while !self.has_given_up && !holds(self) {
            if Instant::now() > give_up {
                self.has_given_up = true;
                return self.world.violation(what, &format!("not so; in use: {:?}", self.uses()));
            }
            self.watch(CHECK_INTERVAL).await;
        }
    }

    /// Lets time pass under the oracle.
    pub(crate) async fn watch(&mut self, time: Duration) {
        let until = Instant::now() + time;
        while Instant::now() < until {
            sleep(CHECK_INTERVAL).await;
            let jobs: Vec<_> = self.jobs.iter().filter_map(Job::units).collect();
            self.world.check(&self.uses(), &jobs, &self.state());
            for copy in self.copies.iter_mut().filter(|copy| !copy.program.is_alive()) {
                *copy = Copy::start(&self.world, self.cluster.program(), copy.role);
            }
        }
    }

    pub(crate) fn uses(&self) -> Vec<Use> {
        let mut uses: Vec<_> = self.workers.iter().flat_map(Worker::uses).collect();
        uses.extend(self.copies.iter().flat_map(|copy| copy.uses()));
        let hashed = self.hashed_copy.iter().flat_map(Shards::owned);
        for shard in hashed.filter(|shard| shard.is_owned()) {
            let partition = PartitionId::new(name(SET), shard.number());
            let token = shard.epoch().token();
            uses.push(Use { worker: LIBRARY.to_owned(), partition, token, units: Units::new() });
        }
        uses
    }

    /// Returns the newest state of any coordinator.
    pub(crate) fn state(&self) -> State {
        let views = self.cluster.nodes().map(|node| node.coordinator().view());
        views.max_by_key(|view| view.state.revision()).unwrap().state.clone()
    }
}
