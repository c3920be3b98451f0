//! Restores and recoveries drawn from a seed, by an operator who checks nothing first.
//!
//! ```text
//! a deployed cluster -> some machines stop, some are cut off -> each target is restored or recovered, and starts
//!                    -> the other machines return, and the network heals, in any order
//! ```
//!
//! The targets are any subset of the machines, and a backup has any age. A command that refuses is not repeated.
//! A new cluster may be recovered again. Clients write to some clusters, and hold a lock, a shard and a GPU in most. Any
//! machines restart at any moment, for up to 40 s. `holders` checks the holders all the time. The oracle, once all machines run and reach each other:
//!
//! - one cluster serves, and further restarts let no other serve;
//! - a cluster without data of its own has not displaced one that has acknowledged writes;
//! - the original cluster has not displaced a new one that has acknowledged a write;
//! - the others wait and say why, an alert names them, and one that is chosen serves all its writes;
//! - the cluster that serves grants all three things again;
//! - once their machines are wiped, all are members of the cluster that serves.
//!
//! With `--force`, a new cluster continues instead, and the others exit.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use quorate_control::coordinator::Coordinator;
use quorate_core::{ClusterId, Kind, State};
use quorate_grpc::service::is_serving;
use quorate_replica::outcome::{Freshness, Role};
use quorate_replica::restore::internal::SilentRival;
use quorate_storage::MemoryDisk;
use tokio::time::Instant;

use super::{
    deploys::{deployed, pick, run_seeds, up_to},
    holders::{self, Holders, Thing},
    offline::{self, Source},
    world::{Event, SECOND, World, draw, scenario},
};

/// Time for clusters that reach each other to meet, and for an election.
const MEETING_MAX: Duration = Duration::from_secs(10);

/// What is known of a cluster that has served.
#[derive(Debug, Default)]
struct Served {
    /// The keys that it had when it last served, without locks.
    keys: BTreeSet<String>,
    has_acknowledged: bool,
}

