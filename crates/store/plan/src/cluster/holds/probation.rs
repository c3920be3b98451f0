//! Finds the partitions that kill their owners, and isolates them by place.
//!
//! ```text
//! 2 crashes: kept apart -> 3, and more than its neighbors: alone on an empty worker -> dies there twice: named
//! ```
//!
//! Counting deaths cannot tell poison from chance, so a count alone never delays a grant. A partition waits only if two
//! owners with nothing else died soon after the grant, so did its last two, and its fleet cannot spare another worker.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::{
    Name, Partition, PartitionId, State,
    internal::{
        owned_by,
        policy::{
            PROBATION_CRASHES, PartitionFacts, SUSPECT_CRASHES, Standing, is_enabled, lifetime,
            of_partitions_in, ownership_options,
        },
        timing::{PATIENCE_MS, WAIT_MS_MAX},
    },
    registry::plan::counts_on,
};

use super::{
    Cause, Holds, Part, Remembered,
    census::{Census, Lost, Roster},
};

/// A partition is named once this many owners died alone with it, or this many in any company.
const NAMED_DEATHS_ALONE: u32 = 2;
const NAMED_CRASHES: u32 = 8;
/// One worker in this many may be on probation, and at least one.
const FLEET_SHARE: usize = 10;

/// The workers of one fleet, while its suspects are given their places.
struct Bench<'a> {
    census: Census<'a>,
    /// How many suspects have a worker, or are about to take one.
    taken: usize,
    /// How many of them are named. Only these keep a named partition from its turn.
    named: usize,
}

/// The workers that partitions are pinned or moving to, and those that some wait for by their restart grace.
type Wanted<'a> = (BTreeSet<&'a Name>, BTreeSet<&'a Name>);

impl Holds {
    pub(super) fn find_crash_loops(&mut self, part: Part<'_>) {
        let Part { state, selection, now_ms } = part;
        let named_elsewhere = self.crash_loops.len();
        if selection.active(state).all(|(_, it)| it.crashes < PROBATION_CRASHES) {
            return;
        }
        let (suspects, mut prime) = (part.troubled(|it| it.crashes >= SUSPECT_CRASHES), vec![]);
        let mut blamed = BTreeSet::new();
        let is_on = is_enabled(state, state.settings().partition_crash_backoff);
        for network in suspects.chunk_by(|a, b| a.0.network == b.0.network) {
            blamed.extend(self.judge(state, network).map(|(id, ..)| id));
            if is_on && self.crashing.contains(&network[0].0.network) {
                self.await_company(part, network);
            }
            let stands_out =
                |it: &&Remembered<'_>| it.2.evidence.standing != Standing::Unremarkable;
            prime.extend(network.iter().filter(stands_out).cloned());
        }
        if prime.is_empty() || !is_on {
            return;
        }
        // Those that have a worker keep it. Then come those that are still to be tried, and the named ones take turns.
        prime.sort_by_cached_key(|(id, partition, record)| {
            let turn = self.crash_loops.contains_key(id).then_some(record.crashed_ms);
            (alone_on(state, partition).is_none(), turn, u32::MAX - record.crashes)
        });
        let lost = Lost::of(part);
        let roster = Roster::with_lost(part, &lost);
        let (mut benches, wanted) = (BTreeMap::new(), wanted_workers(part));
        for suspect in &prime {
            let bench = benches.entry(roster.requires(suspect)).or_insert_with_key(|labels| {
                Bench { census: roster.census(labels, &lost), taken: 0, named: 0 }
            });
            let (id, partition, record) = suspect;
            let is_waiting = partition.owner.is_none() && record.granted_ms.is_none();
            let wait_ms = self.wait_ms(suspect, bench);
            let until_ms = wait_ms.map(|ms| record.crashed_ms + ms);
            let until_ms = until_ms.filter(|ms| is_waiting && blamed.contains(id) && now_ms < *ms);
            // The worker that is missing may be that of another named partition.
            let places = bench.places_if_named().min(self.crash_loops.len() - named_elsewhere);
            let has_place = self.crash_loops.contains_key(id)
                && bench.census.missing() + bench.named < places
                && record.pinned.is_none()
                && self.empty_worker(state, id, bench, &wanted).is_some();
            match until_ms.filter(|_| !has_place) {
                Some(until_ms) => self.hold(id, Cause::CrashLoop, until_ms, now_ms),
                None => self.isolate(state, suspect, bench, &wanted),
            }
        }
    }

