//! Places standbys: where the partition could be granted, apart from its other copies, and evenly.
//!
//! Invariants: a ready standby is dropped only after its replacement is ready, or if there can be none. A standby is
//! replaced for spread or balance only while all copies of its partition are ready and none is moving. A partition that is not
//! served, or is suspected of killing workers, gets no new standby.
//!
//! A standby that is late may be stuck, or merely slow. So it stays, and gets a competitor on a worker that has caught up with
//! everything else. The first to be ready wins. A move's target can have no competitor, so it has a limit (`lag`).

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::{
    Name, Partition, PartitionId, PartitionState, Standby, State,
    dataflow::definition::{OwnershipOptions, Spread},
    internal::{
        policy::{self, is_served, is_warming_up},
        replicas::{ReplicaStep, promotable, standbys_of},
        timing::{PATIENCE_MS, RETRY_MS, TICK_MS},
    },
};

use super::{
    standby_ledger::{Counts, StandbyLedger, takers},
    usage::Usage,
};
use crate::cluster::{
    holds::Holds,
    moves::lag::Lag,
    view::{ClusterView, topology::DOMAIN_LEVELS},
};

/// The next changes of standbys.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct StandbyPlan {
    /// The steps, in order.
    pub steps: Vec<(PartitionId, ReplicaStep)>,
    /// The moves off dead links whose targets are late, each with a ready standby to move to instead.
    pub diversions: Vec<(PartitionId, Name)>,
    /// The balancer's moves whose targets are stuck.
    pub cancellations: Vec<PartitionId>,
    /// When there may be more although the state has not changed.
    pub next_ms: Option<u64>,
    /// The number of partitions that were read.
    pub read: usize,
}

/// Plans for the sets and networks that ask for standbys. The view must count partitions at their owners.
#[must_use]
pub fn place_standbys(
    view: &mut ClusterView,
    state: &State,
    networks: &BTreeMap<Name, OwnershipOptions>,
    ledger: &mut StandbyLedger,
    holds: &Holds,
    now_ms: u64,
) -> StandbyPlan {
    let (ids, read): (Vec<PartitionId>, _) = match ledger.follow(view, state, holds, now_ms) {
        Some(ids) => {
            view.tie_only(state, holds, &ids);
            let read = ids.len();
            (ids.into_iter().collect(), read)
        }
        None => {
            view.tie(state, holds);
            let all = networks.keys().flat_map(|network| state.all_in::<Partition>(network));
            (all.map(|(id, _)| id).collect(), view.partitions.len())
        }
    };

    let mut placer = Placer::new(view, state, ledger.counts.clone(), &mut ledger.lag, now_ms);
    holds.next_ms.into_iter().for_each(|at_ms| placer.expect(at_ms));
    for id in ids {
        if let Some(options) = networks.get(&id.network)
            && let Some(subject) = placer.subject(&id, options, holds)
        {
            let steps = placer.plan.steps.len();
            placer.place(&subject);
            if placer.plan.steps.len() > steps || !subject.has_its_standbys(state) {
                ledger.pending.insert(id.clone());
            }
        }
    }
    StandbyPlan { read, ..placer.plan }
}

/// An owned partition, with its and its owner's numbers in the view.
struct Subject<'a> {
    id: &'a PartitionId,
    partition: &'a Partition,
    number: u32,
    owner: u32,
    options: &'a OwnershipOptions,
    /// Whether it may get a new standby.
    may_grow: bool,
}

impl Subject<'_> {
    /// Returns whether neither time nor room on other workers could give it a standby or take one away.
    fn has_its_standbys(&self, state: &State) -> bool {
        let standbys = standbys_of(state, self.id);
        standbys.len() == self.options.standbys as usize
            && standbys.iter().all(|standby| standby.is_ready && !standby.is_leaving)
            && !is_warming_up(state, self.partition)
    }
}

/// A standby with its worker's number.
type Placed<'a> = (u32, &'a Standby);

struct Placer<'a> {
    state: &'a State,
    now_ms: u64,
    usage: Usage<'a>,
    /// The workers that can be standbys, each after the number that it has.
    takers: BTreeSet<(usize, u32)>,
    counts: Counts,
    /// The workers with a standby that is not ready.
    busy: BTreeSet<u32>,
    lag: &'a mut Lag,
    plan: StandbyPlan,
}

