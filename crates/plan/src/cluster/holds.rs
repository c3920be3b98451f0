//! Which unowned partitions the ownership policies hold back, why, and until when.
//!
//! Everything derives from the policy records and the time, so a new leader decides the same. The cost is linear in the
//! number of records; only a likely mass loss looks at the whole cluster.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::{
    Key, Name, Network, Partition, PartitionId, PartitionState, RecordValue as _, State,
    WorkerState,
    internal::{
        policy::{PolicyRecord, is_cordoned, is_enabled, of_partitions_where, ownership_options},
        setting_table,
    },
};

use super::{
    fleets::Fleets,
    from_state::{self, Implied},
    view::CountedAt,
};

/// From this number of crashes, a partition is kept apart from other suspects.
pub(super) const SUSPECT_CRASHES: u32 = 2;
/// From this number of crashes, a partition is in a crash loop.
const LOOP_CRASHES: u32 = 3;
/// The backoff at that number. Each further crash doubles it.
const BACKOFF_MS_MIN: u64 = 30_000;
const BACKOFF_MS_MAX: u64 = 600_000;
/// Smaller fleets never count as having suffered a mass loss.
const LARGE_FLEET: usize = 10;
/// How long an expired worker counts towards a mass loss.
const MASS_LOSS_MS: u64 = 300_000;
/// During a mass loss, a survivor owns at most this many times its former share.
const SHARES_MAX: u64 = 2;

/// Why a partition stays unowned.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    /// It waits for its last owner.
    RestartGrace,
    /// Its owners keep dying.
    CrashLoop,
    /// It is granted only to a worker that is below its cap.
    MassLoss,
}

/// The hold on one unowned partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Held {
    /// The policy.
    pub cause: Cause,
    /// When the hold ends at the latest, on the state's clock.
    pub until_ms: u64,
}

/// A fleet that has lost most of its workers.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct MassLoss {
    /// The fleet's first network, which names it.
    pub network: Name,
    /// The number of workers that have expired.
    pub lost: usize,
    /// The number of workers before.
    pub workers: usize,
    /// The most partitions that a survivor is granted.
    pub cap: u64,
}

/// The decisions of the policies at one time.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Holds {
    /// The unowned partitions that are held back.
    pub held: BTreeMap<PartitionId, Held>,
    /// The partitions in a crash loop, with the number of owners lost. They may be owned just now.
    pub crash_loops: BTreeMap<PartitionId, u32>,
    /// The networks whose workers keep dying whichever partitions they own.
    pub crashing: BTreeSet<Name>,
    /// The fleets that have lost most of their workers.
    pub mass_losses: Vec<MassLoss>,
    /// The most partitions that each survivor of a mass loss is granted.
    pub(super) caps: BTreeMap<Name, u64>,
    /// When the decisions may next change although the state does not.
    pub next_ms: Option<u64>,
}

type Remembered<'a> = (PartitionId, &'a Partition, &'a PolicyRecord);

impl Holds {
    /// Decides at `now_ms`, or at the state's clock if that is later.
    #[must_use]
    pub fn of(state: &State, now_ms: u64) -> Self {
        let (mut holds, now_ms) = (Self::default(), now_ms.max(state.time_ms()));
        // A crash loop is judged against all records of its network.
        let has_loops =
            of_partitions_where(state, |it| it.crashes >= LOOP_CRASHES).next().is_some();
        let all = remembered(state, |it| has_loops || it.may_wait);
        for network in all.chunk_by(|a, b| a.0.network == b.0.network) {
            holds.find_crash_loops(state, network, now_ms);
            holds.find_restarts(state, network, now_ms);
        }
        if is_enabled(state, setting_table(state).partition_mass_loss_limit) {
            holds.find_mass_losses(state, now_ms);
        }
        holds
    }

    /// Holds a partition, unless the time is over or it is held already.
    fn hold(&mut self, id: &PartitionId, cause: Cause, until_ms: u64, now_ms: u64) {
        if now_ms < until_ms {
            self.held.entry(id.clone()).or_insert(Held { cause, until_ms });
            self.expect(until_ms);
        }
    }