    /// Keeps the suspects of a crashing network from its only live worker, while others restart. If each worker in turn got
    /// them all, their counts would never part, and one poison partition would look like a bad build for ever.
    fn await_company(&mut self, part: Part<'_>, suspects: &[Remembered<'_>]) {
        let now_ms = part.now_ms;
        let lost = Lost::of(part);
        let roster = Roster::with_lost(part, &lost);
        let census = roster.census(&roster.requires(&suspects[0]), &lost);
        for (id, partition, record) in
            suspects.iter().filter(|_| census.live.len() == 1 && census.has_lost_most())
        {
            if partition.owner.is_none() && record.evidence.kills_quickly() {
                self.hold(id, Cause::CrashLoop, record.crashed_ms + PATIENCE_MS, now_ms);
            }
        }
    }

    /// Names a network's poison partitions, or else the network if its workers die whatever they own. Returns the
    /// suspects that are not just a part of that.
    fn judge<'a, 'b>(
        &mut self,
        state: &State,
        suspects: &'a [Remembered<'b>],
    ) -> impl Iterator<Item = &'a Remembered<'b>> + use<'a, 'b> {
        let network = &suspects[0].0.network;
        let half = (state.partitions_in(network) as usize / 2).max(1);
        let mut counts: Vec<u32> = suspects.iter().map(|(.., it)| it.crashes).collect();
        counts.sort_unstable_by(|a, b| b.cmp(a));
        // A bad build makes suspects of all. Then only a partition with twice the usual crashes is to blame.
        let usual = counts.get(half).copied().filter(|it| *it >= PROBATION_CRASHES);
        let least = usual.map_or(PROBATION_CRASHES, |it| it.saturating_mul(2));
        let blamed = suspects.iter().filter(move |(.., it)| it.crashes >= least);
        let known = self.crash_loops.len();
        let named = blamed.clone().filter(|(.., it)| is_poison(it));
        self.crash_loops.extend(named.map(|(id, _, it)| (id.clone(), it.crashes)));
        if usual.is_some() && self.crash_loops.len() == known {
            self.crashing.insert(network.clone());
        }
        blamed
    }

    /// Returns how long a suspect may wait after its last crash, if its fleet cannot spare a worker for it.
    fn wait_ms(&self, (id, _, record): &Remembered<'_>, bench: &Bench<'_>) -> Option<u64> {
        // A pinned partition is never tried alone.
        let is_proved = kills_quickly_alone(record) || record.pinned.is_some();
        if self.crash_loops.contains_key(id) && is_proved && record.evidence.kills_quickly() {
            let is_short = bench.census.missing() + bench.named >= bench.places();
            let must_wait = bench.census.missing() > 0 || bench.named >= bench.places_if_named();
            return (is_short && must_wait).then_some(WAIT_MS_MAX);
        }
        let is_cascade = record.evidence.kills_quickly() && bench.census.has_lost_most();
        is_cascade.then_some(PATIENCE_MS)
    }

    /// Gives a singled-out suspect an empty worker, if its fleet has one and keeps another for the rest.
    fn isolate(
        &mut self,
        state: &State,
        (id, partition, record): &Remembered<'_>,
        bench: &mut Bench<'_>,
        wanted: &Wanted<'_>,
    ) {
        let is_free = record.evidence.standing == Standing::Sole && record.pinned.is_none();
        let is_named = self.crash_loops.contains_key(id);
        let is_full = match is_named {
            true => bench.named >= bench.places_if_named(),
            false => bench.taken >= bench.places(),
        };
        if !is_free || is_full {
            return;
        }
        let place = alone_on(state, partition).filter(|it| self.spare(bench).contains(it));
        let place = place.or_else(|| self.empty_worker(state, id, bench, wanted));
        if let Some(place) = place {
            self.closed.insert(place.clone());
            self.probation.insert(id.clone(), place.clone());
        }
        // Its owner may be dead already, and a replacement with a new name is there before the session has expired.
        if is_named && partition.owner.is_some() {
            self.closed.extend(self.empty_worker(state, id, bench, wanted).cloned());
        }
        bench.taken += usize::from(place.is_some() || is_named);
        bench.named += usize::from(is_named);
    }

    /// Returns the open workers, unless there is only one.
    fn spare<'a>(&self, bench: &Bench<'a>) -> Vec<&'a Name> {
        let live = bench.census.live.iter().copied();
        let open: Vec<_> = live.filter(|it| !self.closed.contains(*it)).collect();
        if open.len() > 1 { open } else { Vec::new() }
    }

    /// Returns the newest spare worker that owns nothing, and that a suspect may have.
    fn empty_worker<'a>(
        &self,
        state: &State,
        id: &PartitionId,
        bench: &Bench<'a>,
        (pinned, awaited): &Wanted<'_>,
    ) -> Option<&'a Name> {
        let is_empty = |name: &&Name| {
            !pinned.contains(*name)
                && (self.crash_loops.contains_key(id) || !awaited.contains(*name))
                && owned_by(state, name).next().is_none()
        };
        let empty = self.spare(bench).into_iter().filter(is_empty);
        empty.max_by_key(|it| lifetime(state, it).registered_ms)
    }
}

