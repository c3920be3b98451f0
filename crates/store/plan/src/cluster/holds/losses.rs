//! Holds that keep the few workers of a diminished fleet from being granted everything.
//!
//! Only a likely mass loss reads all partitions of its scope.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::{
    Name, PartitionId, State, WorkerState,
    internal::{
        owned_by,
        policy::{Standing, expects_worker, lifetime},
        timing::{QUICK_MS, RECONNECT_MS, TICK_MS, WAIT_MS_MAX},
    },
};

use super::{
    Cause, Holds, MassLoss, Part, Remembered,
    census::{Census, Lost, Roster},
};
use crate::cluster::view::{CountedAt, fleets::Fleets, from_state::Reader};

/// Smaller fleets never count as having suffered a mass loss.
const LARGE_FLEET: usize = 10;
/// During a mass loss, a survivor owns at most this many times its former share.
const SHARES_MAX: u64 = 2;

impl Holds {
    pub(super) fn find_mass_losses(&mut self, part: Part<'_>, unowned: &[Remembered<'_>]) {
        let Part { state, selection, now_ms } = part;
        let lost = Lost::of(part);
        if lost.since_ms.len() <= LARGE_FLEET / 2 {
            return;
        }
        let roster = Roster::with_lost(part, &lost);
        if !may_be_mass_loss(&roster, &lost.since_ms, &lost.samples(part)) {
            return;
        }
        let lost = lost.since_ms;
        let Roster { implied, mut workers, .. } = roster;
        let was_active = workers.iter_mut().filter(|it| lost.contains_key(&it.name));
        was_active.for_each(|it| it.state = WorkerState::Active);
        let mut reader = Reader::new(state, CountedAt::Target, &implied);
        let networks = selection.networks(state);
        let mut partitions: Vec<_> =
            networks.iter().flat_map(|name| reader.partitions_in(name)).collect();
        partitions.retain(|partition| !partition.is_waiting);
        let fleets = Fleets::new(&workers, partitions.iter().map(|it| &*it.requires));
        let mut members = BTreeMap::<usize, (Vec<&Name>, Vec<&PartitionId>)>::new();
        for (at, worker) in workers.iter().enumerate() {
            members.entry(fleets.of_worker(at)).or_default().0.push(&worker.name);
        }
        for (fleet, it) in
            partitions.iter().filter_map(|it| Some((fleets.of_partition(&it.requires)?, it)))
        {
            members.entry(fleet).or_default().1.push(&it.id);
        }
        let (mut affected, until_ms) = (BTreeSet::new(), |it: &Name| lost[it] + WAIT_MS_MAX);
        for (workers, partitions) in members.into_values() {
            let census = Census::of(state, workers, &lost);
            let is_mass_loss = census.size >= LARGE_FLEET && census.has_lost_most();
            let Some(first) = partitions.first().filter(|_| is_mass_loss) else { continue };
            let (workers, network) = (census.size, first.network.clone());
            let cap = SHARES_MAX * partitions.len().div_ceil(workers) as u64;
            self.mass_losses.push(MassLoss { network, lost: census.missing(), workers, cap });
            self.caps.extend(census.live.into_iter().map(|name| (name.clone(), cap)));
            census.gone.iter().for_each(|name| self.expect(until_ms(name)));
            affected.extend(census.gone);
        }
        for (id, _, record) in unowned.iter().filter(|(.., it)| it.crashes > 0) {
            if let Some(last) = record.former.last().filter(|it| affected.contains(&it.worker)) {
                self.hold(id, Cause::MassLoss, until_ms(&last.worker), now_ms);
            }
        }
    }

    /// Keeps the partitions of a worker that is replacing its session. After an outage, the sessions of the others only
    /// look alive, and each would pass them on with its own.
    fn find_rejoins(&mut self, state: &State, unowned: &[Remembered<'_>], now_ms: u64) {
        let mut is_expected = None;
        for (id, _, record) in unowned {
            if let Some(last) =
                record.former.last().filter(|it| record.may_wait && now_ms < it.left_ms + TICK_MS)
                && state.worker(&last.worker).is_some_and(|it| it.session.is_none())
                && record.crashed_ms != last.left_ms
                && *is_expected.get_or_insert_with(|| expects_worker(state))
            {
                self.hold(id, Cause::Outage, last.left_ms + TICK_MS, now_ms);
            }
        }
    }

    /// Keeps workers that have just registered from the partitions of others that are likely to follow.
    pub(super) fn find_outages(&mut self, part: Part<'_>, unowned: &[Remembered<'_>]) {
        self.find_rejoins(part.state, unowned, part.now_ms);

        // A worker that may still have a partition's state is worth a longer wait.
        let (kept, others): (Vec<_>, Vec<_>) =
            unowned.iter().cloned().partition(|it| it.2.keeper().is_some());
        self.await_returns(part, &kept, RECONNECT_MS);
        self.await_returns(part, &others, QUICK_MS);
    }

    /// Holds partitions for up to `wait_ms` after the first worker of their fleet has returned.
    fn await_returns(&mut self, part: Part<'_>, unowned: &[Remembered<'_>], wait_ms: u64) {
        let Part { state, selection, now_ms } = part;
        let is_new = |name: &Name| now_ms < lifetime(state, name).registered_ms + wait_ms;
        if unowned.is_empty() || !selection.live_workers(state).iter().any(|(name, _)| is_new(name))
        {
            return;
        }
        let (roster, mut alike) = (Roster::of(part), BTreeMap::<_, Vec<_>>::new());
        // The prime suspects of a crash loop need the new workers, or they would never be tried apart.
        for it in unowned.iter().filter(|it| it.2.evidence.standing == Standing::Unremarkable) {
            alike.entry(roster.requires(it)).or_default().push(it);
        }
        for (requires, partitions) in alike {
            let (new, old): (BTreeSet<_>, _) = roster.active(&requires).partition(|it| is_new(it));
            let first_ms = new.iter().map(|it| lifetime(state, it).registered_ms).min();
            let Some(first_ms) = first_ms else { continue };
            let formers = partitions.iter().flat_map(|(.., it)| &it.former);
            let formers: BTreeSet<&Name> = formers.map(|it| &it.worker).collect();
            let is_stranger =
                |name: &&&Name| !formers.contains(**name) && owned_by(state, name).next().is_none();
            // The time is over for a partition once the first worker back has waited for it.
            let waited_ms = old.iter().map(|it| lifetime(state, it).registered_ms).max();
            let is_recent =
                |it: &&Remembered<'_>| waited_ms < it.2.former.last().map(|it| it.left_ms);
            let orphans = orphans(state, partitions.into_iter().filter(is_recent), first_ms);
            let absent: BTreeSet<&Name> = orphans.iter().map(|(_, home)| *home).collect();
            // A worker without a past stands in for one that does not return under its name.
            if absent.len() > new.iter().filter(is_stranger).count()
                && absent.len() + new.len() > old.len()
            {
                self.returners.extend(new.into_iter().cloned());
                for (id, _) in orphans {
                    // With an older worker the fleet is live, so the partition does not wait.
                    match old.is_empty() {
                        true => self.hold(id, Cause::Outage, first_ms + wait_ms, now_ms),
                        false => drop(self.orphans.insert(id.clone())),
                    }
                }
            }
        }
    }
}