    fn expect(&mut self, at_ms: u64) {
        self.next_ms = Some(self.next_ms.map_or(at_ms, |next_ms| next_ms.min(at_ms)));
    }

    fn find_crash_loops(&mut self, state: &State, network: &[Remembered<'_>], now_ms: u64) {
        let with = |crashes| network.iter().filter(move |(.., record)| record.crashes >= crashes);
        let Some((first, ..)) = with(LOOP_CRASHES).next() else { return };
        let stored = state.get(&Key::network(&first.network)).and_then(|it| Network::of(&it.value));
        let partitions = stored.map_or(0, |it| it.spec.policy.partitions as usize);
        // A bad build makes suspects of all. Then only a partition that stands out is to blame.
        let mut least = LOOP_CRASHES;
        if with(SUSPECT_CRASHES).count() > (partitions / 2).max(1) {
            let mut counts: Vec<u32> = with(SUSPECT_CRASHES).map(|(.., it)| it.crashes).collect();
            counts.sort_unstable();
            least = counts[counts.len() - 2].max(LOOP_CRASHES).saturating_mul(2);
            self.crashing.extend(with(least).next().is_none().then(|| first.network.clone()));
        }
        let last_ms = network.iter().map(|(.., record)| record.crashed_ms).max().unwrap_or(0);
        let backs_off = is_enabled(state, setting_table(state).partition_crash_backoff);
        for (id, partition, record) in with(least) {
            // Three crashes can be chance, and workers go on dying without it.
            if record.crashes == LOOP_CRASHES && record.crashed_ms < last_ms {
                continue;
            }
            self.crash_loops.insert(id.clone(), record.crashes);
            // A partition that its last owner released in good order does not wait.
            let has_just_crashed = record.granted_ms.is_none();
            if backs_off && has_just_crashed && partition.state == PartitionState::Unassigned {
                let factor = 2_u64.saturating_pow(record.crashes - LOOP_CRASHES);
                let backoff_ms = BACKOFF_MS_MIN.saturating_mul(factor).min(BACKOFF_MS_MAX);
                self.hold(
                    id,
                    Cause::CrashLoop,
                    record.crashed_ms.saturating_add(backoff_ms),
                    now_ms,
                );
            }
        }
    }

    fn find_restarts(&mut self, state: &State, network: &[Remembered<'_>], now_ms: u64) {
        let may_wait = |(_, partition, record): &&Remembered<'_>| {
            record.may_wait && record.crashes < SUSPECT_CRASHES && partition.owner.is_none()
        };
        let Some((first, ..)) = network.iter().find(may_wait) else { return };
        let Some(grace_ms) = ownership_options(state, &first.network).restart_grace_ms else {
            return;
        };
        for (id, _, record) in network.iter().filter(may_wait) {
            let Some(last) = record.former.last() else { continue };
            let is_back = |name: &Name| state.worker(name).is_some_and(|it| it.session.is_some());
            let mut claimants = record.former.iter().map(|it| &it.worker).chain(&record.pinned);
            if !claimants.any(is_back) && !is_cordoned(state, &last.worker) {
                self.hold(id, Cause::RestartGrace, last.left_ms.saturating_add(grace_ms), now_ms);
            }
        }
    }

    fn find_mass_losses(&mut self, state: &State, now_ms: u64) {
        let (lost, samples) = recently_lost(state, now_ms);
        if lost.len() <= LARGE_FLEET / 2 || !may_be_mass_loss(state, &lost, &samples) {
            return;
        }
        let implied = Implied::of(state);
        let mut workers = from_state::workers(state, &implied);
        let was_active = workers.iter_mut().filter(|it| lost.contains_key(&it.name));
        was_active.for_each(|it| it.state = WorkerState::Active);
        let partitions = from_state::partitions(state, CountedAt::Target, &implied);
        let fleets = Fleets::new(&workers, partitions.iter().map(|it| &it.requires));
        let mut members = BTreeMap::<usize, (Vec<&Name>, Vec<&PartitionId>)>::new();
        for (at, worker) in workers.iter().enumerate() {
            members.entry(fleets.of_worker(at)).or_default().0.push(&worker.name);
        }
        for (fleet, it) in
            partitions.iter().filter_map(|it| Some((fleets.of_partition(&it.requires)?, it)))
        {
            members.entry(fleet).or_default().1.push(&it.id);
        }
        let mut affected = BTreeSet::new();
        for (workers, partitions) in members.into_values() {
            let (gone, left): (Vec<&Name>, Vec<&Name>) =
                workers.iter().partition(|it| lost.contains_key(**it));
            let is_mass_loss = workers.len() >= LARGE_FLEET && gone.len() > left.len();
            let Some(first) = partitions.first().filter(|_| is_mass_loss) else { continue };
            let cap = SHARES_MAX * partitions.len().div_ceil(workers.len()) as u64;
            self.caps.extend(left.into_iter().map(|name| (name.clone(), cap)));
            gone.iter().for_each(|name| self.expect(lost[*name]));
            let network = first.network.clone();
            self.mass_losses.push(MassLoss {
                network,
                lost: gone.len(),
                workers: workers.len(),
                cap,
            });
            affected.extend(gone);
        }
        for (id, partition, record) in &remembered(state, |it| it.crashes > 0) {
            let last = record.former.last().filter(|it| affected.contains(&it.worker));
            if let Some(last) = last.filter(|_| partition.owner.is_none()) {
                self.hold(id, Cause::MassLoss, lost[&last.worker], now_ms);
            }
        }
    }
}

fn remembered<'a>(
    state: &'a State,
    test: impl FnMut(&'a PolicyRecord) -> bool,
) -> Vec<Remembered<'a>> {
    let with_partition = |(id, record)| state.partition(&id).map(|it| (id, &**it, record));
    of_partitions_where(state, test).filter_map(with_partition).collect()
}