impl<'a> Placer<'a> {
    fn new(
        view: &'a ClusterView,
        state: &'a State,
        counts: Counts,
        lag: &'a mut Lag,
        now_ms: u64,
    ) -> Self {
        let with_count = |worker: u32| (counts.loads[worker as usize].0, worker);
        let takers = takers(view, state).map(with_count).collect();
        let behind: Vec<PartitionId> = lag.behind().cloned().collect();
        let mut placer = Self {
            state,
            now_ms,
            usage: Usage::without_traffic(view),
            takers,
            counts,
            busy: BTreeSet::new(),
            lag,
            plan: StandbyPlan::default(),
        };

        for id in &behind {
            for standby in standbys_of(state, id) {
                if let Some(late_ms) = placer.lag.late_ms(id, standby) {
                    placer.busy.extend(view.worker(&standby.worker));
                    placer.expect(late_ms);
                }
            }
        }
        placer
    }

    /// Returns `None` unless the partition is assigned.
    fn subject<'s>(
        &mut self,
        id: &'s PartitionId,
        options: &'s OwnershipOptions,
        holds: &Holds,
    ) -> Option<Subject<'s>>
    where
        'a: 's,
    {
        let state = self.state;
        let partition = state.partition(id).filter(|it| it.state == PartitionState::Assigned)?;
        let number = self.usage.view.partition(id)?;
        let owner = self.usage.of(number)?;

        // A suspect that its owner has survived for a while does not kill whoever reads it.
        let granted_ms = policy::of_partition(state, id).and_then(|facts| facts.granted_ms);
        let suspected_ms = self.usage.view.suspicion(number).and(granted_ms);
        let trusted_ms = suspected_ms.map_or(0, |at_ms| at_ms + PATIENCE_MS);
        self.expect(trusted_ms);

        let may_grow = is_served(state, id)
            && self.now_ms >= trusted_ms
            && !holds.without_standbys.contains_key(id);
        Some(Subject { id, partition, number, owner, options, may_grow })
    }

    fn place(&mut self, it: &Subject<'_>) {
        let (view, state, wanted) = (self.usage.view, self.state, it.options.standbys as usize);
        let all = standbys_of(state, it.id)
            .iter()
            .filter_map(|one| Some((view.worker(&one.worker)?, one)));
        let (mut kept, spare): (Vec<Placed<'_>>, Vec<_>) = all.partition(|(worker, one)| {
            !one.is_leaving && self.usage.rule(it.number, *worker).is_none()
        });
        let mut places: Vec<u32> = kept.iter().map(|(worker, _)| *worker).collect();
        // The move may be older than the option.
        let target = it.partition.target.as_ref().and_then(|name| view.worker(name));
        let is_missing = |worker: &u32| {
            self.takers.contains(&(self.counts.loads[*worker as usize].0, *worker))
                && kept.iter().chain(&spare).all(|it| it.0 != *worker)
        };
        if let Some(target) = target.filter(is_missing) {
            return self.step(it, ReplicaStep::Add, target);
        }
        if self.drop_stuck_target(it, &kept) {
            return;
        }
        let needed = wanted.max(self.needed_with_competitor(it, &kept));
        while places.len() < needed
            && let Some(worker) = self.filler(it, &places, &spare)
        {
            self.step(it, ReplicaStep::Add, worker);
            self.count(it.number, worker, 1);
            places.push(worker);
        }
        if places.len() > kept.len()
            || !is_served(state, it.id)
            || is_warming_up(state, it.partition)
        {
            return;
        }
        let are_ready = kept.iter().all(|(_, one)| one.is_ready);
        for (worker, _) in spare.iter().filter(|(_, one)| are_ready || !one.is_ready) {
            self.step(it, ReplicaStep::Drop, *worker);
        }
        kept.sort_by_key(|(worker, one)| {
            (
                !one.is_ready,
                self.crowding(it, &places, *worker),
                self.pair(it, *worker),
                self.counts.loads[*worker as usize].0,
            )
        });
        let Some(&(worst, last)) = kept.last() else { return };
        places.retain(|worker| *worker != worst);
        let is_racing = kept.len() == wanted + 1 && !kept[wanted - 1].1.is_ready;
        if kept.len() > wanted && !is_racing {
            if self.is_late(it, last) {
                self.lag.mark_beaten(last.session, self.now_ms);
            }
            self.step(it, ReplicaStep::Drop, worst);
            self.count(it.number, worst, -1);
        } else if are_ready
            && it.may_grow
            && spare.is_empty()
            && let Some(better) = self.better(it, &places, worst)
        {
            self.step(it, ReplicaStep::Add, better);
            self.step(it, ReplicaStep::Retire, worst);
            self.count(it.number, better, 1);
            self.count(it.number, worst, -1);
        }
    }

    /// Drops a target that is stuck, and returns whether it did. The balancer's move is cancelled, and any other starts again.
    fn drop_stuck_target(&mut self, it: &Subject<'_>, kept: &[Placed<'_>]) -> bool {
        let target = kept.iter().find(|(_, one)| Some(&one.worker) == it.partition.target.as_ref());
        let Some(&(worker, standby)) = target else { return false };
        let Some(stuck_ms) = self.lag.stuck_ms(it.id, standby) else { return false };
        if self.now_ms < stuck_ms {
            self.expect(stuck_ms);
            return false;
        }

        let is_optional = self.usage.view.is_active(it.owner)
            && policy::of_partition(self.state, it.id).is_some_and(|facts| facts.is_gated);
        if is_optional {
            self.plan.cancellations.push(it.id.clone());
        }
        self.lag.give_up(it.id, standby);
        self.step(it, ReplicaStep::Drop, worker);
        true
    }

    /// Returns how many standbys a partition needs because one is late, or else 0. If it must leave a dead link and a ready
    /// standby would do, diverts its move there instead.
    fn needed_with_competitor(&mut self, it: &Subject<'_>, kept: &[Placed<'_>]) -> usize {
        let view = self.usage.view;
        let wanted = it.options.standbys as usize;
        let late: Vec<_> = kept.iter().filter(|(_, one)| self.is_late(it, one)).collect();
        if late.is_empty() {
            return 0;
        }
        let ready = promotable(self.state, it.id);
        let is_stuck =
            late.iter().any(|(_, one)| Some(&one.worker) == it.partition.target.as_ref());
        if is_stuck && !view.ties.avoided.blame.is_empty() {
            // Trust in links changes with time.
            self.expect(self.now_ms + TICK_MS);
        }
        let broken = |worker| self.usage.cuts(it.number, worker).broken;
        if !is_stuck || broken(it.owner) == 0 || view.is_tied(it.number, |tie| tie.is_pinned) {
            return if ready.len() < wanted { wanted + 1 + usize::from(is_stuck) } else { 0 };
        }

        let repairs =
            |to: &u32| broken(*to) < broken(it.owner) && self.usage.rule(it.number, *to).is_none();
        let ready = ready.into_iter().filter_map(|name| view.worker(name)).filter(repairs);
        let Some(best) = ready.min_by_key(|to| self.usage.rank(it.number, *to)) else {
            return wanted + 2;
        };
        self.plan.diversions.push((it.id.clone(), view.workers[best as usize].name.clone()));
        0
    }

    /// Returns the best worker for another standby. One that was leaving has its copy already.
    fn filler(&mut self, it: &Subject<'_>, places: &[u32], spare: &[Placed<'_>]) -> Option<u32> {
        let is_competitor = places.len() >= it.options.standbys as usize;
        let is_open = |worker: u32| {
            (it.may_grow || spare.iter().any(|one| one.0 == worker))
                && !(is_competitor && self.busy.contains(&worker))
                && self.fits(it, places, worker)
        };
        let rank = |&(count, worker): &(usize, u32)| {
            let spread = (self.crowding(it, places, worker), self.pair(it, worker), count);
            (self.usage.rank(it.number, worker), self.is_beaten(worker), spread, worker)
        };
        let mut best = None;
        for found in self.takers.iter().filter(|one| is_open(one.1)).map(rank) {
            best = best.into_iter().chain([found]).min();
            // Later workers have at least as many standbys, so none beats one without a flaw.
            let (rank, is_beaten, (crowding, pair, _), _) = found;
            let is_apart = crowding == [0; DOMAIN_LEVELS] && pair == 0;
            if spare.is_empty() && rank.is_sound() && !is_beaten && is_apart {
                break;
            }
        }
        let (rank, .., worker) = best?;
        let retry_ms =
            policy::of_partition(self.state, it.id).map_or(0, |it| it.failures.last_ms + RETRY_MS);
        if rank.aversion > 0 && self.now_ms < retry_ms {
            self.expect(retry_ms);
            return None;
        }
        Some(worker)
    }

    fn is_late(&self, it: &Subject<'_>, standby: &Standby) -> bool {
        self.lag.late_ms(it.id, standby).is_some_and(|at_ms| self.now_ms >= at_ms)
    }

    fn is_beaten(&self, worker: u32) -> bool {
        self.lag.is_beaten(self.state, &self.usage.view.workers[worker as usize].name)
    }

    /// Asks for another plan at this time, unless it has passed.
    fn expect(&mut self, at_ms: u64) {
        if self.now_ms < at_ms {
            self.plan.next_ms = self.plan.next_ms.into_iter().chain([at_ms]).min();
        }
    }

    /// Returns a worker on which a standby is less crowded than on `from`, or evens out its owner's failover, or else the numbers.
    fn better(&self, it: &Subject<'_>, others: &[u32], from: u32) -> Option<u32> {
        let here = (
            self.crowding(it, others, from),
            self.pair(it, from),
            self.counts.loads[from as usize].0,
        );
        let takers = self.takers.iter().take_while(|(count, _)| {
            here.0 != [0; DOMAIN_LEVELS] || here.1 > 1 || count + 1 < here.2
        });
        let ranked = takers.map(|&(count, worker)| {
            ((self.crowding(it, others, worker), self.pair(it, worker) + 1, count + 1), worker)
        });
        let is_open = |worker| {
            self.usage.rank(it.number, worker).is_sound()
                && !self.is_beaten(worker)
                && self.fits(it, others, worker)
        };
        let better = ranked.filter(|&(there, worker)| there < here && is_open(worker));
        better.min().map(|(_, worker)| worker)
    }

    /// Returns whether a worker could own the partition, together with all that it owns and follows.
    fn fits(&self, it: &Subject<'_>, places: &[u32], worker: u32) -> bool {
        let (usage, view) = (&self.usage, self.usage.view);
        let followed =
            |at: usize| self.counts.loads[worker as usize].1.get(&at).copied().unwrap_or(0);
        let has_capacity =
            |(at, need): (usize, u128)| followed(at) + need <= usage.free(worker, at);
        let zone = |worker: u32| view.workers[worker as usize].labels.get("zone");
        let is_apart = |other: &u32| {
            *other != worker
                && (it.options.spread != Spread::Required || zone(*other) != zone(worker))
        };
        places.iter().chain([&it.owner]).all(is_apart)
            && usage.rule(it.number, worker).is_none()
            && view.needs(it.number).iter().all(has_capacity)
    }

    /// Returns how many other copies share a worker's zone, and its rack, as far as there are several.
    fn crowding(&self, it: &Subject<'_>, places: &[u32], worker: u32) -> [usize; DOMAIN_LEVELS] {
        let topology = &self.usage.view.topology;
        std::array::from_fn(|level| {
            let counts = topology.domains.get(level).is_some_and(|it| *it > 1);
            let others =
                places.iter().chain([&it.owner]).filter(|other| counts && **other != worker);
            others
                .filter(|other| topology.path(**other)[level] == topology.path(worker)[level])
                .count()
        })
    }

    fn pair(&self, it: &Subject<'_>, worker: u32) -> usize {
        self.counts.pairs.get(&(it.owner, worker)).copied().unwrap_or(0)
    }

    /// Counts one standby more or less on a worker.
    fn count(&mut self, partition: u32, worker: u32, change: i8) {
        let at = worker as usize;
        let takes = self.takers.remove(&(self.counts.loads[at].0, worker));
        let needs = self.usage.view.needs(partition);
        self.counts.change(self.usage.of(partition), worker, needs, change);
        self.takers.extend(takes.then_some((self.counts.loads[at].0, worker)));
    }

    fn step(&mut self, it: &Subject<'_>, step: fn(Name) -> ReplicaStep, worker: u32) {
        self.busy.insert(worker);
        self.plan
            .steps
            .push((it.id.clone(), step(self.usage.view.workers[worker as usize].name.clone())));
    }
}