/// Returns the partitions whose former owners are all away, each with the first of them. If the last one may have its
/// state, only that one counts. A partition that was handed off after
/// `first_ms`, when a worker was there to take it, is part of a deploy and not of an outage.
fn orphans<'a>(
    state: &State,
    partitions: impl Iterator<Item = &'a Remembered<'a>>,
    first_ms: u64,
) -> Vec<(&'a PartitionId, &'a Name)> {
    let is = |name: &Name, wanted| state.worker(name).is_some_and(|it| it.state == wanted);
    let orphan = |(id, partition, record): &'a Remembered<'a>| {
        let (first, last) = record.former.first().zip(record.former.last())?;
        let mut claimants = record.former.iter().map(|it| &it.worker).chain(&record.pinned);
        let is_left = last.left_ms <= first_ms || is(&last.worker, WorkerState::Down);
        let is_wanted = match record.keeper() {
            Some(keeper) if record.pinned.is_none() => is(keeper, WorkerState::Active),
            _ => {
                partition.target.as_ref().is_some_and(|it| is(it, WorkerState::Active))
                    || claimants.any(|it| is(it, WorkerState::Active))
            }
        };
        let home = record.keeper().unwrap_or(&first.worker);
        (is_left && !is_wanted).then_some((id, home))
    };
    partitions.filter_map(orphan).collect()
}

/// Rules out a mass loss without reading all partitions. If a lost worker could run a sampled partition, then all
/// active workers that can are survivors of its fleet. A mass loss of n workers needs n with fewer than n survivors.
fn may_be_mass_loss(
    roster: &Roster<'_>,
    lost: &BTreeMap<&Name, u64>,
    samples: &[Remembered<'_>],
) -> bool {
    let gone: Vec<_> = roster.workers.iter().filter(|it| lost.contains_key(&it.name)).collect();
    let mut survivors = vec![0; gone.len()];
    for labels in samples.iter().map(|it| roster.requires(it)).collect::<BTreeSet<_>>() {
        let hosts = roster.active(&labels).count();
        let peers = gone.iter().zip(&mut survivors).filter(|(it, _)| it.has(&labels));
        peers.for_each(|(_, survivors)| *survivors = hosts.max(*survivors));
    }
    survivors.sort_unstable();
    (1..).zip(survivors).skip(LARGE_FLEET / 2).any(|(gone, left)| left < gone)
}
