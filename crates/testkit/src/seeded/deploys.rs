//! Deploys drawn from a seed, by an operator who knows only readiness.
//!
//! The operator stops one copy at a time, and goes on the moment that the next one is ready. With three or more
//! voters, a stop may be a power cut, and any step may meet a crash or a partition of any copy. The oracle:
//!
//! - every copy that is started becomes ready, and no acknowledged write is lost;
//! - while one copy is stopped and nothing else is wrong, writes succeed;
//! - in the end, the cluster has as many voters as seeds, and all of them run.
//!
//! One deploy follows the other at once. The exception is a copy that was killed with no start after it: that is a
//! failure, and the operator waits until the cluster tolerates the next.
//!
//! `mistakes` continues a deploy with restores and recoveries. `QUORATE_SEEDS=FROM..TO` selects the seeds.

use std::time::Duration;

use quorate_core::{Origin, internal::exclude};
use quorate_grpc::service::is_serving;
use quorate_replica::members::{self, MemberChange, Standing};
use tokio::time::Instant;

use super::{
    transport::address,
    world::{Event, SECOND, World, draw, scenario},
};

#[derive(Debug, Clone, Copy)]
enum Deploy {
    InPlace,
    Wiped,
    /// Starts each successor at a new address before the old copy stops.
    Surge,
    /// Starts it afterwards.
    Recreate,
    /// Starts it afterwards, with the old disk.
    Moved,
    ScaleOut,
    ScaleIn,
    AllStopped,
}

const DEPLOYS: [Deploy; 8] = [
    Deploy::InPlace,
    Deploy::Wiped,
    Deploy::Surge,
    Deploy::Recreate,
    Deploy::Moved,
    Deploy::ScaleOut,
    Deploy::ScaleIn,
    Deploy::AllStopped,
];

struct Operator<'a> {
    world: &'a mut World,
    /// The machines that should run. The first `seeds` are the seeds.
    fleet: Vec<u64>,
    seeds: usize,
    last_machine: u64,
    has_faults: bool,
    /// A copy was killed, and none has become ready since.
    has_killed: bool,
}

pub(super) fn pick<T: Copy>(choices: &[T]) -> T {
    choices[usize::try_from(draw()).unwrap() % choices.len()]
}

pub(super) fn up_to(ms: u64) -> Duration {
    Duration::from_millis(draw() % ms)
}

