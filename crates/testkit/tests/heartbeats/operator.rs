//! Runs one seed: starts the workers, disturbs them and the coordinators, repairs everything, and has the workers leave.

use std::time::Duration;

use quorate::{Client, Shards};
use quorate_core::{MemberId, Name, ShardSetOptions, State, fixtures::name};
use quorate_testkit::SimCluster;
use tokio::time::{Instant, sleep};

use crate::{
    worker::Worker,
    world::{SET, SHARDS, Use, Verdict, World, partition},
};

const ACTIONS: u32 = 25;
const CHECK_INTERVAL: Duration = Duration::from_millis(25);
/// How long a user waits for a recovery or a stop. The cluster tries a worker whose loads have failed again after 30 s.
const WAIT_MAX: Duration = Duration::from_secs(60);

struct Operator {
    world: World,
    cluster: SimCluster,
    client: Client,
    workers: Vec<Worker>,
    /// A copy of the library that shares the set.
    copy: Shards,
}

pub(crate) async fn run(seed: u64) -> Verdict {
    let world = World::new(seed);
    let cluster = SimCluster::serving(3).await;
    let client = cluster.program().connect();
    client.create_shard_set(&name(SET), SHARDS, ShardSetOptions::default()).await.unwrap();
    let workers = ["a", "b", "c"].map(|name| Worker::start(&world, cluster.program(), name)).into();
    let copy = client.shards(SET, SHARDS).resizable().serve_at("library:1").await.unwrap();

    let mut operator = Operator { world, cluster, client, workers, copy };
    for _ in 0..ACTIONS {
        operator.watch(operator.world.millis(0..1_500)).await;
        operator.act().await;
        operator.replace_gone_workers();
    }
    operator.finish().await;
    operator.world.verdict()
}

impl Operator {
    async fn act(&mut self) {
        let shard = self.world.draw(0..SHARDS);
        let chosen = self.world.draw(0..3) as usize;
        let worker = name(&format!("{SET}.{}", self.workers[chosen].name));
        match self.world.draw(0..22) {
            0..=3 => self.request(
                "move",
                self.client.move_partitions(vec![partition(shard)], Some(&worker)),
            ),
            4..=10 => self.move_and_change_mind(shard, &worker).await,
            11 => self.request("evict", self.client.evict_worker(&worker)),
            12 => self.request("resize", self.client.resize_shard_set(&name(SET), 2 * SHARDS)),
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
                let twin =
                    Worker::start(&self.world, self.cluster.program(), &self.workers[chosen].name);
                self.workers.push(twin);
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
    async fn move_and_change_mind(&self, shard: u32, target: &Name) {
        let id = partition(shard);
        let Some(owner) = self.state().partition(&id).and_then(|it| it.owner.clone()) else {
            return;
        };
        for to in [target, &owner.worker, target] {
            self.request("move", self.client.move_partitions(vec![id.clone()], Some(to)));
            self.watch(self.world.millis(20..1_200)).await;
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
    fn request(&self, what: &'static str, call: impl IntoFuture<IntoFuture: Send + 'static>) {
        self.world.count(what);
        let call = call.into_future();
        tokio::spawn(async move { drop(call.await) });
    }

    fn replace_gone_workers(&mut self) {
        for worker in self.workers.iter_mut().filter(|worker| worker.is_gone()) {
            *worker = Worker::start(&self.world, self.cluster.program(), &worker.name);
        }
    }

    async fn finish(&mut self) {
        self.world.calm_down();
        self.expect("all shards are served", |operator| {
            let state = operator.state();
            let shards = (0..).take_while(|shard| state.partition(&partition(*shard)).is_some());
            operator.uses().len() == shards.count()
        })
        .await;

        self.workers.iter().for_each(Worker::leave);
        self.expect("all workers leave", |operator| operator.workers.iter().all(Worker::is_gone))
            .await;
        self.expect("no worker has a session", |operator| {
            let state = operator.state();
            let mut labels = state.sessions_after(None).map(|(_, session)| &session.label);
            labels.all(|label| !label.starts_with("worker") || label.contains("library"))
        })
        .await;
    }

    async fn expect(&self, what: &'static str, holds: impl Fn(&Self) -> bool) {
        let give_up = Instant::now() + WAIT_MAX;
        while !holds(self) {
            if Instant::now() > give_up {
                return self.world.violation(what, &format!("not so; in use: {:?}", self.uses()));
            }
            self.watch(CHECK_INTERVAL).await;
        }
    }

    /// Lets time pass under the oracle.
    async fn watch(&self, time: Duration) {
        let until = Instant::now() + time;
        while Instant::now() < until {
            sleep(CHECK_INTERVAL).await;
            self.world.check(&self.uses(), &self.state());
        }
    }

    fn uses(&self) -> Vec<Use> {
        let mut uses: Vec<_> = self.workers.iter().flat_map(Worker::uses).collect();
        for shard in self.copy.owned().into_iter().filter(|shard| shard.is_owned()) {
            let token = shard.epoch().token();
            uses.push(Use { worker: "library".to_owned(), shard: shard.number(), token });
        }
        uses
    }

    /// Returns the newest state of any coordinator.
    fn state(&self) -> State {
        let views = self.cluster.nodes().map(|node| node.coordinator().view());
        views.max_by_key(|view| view.state.revision()).unwrap().state.clone()
    }
}
