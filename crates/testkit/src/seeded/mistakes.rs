//! Restores and recoveries drawn from a seed, by an operator who checks nothing first.
//!
//! ```text
//! a deployed cluster -> some machines stop, some are cut off -> each target is restored or recovered, and starts
//!                    -> the other machines return, and the network heals, in any order
//! ```
//!
//! The targets are any subset of the machines, and a backup has any age. A command that refuses is not repeated.
//! Clients write to some of the clusters meanwhile. The oracle:
//!
//! - on a whole network, two clusters serve together for at most [`OVERLAP_MAX`], and one continues;
//! - without `--force`, a cluster whose quorum was never touched continues, and loses nothing;
//! - without `--force`, a cluster that serves is never displaced on a whole network;
//! - of two that served on both sides of a partition, the one that continues has the other's acknowledged writes,
//!   unless it served first or has writes that the other lacks;
//! - once the halted machines are wiped, as their error says, all are members of that cluster.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use quorate_node::{
    coordinator::Freshness,
    core::{ClusterId, Key, State},
    service::is_serving,
    storage::MemoryDisk,
};
use tokio::time::Instant;

use super::{
    deploys::{deployed, pick, run_seeds, up_to},
    offline::{self, Source},
    world::{SECOND, World, draw, scenario},
};

const OVERLAP_MAX: Duration = Duration::from_secs(10);

/// What is known of a cluster that has served since the machines stopped.
#[derive(Debug)]
struct Served {
    since: Instant,
    /// The acknowledged keys that it had when it last served.
    keys: BTreeSet<String>,
}

struct Operator<'a> {
    world: &'a mut World,
    fleet: Vec<u64>,
    seeds: Vec<u64>,
    backups: Vec<State>,
    is_forcing: bool,
    /// A backup has no addresses, so two restored machines that are no seeds could never find each other.
    has_restored_learner: bool,
    /// Whether clients write to the original cluster, and to the others.
    writes: [bool; 2],
    original: ClusterId,
    served: BTreeMap<ClusterId, Served>,
    is_partitioned: bool,
    /// The clusters that served during the partition, or before the sides had met again.
    apart: BTreeSet<ClusterId>,
    story: Vec<String>,
}

fn chance(one_in: u64) -> bool {
    draw().is_multiple_of(one_in)
}

fn shuffled(machines: &[u64]) -> Vec<u64> {
    let mut machines = machines.to_vec();
    machines.sort_by_cached_key(|_| draw());
    machines
}