impl Operator<'_> {
    async fn deploy(&mut self, deploy: Deploy) {
        tracing::info!(?deploy, fleet = ?self.fleet, self.seeds, "deploy");
        let mut order: Vec<usize> = (0..self.fleet.len()).collect();
        order.sort_by_cached_key(|_| draw());
        match deploy {
            // The only copy cannot lose its disk.
            Deploy::Wiped | Deploy::Recreate if self.fleet.len() == 1 => {}
            Deploy::InPlace | Deploy::Wiped | Deploy::Surge | Deploy::Recreate | Deploy::Moved => {
                for at in order {
                    self.replace(at, deploy).await;
                }
            }
            Deploy::ScaleOut => {
                let new = self.new_machine();
                self.fleet.push(new);
                self.start(new).await;
            }
            Deploy::ScaleIn if self.fleet.len() > self.seeds => {
                let last = self.fleet.pop().unwrap();
                self.stop(last).await;
            }
            Deploy::ScaleIn => self.shrink().await,
            Deploy::AllStopped => self.stop_all(&order).await,
        }
        if self.has_killed {
            self.check().await;
        }
    }

    async fn replace(&mut self, at: usize, deploy: Deploy) {
        let old = self.fleet[at];
        if matches!(deploy, Deploy::Surge) {
            self.fleet[at] = self.new_machine();
            // A lone seed must be told where its cluster is.
            let contact = (self.seeds == 1 && at == 0).then_some(old);
            self.configure(self.fleet[at], contact);
            self.world.start(&[self.fleet[at]]);
            self.await_ready(self.fleet[at]).await;
            return self.stop(old).await;
        }
        self.stop(old).await;
        if matches!(deploy, Deploy::Recreate | Deploy::Moved) {
            self.fleet[at] = self.new_machine();
        }
        if matches!(deploy, Deploy::Moved) {
            self.world.move_disk(old, self.fleet[at]);
        }
        if matches!(deploy, Deploy::Wiped) {
            self.configure(old, None);
            self.world.wipe(&[old]);
        }
        self.start(self.fleet[at]).await;
    }

    /// Removes two seeds for good. Their supervisors keep restarting them.
    async fn shrink(&mut self) {
        if self.seeds < 5 {
            return;
        }
        self.check().await;
        (self.seeds, self.world.has_shrunk) = (self.seeds - 2, true);
        let (removed, origin) = (self.fleet.split_off(self.seeds), Origin::new("operator", ""));
        let through = self.world.coordinator(self.fleet[0]).unwrap().clone();
        for machine in &removed {
            let id = self.world.coordinator(*machine).unwrap().member_id();
            let deadline = Instant::now() + 10 * SECOND;
            through.propose(exclude(id, true), deadline).await.unwrap().outcome.result.unwrap();
            let change = MemberChange::Remove { id, force: false };
            through.change_members(&change, &origin, deadline).await.unwrap().unwrap();
        }
        let is_out =
            |world: &World| removed.iter().all(|it| world.waits_for(*it).contains("shrink"));
        self.world.until("the removed members to be refused", is_out).await;
    }

    async fn stop_all(&mut self, order: &[usize]) {
        let machines: Vec<u64> = order.iter().map(|at| self.fleet[*at]).collect();
        match draw() % 3 {
            0 => self.world.crash(&machines),
            1 => self.world.stop(&machines).await,
            _ => {
                for machine in &machines {
                    self.world.stop(&[*machine]).await;
                }
            }
        }
        self.disturb();
        for machine in &machines {
            self.configure(*machine, None);
            self.world.start(&[*machine]);
            self.world.pass(up_to(500)).await;
        }
        for machine in machines {
            self.await_ready(machine).await;
        }
    }

    async fn stop(&mut self, machine: u64) {
        self.disturb();
        let is_undisturbed = self.world.is_calm();
        tracing::info!(machine, "stop");
        if self.has_faults && draw().is_multiple_of(4) {
            self.world.crash(&[machine]);
            self.has_killed = true;
        } else {
            self.world.stop(&[machine]).await;
        }
        let other = self.fleet.iter().copied().find(|it| *it != machine);
        // Half of the operators do not even wait for a write.
        if let Some(other) = other.filter(|_| is_undisturbed && draw().is_multiple_of(2)) {
            let deadline = Instant::now() + 5 * SECOND;
            while !self.world.write(other).await {
                assert!(Instant::now() < deadline, "no write succeeds: {}", self.world.describe());
            }
        }
    }

    async fn start(&mut self, machine: u64) {
        self.configure(machine, None);
        self.world.start(&[machine]);
        self.await_ready(machine).await;
    }

    async fn await_ready(&mut self, machine: u64) {
        self.disturb();
        let is_ready = |world: &World| world.coordinator(machine).is_some_and(is_serving);
        self.world.until(&format!("m{machine} to be ready"), is_ready).await;
        tracing::info!(machine, "ready");
        self.has_killed = false;
    }

    /// Gives a machine the present list of seeds.
    fn configure(&mut self, machine: u64, contact: Option<u64>) {
        // A list that names only itself would make an empty copy bootstrap a cluster.
        let other = self.fleet.iter().copied().find(|it| *it != machine);
        let is_alone = self.fleet[..self.seeds] == [machine];
        let seeds = contact.or(other.filter(|_| is_alone)).map(|it| vec![it]);
        let seeds = seeds.unwrap_or_else(|| self.fleet[..self.seeds].to_vec());
        let server = self.world.config(machine);
        server.seeds.as_mut().unwrap().addresses = seeds.into_iter().map(address).collect();
        server.advertise.peer = Some(address(machine));
    }

    /// Schedules a fault for some steps. One lasts at a time.
    fn disturb(&mut self) {
        if self.has_faults && self.world.is_calm() && draw().is_multiple_of(3) {
            let (machine, duration) = (pick(&self.fleet), up_to(4_000));
            let event = pick(&[Event::Crash(machine, duration), Event::Isolate(machine, duration)]);
            self.world.schedule(up_to(pick(&[20, 700, 2_000])), event);
        }
    }

    fn new_machine(&mut self) -> u64 {
        self.last_machine += 1;
        self.last_machine
    }

    async fn check(&mut self) {
        let (fleet, seeds) = (&self.fleet, self.seeds);
        let is_whole = |world: &World| {
            let running: Vec<_> = fleet.iter().filter_map(|it| world.coordinator(*it)).collect();
            let Some(first) = running.first() else { return false };
            let mut voters = members::list(&first.view());
            voters.retain(|member| member.standing == Standing::Voter);
            world.is_calm()
                && running.iter().filter(|it| is_serving(it)).count() == fleet.len()
                && voters.len() == seeds
                && voters.iter().all(|voter| running.iter().any(|it| it.member_id() == voter.id))
        };
        self.world.until("all voters to run", is_whole).await;
        self.world.check_data(fleet).await;
    }
}

