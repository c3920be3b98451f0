//! Who can run a partition, and how many of them are missing.
//!
//! A fleet's size is the most workers that were alive at one time, so a replacement cancels a loss whatever its name.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use quorate_core::{
    Key, Name, State, WorkerState,
    internal::{
        policy::{departures_in, lifetime, of_partitions_in},
        timing::WAIT_MS_MAX,
    },
};

use super::{Part, Remembered};
use crate::cluster::view::{
    Labels, WorkerSpec,
    from_state::{self, Implied},
};

/// The former owners that are down since recently.
pub(super) struct Lost<'a> {
    /// When each lost its last partition.
    pub(super) since_ms: BTreeMap<&'a Name, u64>,
}

/// The workers, with the labels that decide whether they can run some partitions.
pub(super) struct Roster<'a> {
    state: &'a State,
    pub(super) implied: Implied,
    pub(super) workers: Vec<WorkerSpec>,
}

/// The head count of one fleet.
pub(super) struct Census<'a> {
    pub(super) live: Vec<&'a Name>,
    pub(super) gone: Vec<&'a Name>,
    pub(super) size: usize,
}

impl<'a> Lost<'a> {
    pub(super) fn of(part: Part<'a>) -> Self {
        let Part { state, selection, now_ms } = part;
        let first_ms = (now_ms + 1).saturating_sub(WAIT_MS_MAX);
        let mut since_ms = BTreeMap::<&Name, u64>::new();
        for network in selection.networks(state) {
            for (worker, left_ms) in departures_in(state, &network, first_ms) {
                let latest_ms = since_ms.entry(worker).or_default();
                *latest_ms = left_ms.max(*latest_ms);
            }
        }
        since_ms
            .retain(|name, _| state.worker(name).is_some_and(|it| it.state == WorkerState::Down));
        Self { since_ms }
    }

    /// Returns a former partition of each. It reads policy records until it has found them.
    pub(super) fn samples(&self, part: Part<'a>) -> Vec<Remembered<'a>> {
        let state = part.state;
        let mut wanted: BTreeSet<&Name> = self.since_ms.keys().copied().collect();
        let mut samples = Vec::new();
        for network in part.selection.networks(state) {
            let mut records = of_partitions_in(state, &network, |facts| !facts.former.is_empty());
            while !wanted.is_empty()
                && let Some((id, facts)) = records.next()
            {
                let count = wanted.len();
                for former in &facts.former {
                    wanted.remove(&former.worker);
                }
                if wanted.len() < count
                    && let Some(partition) = state.partition(&id)
                {
                    samples.push((id, &**partition, facts));
                }
            }
        }
        samples
    }
}

impl<'a> Roster<'a> {
    /// Reads the live workers.
    pub(super) fn of(Part { state, selection, .. }: Part<'a>) -> Self {
        let implied = Implied::within(state, selection);
        Self { state, workers: from_state::workers_within(state, &implied, selection), implied }
    }

    /// Reads the live workers and the `lost` ones.
    pub(super) fn with_lost(part: Part<'a>, lost: &Lost<'_>) -> Self {
        let state = part.state;
        let mut roster = Self::of(part);
        for name in lost.since_ms.keys() {
            if let Some(found) = from_state::record(state, &Key::worker(name)) {
                roster.workers.push(from_state::worker_spec(state, &roster.implied, found));
            }
        }
        roster.workers.sort_by(|a, b| a.name.cmp(&b.name));
        roster
    }

    /// Returns the labels that a partition requires.
    pub(super) fn requires(&self, (id, partition, _): &Remembered<'_>) -> Arc<Labels> {
        from_state::requirements(self.state, &self.implied, id, partition)
    }

    /// Returns the active workers that have these labels.
    pub(super) fn active(&self, labels: &Labels) -> impl Iterator<Item = &Name> {
        let active = self.workers.iter().filter(|it| it.state == WorkerState::Active);
        active.filter(|it| it.has(labels)).map(|it| &it.name)
    }

    /// Counts the workers that have these labels. The roster must include the `lost` ones.
    pub(super) fn census(&self, labels: &Labels, lost: &Lost<'_>) -> Census<'_> {
        let counts = |it: &&WorkerSpec| {
            it.state == WorkerState::Active || lost.since_ms.contains_key(&it.name)
        };
        let workers = self.workers.iter().filter(counts).filter(|it| it.has(labels));
        Census::of(self.state, workers.map(|it| &it.name).collect(), &lost.since_ms)
    }
}

impl<'a> Census<'a> {
    /// Counts workers that are live, or in `lost`.
    pub(super) fn of(state: &State, workers: Vec<&'a Name>, lost: &BTreeMap<&Name, u64>) -> Self {
        // At equal times, a death comes first: a worker that joins then replaces the dead one.
        let mut steps = Vec::new();
        for name in &workers {
            let lifetime = lifetime(state, name);
            steps.push((lifetime.joined_ms, 1_isize));
            let died_ms = lost.get(name).map(|since_ms| lifetime.died_ms.unwrap_or(*since_ms));
            steps.extend(died_ms.map(|at_ms| (at_ms.max(lifetime.joined_ms + 1), -1)));
        }
        steps.sort_unstable();
        let (mut alive, mut size) = (0_usize, 0);
        for (_, step) in steps {
            alive = alive.saturating_add_signed(step);
            size = size.max(alive);
        }
        let (gone, live) = workers.into_iter().partition(|it| lost.contains_key(it));
        Self { live, gone, size }
    }

    /// Returns the number of workers that were lost and not replaced.
    pub(super) fn missing(&self) -> usize {
        self.size - self.live.len()
    }

    pub(super) fn has_lost_most(&self) -> bool {
        self.missing() > self.live.len()
    }
}