impl Operator<'_> {
    fn note(&mut self, step: String) {
        tracing::info!(step);
        self.story.push(step);
    }

    #[track_caller]
    fn require(&self, holds: bool, rule: &str) {
        let (story, halted) = (self.story.join("; "), &self.world.halted);
        assert!(holds, "{rule}\n{story}; halted: {halted:?}\n{}", self.world.describe());
    }

    /// Takes backups of several ages, the last of which may lack nothing.
    async fn back_up(&mut self) {
        for _ in 0..3 {
            self.world.check_data(&self.fleet).await;
            self.backups.push(self.world.coordinator(self.fleet[0]).unwrap().view().state.clone());
        }
        if chance(2) {
            self.world.check_data(&self.fleet).await;
        }
    }

    /// Makes the mistakes. Returns whether a quorum of the original cluster was left alone.
    async fn blunder(&mut self) -> bool {
        let order = shuffled(&self.fleet);
        let (targets, others) =
            order.split_at(pick(&[1, 1, 1, 2, 2, order.len()]).min(order.len()));
        let share = pick(&[0, 0, 1, 2]);
        let down: Vec<u64> = others.iter().copied().filter(|_| draw() % 2 < share).collect();
        let cut: Vec<u64> = targets.iter().copied().filter(|_| draw() % 3 < 2).collect();
        let untouched = others.iter().filter(|it| !down.contains(it) && self.is_voter(**it));
        let has_quorum = 2 * untouched.count() > self.seeds.len();
        self.note(format!("targets {targets:?}, down {down:?}, cut off {cut:?}"));
        self.world.isolate(&cut);
        self.is_partitioned = !cut.is_empty();
        self.world.crash(&[targets, &down].concat());
        self.world.pass(up_to(pick(&[100, 5_000, 15_000])) + SECOND / 4).await;

        let (starts_each, mut returning) = (chance(2), shuffled(&down));
        for target in targets {
            self.replace(*target).await;
            if starts_each {
                self.start(&[*target]).await;
            }
        }
        if !starts_each {
            // Former members may even be back before the new cluster starts.
            if chance(3) {
                self.start(&std::mem::take(&mut returning)).await;
            }
            self.start(targets).await;
        }
        while !returning.is_empty() {
            if chance(4) {
                self.heal().await;
            }
            let together = returning.split_off(pick(&[0, returning.len() - 1]));
            self.start(&together).await;
        }
        self.heal().await;
        has_quorum
    }

    fn is_voter(&self, machine: u64) -> bool {
        let coordinator = self.world.coordinator(machine).unwrap();
        coordinator.view().membership.voter_ids().any(|id| id == coordinator.member_id().get())
    }

    async fn replace(&mut self, machine: u64) {
        let age = usize::try_from(draw() % 3).unwrap();
        let is_seed = self.seeds.contains(&machine);
        let (source, act) = if chance(2) || !is_seed && self.has_restored_learner {
            (Source::Survivor, "recover".to_owned())
        } else {
            self.has_restored_learner |= !is_seed;
            self.world.replace_disk(machine, MemoryDisk::new());
            (Source::Backup(Box::new(self.backups[age].clone())), format!("restore backup {age}"))
        };
        let outcome = offline::replace(self.world, machine, source, self.is_forcing).await;
        self.note(format!("{act} on m{machine}: {outcome:?}"));
    }

    async fn start(&mut self, machines: &[u64]) {
        self.note(format!("start {machines:?}"));
        self.world.start(machines);
        self.watch(up_to(pick(&[300, 4_000, 8_000]))).await;
    }

    async fn heal(&mut self) {
        if !self.is_partitioned {
            return;
        }
        self.note("heal".to_owned());
        self.world.network.heal();
        // Until their next probe, the sides may act as if they were still apart.
        self.watch(3 * SECOND).await;
        self.is_partitioned = false;
    }

    /// Lets time pass, while clients use every cluster that serves. Returns those that served last.
    async fn watch(&mut self, duration: Duration) -> BTreeSet<ClusterId> {
        let end = Instant::now() + duration;
        loop {
            let mut serving = BTreeSet::new();
            for machine in shuffled(&self.fleet) {
                let cluster = self.world.coordinator(machine).map(|it| it.cluster_id());
                if let Some(cluster) = cluster.filter(|it| !serving.contains(it))
                    && self.visit(machine, cluster).await
                {
                    serving.insert(cluster);
                }
            }
            if self.is_partitioned {
                self.apart.extend(&serving);
            }
            if Instant::now() >= end {
                return serving;
            }
            self.world.pass(SECOND * 2 / 5).await;
        }
    }

    /// Returns whether a linearizable read through this machine succeeds.
    async fn visit(&mut self, machine: u64, cluster: ClusterId) -> bool {
        let coordinator = self.world.coordinator(machine).unwrap().clone();
        let (since, has_contact) = (Instant::now(), *coordinator.in_contact().borrow());
        let read = coordinator.read(Freshness::Linearizable, since + SECOND / 5);
        let Some(Ok(view)) = (if has_contact { Some(read.await) } else { None }) else {
            return false;
        };
        let has = |key: &&String| view.state.get(&Key::entry((*key).clone())).is_some();
        let mut keys: BTreeSet<_> = self.world.acknowledged.iter().filter(has).cloned().collect();
        if self.writes[usize::from(cluster != self.original)] && self.world.write(machine).await {
            keys.extend(self.world.acknowledged.last().cloned());
        }
        if !self.served.contains_key(&cluster) {
            self.note(format!("{cluster} serves at m{machine}"));
        }
        let served = self.served.entry(cluster).or_insert(Served { since, keys: BTreeSet::new() });
        let has_kept = served.keys.is_subset(&keys);
        served.keys = keys;
        self.require(has_kept, "a cluster has lost a write of its own");
        true
    }

    /// Checks the oracle. Returns the cluster that continues, if any has served.
    async fn judge(&mut self, has_quorum: bool) -> Option<ClusterId> {
        let serving = self.watch(OVERLAP_MAX).await;
        self.require(serving.len() <= 1, "two clusters that reach each other serve");
        let serving = self.watch(5 * SECOND).await;
        self.require(
            serving.len() == self.served.len().min(1),
            "not exactly one cluster continues",
        );
        let winner = *serving.first()?;
        if self.is_forcing {
            return Some(winner);
        }
        self.require(!has_quorum || winner == self.original, "a live cluster was replaced");
        let kept = &self.served[&winner];
        for (loser, lost) in self.served.iter().filter(|(id, _)| **id != winner) {
            let were_apart = self.apart.contains(loser) && self.apart.contains(&winner);
            self.require(were_apart, "a serving cluster was displaced on a whole network");
            let has_claim = kept.since < lost.since || !kept.keys.is_subset(&lost.keys);
            self.require(
                lost.keys.is_subset(&kept.keys) || has_claim,
                "writes were lost needlessly",
            );
        }
        Some(winner)
    }

    async fn rejoin(&mut self, winner: ClusterId) {
        let halted = Vec::from_iter(self.world.halted.clone());
        self.note(format!("wipe {halted:?}"));
        self.world.wipe(&halted);
        let is_member = |world: &World, machine: &u64| {
            world
                .coordinator(*machine)
                .is_some_and(|it| it.cluster_id() == winner && is_serving(it))
        };
        let (fleet, what) = (&self.fleet, format!("all to join after: {}", self.story.join("; ")));
        self.world.until(&what, |world| fleet.iter().all(|it| is_member(world, it))).await;
        self.world.acknowledged = Vec::from_iter(self.served[&winner].keys.clone());
        self.world.check_data(&self.fleet).await;
    }
}