/// Starts `seeds` seeds and up to two learners, and runs the deploys. Returns the machines, the seeds first, and
/// the number of seeds.
async fn operate(
    world: &mut World,
    (seeds, has_faults): (u64, bool),
    deploys: impl AsyncFnOnce(&mut Operator<'_>),
) -> (Vec<u64>, usize) {
    let last_machine = seeds + pick(&[0, 0, 1, 2]);
    let fleet: Vec<u64> = (1..=last_machine).collect();
    world.start(&fleet);
    let is_ready = |world: &World, it: &u64| world.coordinator(*it).is_some_and(is_serving);
    world.until("the cluster", |world| fleet.iter().all(|it| is_ready(world, it))).await;
    let seeds = usize::try_from(seeds).unwrap();
    let mut operator =
        Operator { world, fleet, seeds, last_machine, has_faults, has_killed: false };
    operator.world.write(1).await;
    deploys(&mut operator).await;
    operator.check().await;
    (operator.fleet, operator.seeds)
}

/// Forms a cluster, and sometimes deploys it once. Returns its machines, which all have the present list of seeds,
/// and the number of seeds.
pub(super) async fn deployed(world: &mut World, seeds: u64) -> (Vec<u64>, usize) {
    operate(world, (seeds, false), async |operator| {
        if draw().is_multiple_of(4) {
            operator.deploy(pick(&[Deploy::Wiped, Deploy::Surge, Deploy::Moved])).await;
        }
        operator.fleet.clone().into_iter().for_each(|it| operator.configure(it, None));
    })
    .await
}

fn run(seed: u64) {
    let seeds = [3, 3, 5, 3, 1, 3, 2, 5][usize::try_from(seed % 8).unwrap()];
    scenario(seed, seeds, async |world| {
        operate(world, (seeds, seeds >= 3 && !seed.is_multiple_of(5)), async |operator| {
            operator.deploy(DEPLOYS[usize::try_from((seed + seed / 8) % 8).unwrap()]).await;
            operator.deploy(pick(&DEPLOYS)).await;
        })
        .await;
        assert_eq!(world.clusters.len(), 1, "seed {seed}");
    });
}

/// Runs the seeds that `QUORATE_SEEDS` selects, or else the `usual` ones.
pub(super) fn run_seeds(name: &str, usual: &str, run: fn(u64)) {
    let range = std::env::var("QUORATE_SEEDS").unwrap_or_else(|_| usual.to_owned());
    let (from, to) = range.split_once("..").expect("QUORATE_SEEDS is FROM..TO");
    let seeds = from.parse::<u64>().unwrap()..to.parse().unwrap();
    assert!(!seeds.is_empty(), "QUORATE_SEEDS selects no seed: 5..6 is seed 5");
    let failed: Vec<u64> =
        seeds.clone().filter(|seed| std::panic::catch_unwind(|| run(*seed)).is_err()).collect();
    println!("{name}: seeds={} failed={}", seeds.count(), failed.len());
    assert!(failed.is_empty(), "failed seeds: {failed:?}");
}

#[test]
#[ignore = "slow"]
fn no_deploy_loses_the_quorum() {
    run_seeds("deploys", "0..12", run);
}

#[test]
fn a_plain_restart_of_three_members_changes_no_membership() {
    scenario(1, 3, async |world| {
        world.start(&[1, 2, 3]);
        world.settle(&[1, 2, 3], &[]).await;
        let changed_at = |world: &World| *world.coordinator(1).unwrap().view().membership.log_id();
        let before = changed_at(world);
        let (fleet, has_faults, has_killed) = (vec![1, 2, 3], false, false);
        let mut operator =
            Operator { world, fleet, seeds: 3, last_machine: 3, has_faults, has_killed };
        for deploy in [Deploy::InPlace, Deploy::AllStopped, Deploy::AllStopped] {
            operator.deploy(deploy).await;
        }
        operator.check().await;
        assert_eq!(changed_at(operator.world), before);
    });
}