/// Returns the former owners that are down since recently, each with the time at which it no longer counts. Also
/// returns a sample of partitions, with at least one of each.
fn recently_lost(state: &State, now_ms: u64) -> (BTreeMap<&Name, u64>, Vec<Remembered<'_>>) {
    let mut lost = BTreeMap::<&Name, u64>::new();
    let samples = remembered(state, |record| {
        let known = lost.len();
        for former in &record.former {
            let until_ms = former.left_ms.saturating_add(MASS_LOSS_MS);
            if now_ms < until_ms {
                let latest_ms = lost.entry(&former.worker).or_default();
                *latest_ms = until_ms.max(*latest_ms);
            }
        }
        lost.len() > known
    });
    lost.retain(|name, _| state.worker(name).is_some_and(|it| it.state == WorkerState::Down));
    (lost, samples)
}

/// Rules out a mass loss without reading all partitions. If a lost worker could run a sampled partition, then all
/// active workers that can are survivors of its fleet. A mass loss of n workers needs n with fewer than n survivors.
fn may_be_mass_loss(
    state: &State,
    lost: &BTreeMap<&Name, u64>,
    samples: &[Remembered<'_>],
) -> bool {
    let implied =
        Implied::for_partitions(state, samples.iter().map(|(id, it, _)| (id.clone(), *it)));
    let workers = from_state::workers(state, &implied);
    let requires = |(id, partition, _): &Remembered<'_>| {
        let found = (id.clone(), *partition, state.revision());
        from_state::partition_spec(state, CountedAt::Target, &implied, found).map(|it| it.requires)
    };
    let gone: Vec<_> = workers.iter().filter(|it| lost.contains_key(&it.name)).collect();
    let mut survivors = vec![0; gone.len()];
    for labels in samples.iter().filter_map(requires).collect::<BTreeSet<_>>() {
        let hosts =
            workers.iter().filter(|it| it.state == WorkerState::Active && it.has(&labels)).count();
        let peers = gone.iter().zip(&mut survivors).filter(|(it, _)| it.has(&labels));
        peers.for_each(|(_, survivors)| *survivors = hosts.max(*survivors));
    }
    survivors.sort_unstable();
    (1..).zip(survivors).skip(LARGE_FLEET / 2).any(|(gone, left)| left < gone)
}