struct Operator<'a> {
    world: &'a mut World,
    fleet: Vec<u64>,
    seeds: Vec<u64>,
    backups: Vec<State>,
    is_forcing: bool,
    /// A backup has no addresses, so two restored machines that are no seeds could never find each other.
    has_restored_learner: bool,
    /// One in how many visits writes to the original cluster, and to the others. `None`: none does.
    write_rarity: [Option<u64>; 2],
    /// Whether the original cluster has holders, and whether the others have.
    has_holders: [bool; 2],
    holders: Holders,
    /// Since when a majority of each cluster's voters has run.
    running_since: BTreeMap<ClusterId, Instant>,
    /// When the network was last partitioned, or a restart under way.
    disturbed_at: Instant,
    original: ClusterId,
    served: BTreeMap<ClusterId, Served>,
    is_partitioned: bool,
    has_restarts: bool,
    /// The clusters of which a quorum still has its disks.
    viable: BTreeSet<ClusterId>,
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
        self.world.check_data(&self.fleet).await;
        let coordinator = self.world.coordinator(self.fleet[0]).unwrap().clone();
        holders::set_up(&coordinator).await;
        for _ in 0..3 {
            self.world.check_data(&self.fleet).await;
            self.hold(&coordinator).await;
            self.world.pass(SECOND / 4).await;
            self.backups.push(self.world.coordinator(self.fleet[0]).unwrap().view().state.clone());
        }
        if chance(2) {
            self.world.check_data(&self.fleet).await;
        }
        let keys = self.world.acknowledged.iter().cloned().collect();
        self.served.insert(self.original, Served { keys, has_acknowledged: true });
    }

    /// Makes the mistakes.
    async fn blunder(&mut self) {
        let order = shuffled(&self.fleet);
        let (targets, others) =
            order.split_at(pick(&[1, 1, 1, 2, 2, order.len()]).min(order.len()));
        let share = pick(&[0, 0, 1, 2]);
        let down: Vec<u64> = others.iter().copied().filter(|_| draw() % 2 < share).collect();
        let cut: Vec<u64> = targets.iter().copied().filter(|_| draw() % 3 < 2).collect();
        if 2 * others.iter().filter(|it| self.is_voter(**it)).count() > self.seeds.len() {
            self.viable.insert(self.original);
        }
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
                self.recover_again(targets[0]).await;
            }
            if chance(4) {
                self.heal().await;
            }
            let together = returning.split_off(pick(&[0, returning.len() - 1]));
            self.start(&together).await;
        }
        self.heal().await;
    }

    async fn recover_again(&mut self, machine: u64) {
        let Some(coordinator) = self.world.coordinator(machine) else { return };
        let cluster = coordinator.cluster_id();
        if !coordinator.view().membership.voter_ids().eq([coordinator.member_id().get()]) {
            return;
        }

        self.world.crash(&[machine]);
        self.world.pass(SECOND).await;
        let outcome = offline::replace(self.world, machine, Source::Survivor, false).await;
        self.note(format!("recover m{machine} again: {outcome:?}"));
        if let Ok(successor) = outcome {
            self.holders.note_made(successor);
            self.viable.remove(&cluster);
            self.viable.insert(successor);
            if let Some(served) = self.served.remove(&cluster).filter(|it| it.has_acknowledged) {
                self.served.insert(successor, served);
            }
        }
        self.start(&[machine]).await;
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
        if let Ok(cluster) = outcome {
            self.viable.insert(cluster);
            self.holders.note_made(cluster);
        }
    }

    async fn start(&mut self, machines: &[u64]) {
        self.note(format!("start {machines:?}"));
        self.world.start(machines);
        self.watch(up_to(pick(&[300, 4_000, 8_000, 25_000]))).await;
    }

    async fn heal(&mut self) {
        if !self.is_partitioned {
            return;
        }
        self.note("heal".to_owned());
        self.world.network.heal();
        self.is_partitioned = false;
        self.watch(up_to(4_000)).await;
    }

    /// Schedules a restart of one machine, of its cluster, or of all.
    fn restart_some(&mut self) {
        let one = pick(&self.fleet);
        let machines = match draw() % 5 {
            0 => self.fleet.clone(),
            1 | 2 => self.machines(|cluster| cluster == self.cluster_of(one)),
            _ => vec![one],
        };
        let longest_ms = pick(&[200, 3_000, 6_000, 15_000, 40_000]);
        self.note(format!("restart {machines:?} within {longest_ms} ms"));

        let after = up_to(400);
        for machine in machines {
            self.world.schedule(after, Event::Crash(machine, up_to(longest_ms)));
        }
    }

    fn cluster_of(&self, machine: u64) -> Option<ClusterId> {
        self.world.coordinator(machine).map(|it| it.cluster_id())
    }

    fn machines(&self, test: impl Fn(Option<ClusterId>) -> bool) -> Vec<u64> {
        self.fleet.iter().copied().filter(|it| test(self.cluster_of(*it))).collect()
    }

    /// Lets time pass, while clients use every cluster that serves. Returns all that served.
    async fn watch(&mut self, duration: Duration) -> BTreeSet<ClusterId> {
        let end = Instant::now() + duration;
        let mut all = BTreeSet::new();
        loop {
            if self.has_restarts && chance(12) {
                self.restart_some();
            }

            self.note_running();
            let mut serving = BTreeSet::new();
            for machine in shuffled(&self.fleet) {
                if let Some(cluster) = self.cluster_of(machine).filter(|it| !serving.contains(it))
                    && self.visit(machine, cluster).await
                {
                    serving.insert(cluster);
                }
            }
            all.extend(serving);

            if Instant::now() >= end {
                return all;
            }
            self.world.pass(SECOND * 2 / 5).await;
        }
    }

    fn note_running(&mut self) {
        let mut members: BTreeMap<ClusterId, Vec<&Coordinator>> = BTreeMap::new();
        for coordinator in self.fleet.iter().filter_map(|it| self.world.coordinator(*it)) {
            members.entry(coordinator.cluster_id()).or_default().push(coordinator);
        }
        members.retain(|_, running| {
            let newest = running.iter().map(|it| it.view()).max_by_key(|view| view.index).unwrap();
            let voters: Vec<u64> = newest.membership.voter_ids().collect();
            let votes = running.iter().filter(|it| voters.contains(&it.member_id().get()));
            2 * votes.count() > voters.len()
        });

        self.running_since.retain(|cluster, _| members.contains_key(cluster));
        for cluster in members.into_keys() {
            self.running_since.entry(cluster).or_insert_with(Instant::now);
        }
        if self.is_partitioned || !self.world.is_calm() {
            self.disturbed_at = Instant::now();
        }
    }

    /// Notes the clusters that `cluster`, which serves, must have met: they ran when it started, or have run beside it for long.
    fn note_meetings(&mut self, cluster: ClusterId) {
        let Some(own_since) = self.running_since.get(&cluster).copied() else { return };
        for (other, since) in &self.running_since {
            let reachable_since = self.disturbed_at.max(*since);
            if own_since > reachable_since || reachable_since.elapsed() >= MEETING_MAX {
                self.holders.note_meeting(cluster, *other);
            }
        }
    }

    async fn hold(&mut self, coordinator: &Coordinator) {
        if !self.has_holders[usize::from(coordinator.cluster_id() != self.original)] {
            return;
        }
        if chance(10) {
            self.holders.release(coordinator).await;
        }
        if let Err(violation) = self.holders.step(coordinator).await {
            self.require(false, &violation);
        }
    }

    /// Checks that the cluster grants all three things.
    async fn check_grants(&mut self, winner: ClusterId) {
        self.has_holders = [true; 2];
        let deadline = Instant::now() + 4 * MEETING_MAX;
        let mut granted = BTreeSet::new();
        while granted.len() < Thing::ALL.len() {
            self.require(Instant::now() < deadline, &format!("only {granted:?} were granted"));
            self.watch(SECOND / 2).await;
            granted.extend(self.holders.held(winner).into_keys());
        }
    }

    /// Waits until the restarts are over and the clusters have met. Returns all that served meanwhile.
    async fn calm_down(&mut self) -> BTreeSet<ClusterId> {
        let mut all = BTreeSet::new();
        while !self.world.is_calm() {
            all.extend(self.watch(SECOND).await);
        }
        all.extend(self.watch(MEETING_MAX).await);
        all
    }

    /// Returns whether a linearizable read through this machine succeeds.
    async fn visit(&mut self, machine: u64, cluster: ClusterId) -> bool {
        let coordinator = self.world.coordinator(machine).unwrap().clone();
        if !*coordinator.in_contact().borrow() {
            return false;
        }
        let read = coordinator.read(Freshness::Linearizable, Instant::now() + SECOND / 5);
        let Ok(view) = read.await else { return false };
        let data = view.state.records_of(Kind::Entry).filter(|it| it.1.value.session().is_none());
        let mut keys: BTreeSet<_> =
            data.map(|(key, _)| String::from_utf8_lossy(&key.bytes).into_owned()).collect();

        self.note_meetings(cluster);
        self.hold(&coordinator).await;
        let rarity = self.write_rarity[usize::from(cluster != self.original)];
        let has_written = rarity.is_some_and(chance) && self.world.write(machine).await;
        keys.extend(self.world.acknowledged.last().filter(|_| has_written).cloned());

        if !self.served.contains_key(&cluster) {
            self.note(format!("{cluster} serves at m{machine}"));
        }
        let served = self.served.entry(cluster).or_default();
        let has_kept = served.keys.is_subset(&keys);
        served.keys = keys;
        served.has_acknowledged |= has_written;
        self.require(has_kept, "a cluster has lost a write of its own");
        true
    }

    /// Returns the cluster that continues, unless the operator has wiped the quorum and made no other.
    async fn settle(&mut self) -> Option<ClusterId> {
        self.has_restarts = false;
        // The winner must not earn its place afterwards.
        self.write_rarity = [None; 2];
        self.calm_down().await;

        let serving = self.watch(3 * SECOND).await;
        self.require(serving.len() <= 1, "two clusters that reach each other serve");
        self.require(!serving.is_empty() || self.viable.is_empty(), "no cluster continues");
        serving.first().copied()
    }

    /// The clusters that have served and could serve, but must not.
    fn losers(&self, winner: ClusterId) -> Vec<ClusterId> {
        let others = self.served.keys().copied().filter(|it| *it != winner);
        others.filter(|it| self.viable.contains(it)).collect()
    }

    fn check_winner(&self, winner: ClusterId) {
        let kept = &self.served[&winner].keys;
        for loser in self.losers(winner) {
            let lost = &self.served[&loser];
            self.require(
                lost.keys.is_subset(kept) || !kept.is_subset(&lost.keys),
                "a cluster without data of its own has displaced one that has",
            );
            self.require(
                winner != self.original || !lost.has_acknowledged,
                "former members have displaced the cluster that took over",
            );
        }
    }

    fn check_others_wait(&self, winner: ClusterId) {
        let members = self.machines(|it| it == Some(winner));
        let leads = |it: &&u64| self.world.coordinator(**it).unwrap().status().role == Role::Leader;
        let alerts = self.world.rival_alerts(*members.iter().find(leads).unwrap());

        for machine in self.machines(|it| it.is_some_and(|it| it != winner)) {
            let cluster = self.cluster_of(machine).unwrap();
            self.require(
                self.world.suspension(machine).is_some(),
                "a member does not say why it waits",
            );
            self.require(alerts.contains(&cluster.to_string()), "no alert names a rival");
        }
        for loser in self.losers(winner) {
            self.require(!self.machines(|it| it == Some(loser)).is_empty(), "a cluster has exited");
        }
    }

    /// May choose another cluster, whose visits then check that it has lost nothing. Returns the one that serves.
    async fn choose_any(&mut self, winner: ClusterId) -> ClusterId {
        let chosen = pick(&[self.losers(winner), vec![winner]].concat());
        if chosen == winner {
            return winner;
        }

        let machine = self.machines(|it| it == Some(chosen))[0];
        let outcome = offline::choose(self.world, machine, SilentRival::IsStopped).await;
        self.note(format!("choose {chosen}: {outcome:?}"));
        let serving = self.watch(MEETING_MAX).await;
        self.require(serving == [chosen].into(), "the choice was not followed");
        chosen
    }

    async fn check_restarts_change_nothing(&mut self, winner: ClusterId) {
        self.restart_some();
        let serving = self.calm_down().await;
        self.require(serving == [winner].into(), "a restart has changed which cluster serves");
    }

    async fn rejoin(&mut self, winner: ClusterId) {
        for machine in self.machines(|cluster| cluster != Some(winner)) {
            self.note(format!("wipe m{machine}"));
            self.world.wipe(&[machine]);
        }
        let is_member = |world: &World, machine: &u64| {
            world
                .coordinator(*machine)
                .is_some_and(|it| it.cluster_id() == winner && is_serving(it))
        };
        let what = format!("all to join after: {}", self.story.join("; "));
        self.world.until(&what, |world| self.fleet.iter().all(|it| is_member(world, it))).await;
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
            write_rarity: [(); 2].map(|()| pick(&[None, None, Some(1), Some(12)])),
            has_holders: [(); 2].map(|()| !chance(5)),
            holders: Holders::default(),
            running_since: BTreeMap::new(),
            disturbed_at: Instant::now(),
            served: BTreeMap::new(),
            is_partitioned: false,
            has_restarts: !chance(4),
            viable: BTreeSet::new(),
            story: Vec::new(),
        };
        operator.back_up().await;
        operator.blunder().await;

        let Some(mut winner) = operator.settle().await else { return };
        if operator.is_forcing {
            operator.require(winner != operator.original, "--force has replaced nothing");
        } else {
            operator.check_winner(winner);
            operator.check_others_wait(winner);
            winner = operator.choose_any(winner).await;
        }
        operator.check_grants(winner).await;
        operator.check_restarts_change_nothing(winner).await;
        operator.rejoin(winner).await;
    });
}

#[test]
fn no_restore_or_recovery_ends_a_live_cluster() {
    run_seeds("mistakes", "14..20", run);
}
