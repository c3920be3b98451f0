//! Who can run a partition, and how many of them are missing.
//!
//! A fleet's size is the most workers that were alive at one time, so a replacement cancels a loss whatever its name.

use std::{collections::BTreeMap, sync::Arc};

use quorate_core::{
    Key, Name, State, WorkerState,
    internal::{
        policy::{lifetime, of_partitions_where},
        timing::WAIT_MS_MAX,
    },
};

use super::Remembered;
use crate::cluster::view::{
    Labels, WorkerSpec,
    from_state::{self, Implied},
};

/// The former owners that are down since recently.
pub(crate) struct Lost<'a> {
    /// When each lost its last partition.
    pub(crate) since_ms: BTreeMap<&'a Name, u64>,
    /// At least one partition of each.
    pub(crate) samples: Vec<Remembered<'a>>,
}

/// The workers, with the labels that decide whether they can run some partitions.
pub(crate) struct Roster<'a> {
    state: &'a State,
    pub(crate) implied: Implied,
    pub(crate) workers: Vec<WorkerSpec>,
}

/// The head count of one fleet.
pub(crate) struct Census<'a> {
    pub(crate) live: Vec<&'a Name>,
    pub(crate) gone: Vec<&'a Name>,
    pub(crate) size: usize,
}

impl<'a> Lost<'a> {
    /// Reads all policy records.
    pub(crate) fn of(state: &'a State, now_ms: u64) -> Self {
        let mut since_ms = BTreeMap::<&Name, u64>::new();
        let samples = of_partitions_where(state, |record| {
            let known = since_ms.len();
            for former in record.former.iter().filter(|it| now_ms < it.left_ms + WAIT_MS_MAX) {
                let latest_ms = since_ms.entry(&former.worker).or_default();
                *latest_ms = former.left_ms.max(*latest_ms);
            }
            since_ms.len() > known
        });
        let with_partition = |(id, record)| state.partition(&id).map(|it| (id, &**it, record));
        let samples = samples.filter_map(with_partition).collect();
        since_ms
            .retain(|name, _| state.worker(name).is_some_and(|it| it.state == WorkerState::Down));
        Self { since_ms, samples }
    }
}

impl<'a> Roster<'a> {
    /// Reads the live workers.
    pub(crate) fn of(state: &'a State) -> Self {
        let implied = Implied::of(state);
        Self { state, workers: from_state::workers(state, &implied), implied }
    }

    /// Reads the live workers and the `lost` ones.
    pub(crate) fn with_lost(state: &'a State, lost: &Lost<'_>) -> Self {
        let mut roster = Self::of(state);
        for name in lost.since_ms.keys() {
            if let Some(found) = from_state::record(state, &Key::worker(name)) {
                roster.workers.push(from_state::worker_spec(state, &roster.implied, found));
            }
        }
        roster.workers.sort_by(|a, b| a.name.cmp(&b.name));
        roster
    }

    /// Returns the labels that a partition requires.
    pub(crate) fn requires(&self, (id, partition, _): &Remembered<'_>) -> Arc<Labels> {
        from_state::requirements(self.state, &self.implied, id, partition)
    }

    /// Returns the active workers that have these labels.
    pub(crate) fn active(&self, labels: &Labels) -> impl Iterator<Item = &Name> {
        let active = self.workers.iter().filter(|it| it.state == WorkerState::Active);
        active.filter(|it| it.has(labels)).map(|it| &it.name)
    }

    /// Counts the workers that have these labels. The roster must include the `lost` ones.
    pub(crate) fn census(&self, labels: &Labels, lost: &Lost<'_>) -> Census<'_> {
        let counts = |it: &&WorkerSpec| {
            it.state == WorkerState::Active || lost.since_ms.contains_key(&it.name)
        };
        let workers = self.workers.iter().filter(counts).filter(|it| it.has(labels));
        Census::of(self.state, workers.map(|it| &it.name).collect(), &lost.since_ms)
    }
}

impl<'a> Census<'a> {
    /// Counts workers that are live, or in `lost`.
    pub(crate) fn of(state: &State, workers: Vec<&'a Name>, lost: &BTreeMap<&Name, u64>) -> Self {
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
    pub(crate) fn missing(&self) -> usize {
        self.size - self.live.len()
    }

    pub(crate) fn has_lost_most(&self) -> bool {
        self.missing() > self.live.len()
    }
}