fn run(seed: u64) {
    let seeds = if seed % 4 == 3 { 5 } else { 3 };
    scenario(seed, seeds, async |world| {
        let (fleet, seeds) = deployed(world, seeds).await;
        world.has_replaced = true;
        let mut operator = Operator {
            original: world.coordinator(fleet[0]).unwrap().cluster_id(),
            world,
            seeds: fleet[..seeds].to_vec(),
            fleet,
            backups: Vec::new(),
            has_restored_learner: false,
            is_forcing: seed % 10 == 9,
            writes: [chance(2), chance(2)],
            served: BTreeMap::new(),
            is_partitioned: false,
            apart: BTreeSet::new(),
            story: Vec::new(),
        };
        operator.back_up().await;
        let has_quorum = operator.blunder().await;
        if let Some(winner) = operator.judge(has_quorum).await {
            operator.rejoin(winner).await;
        }
    });
}

#[test]
fn no_restore_or_recovery_ends_a_live_cluster() {
    run_seeds("mistakes", "0..8", run);
}

#[test]
fn a_restored_member_yields_to_a_majority_that_starts_with_it() {
    scenario(1, 3, async |world| {
        let (fleet, _) = deployed(world, 3).await;
        world.has_replaced = true;
        let backup = Box::new(world.coordinator(fleet[0]).unwrap().view().state.clone());
        world.check_data(&fleet).await;
        world.crash(&fleet);
        world.pass(SECOND).await;
        world.replace_disk(fleet[0], MemoryDisk::new());
        offline::replace(world, fleet[0], Source::Backup(backup), false).await.unwrap();
        world.start(&fleet[..1]);
        world.pass(SECOND).await;
        world.start(&fleet[1..]);
        world.pass(10 * SECOND).await;
        assert_eq!(Vec::from_iter(world.halted.clone()), fleet[..1]);
        world.check_data(&fleet[1..]).await;
    });
}