impl Bench<'_> {
    fn places(&self) -> usize {
        (self.census.size / FLEET_SHARE).max(1)
    }

    /// At least two: chance sometimes names a healthy partition, which must not queue behind a poison one.
    fn places_if_named(&self) -> usize {
        self.places().max(2)
    }
}

fn is_poison(record: &PartitionFacts) -> bool {
    let evidence = &record.evidence;
    evidence.standing == Standing::Sole
        && (evidence.deaths_alone >= NAMED_DEATHS_ALONE || record.crashes >= NAMED_CRASHES)
}

/// Chance causes some quick deaths in a long streak, so they must be the majority.
fn kills_quickly_alone(record: &PartitionFacts) -> bool {
    let quick = record.evidence.quick_deaths_alone;
    let slow = record.evidence.deaths_alone.saturating_sub(quick);
    quick >= NAMED_DEATHS_ALONE && quick > slow
}

/// Returns the worker that a partition is on or moves to, if that owns nothing else.
fn alone_on<'a>(state: &State, partition: &'a Partition) -> Option<&'a Name> {
    let worker = counts_on(partition).or(partition.target.as_ref())?;
    owned_by(state, worker).all(|(.., it)| std::ptr::eq(it, partition)).then_some(worker)
}

fn wanted_workers(part: Part<'_>) -> Wanted<'_> {
    let Part { state, selection, .. } = part;
    let mut pinned: BTreeSet<&Name> =
        selection.started_unsettled(state).filter_map(|(_, it)| it.target.as_ref()).collect();
    for network in selection.networks(state) {
        let pins = of_partitions_in(state, &network, |facts| facts.pinned.is_some());
        pinned.extend(pins.filter_map(|(_, facts)| facts.pinned.as_ref()));
    }

    let mut waiting = part.unowned();
    waiting.retain(|(.., it)| it.may_wait && it.crashes < PROBATION_CRASHES);
    let networks = waiting.chunk_by(|a, b| a.0.network == b.0.network);
    let graced =
        networks.filter(|it| ownership_options(state, &it[0].0.network).restart_grace_ms.is_some());
    let awaited = graced.flatten().filter_map(|&(_, _, record)| record.former.last());
    (pinned, awaited.map(|it| &it.worker).collect())
}
