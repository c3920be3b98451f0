//! A worker's load as users see it: a share of its fair share among the workers of its fleet.
//!
//! A million parts are the fair share. Invariant: every load of a worker in a list, a plan or an explanation comes from
//! [`FairShare`].

use std::collections::BTreeMap;

use quorate_core::{Name, State};

use super::usage::Usage;
use crate::cluster::view::{ClusterError, ClusterView, selection::Selection, weights::share};

/// The load of a worker that has exactly its fair share.
pub(crate) const FAIR_PPM: u64 = 1_000_000;

/// What each worker of a fleet would have if partitions were divisible.
#[derive(Debug, Clone, Copy)]
pub(crate) struct FairShare {
    /// In the unit of [`Usage::load`]. 0 if the partitions weigh nothing.
    load: u64,
    workers: usize,
    partitions: usize,
}

/// The loads of workers, in parts per million of their fair shares. A partition that is moving counts at its target.
#[derive(Debug)]
pub struct WorkerLoads<'a> {
    state: &'a State,
    /// Of the scopes that have been read.
    known: BTreeMap<Name, u64>,
}

impl<'a> WorkerLoads<'a> {
    /// Reads nothing yet.
    #[must_use]
    pub fn of(state: &'a State) -> Self {
        Self { state, known: BTreeMap::new() }
    }

    /// Returns `None` unless the worker has a session. The first call for a scope reads all its partitions.
    ///
    /// # Errors
    /// Never fails for a state whose invariants hold.
    pub fn get(&mut self, worker: &Name) -> Result<Option<u64>, ClusterError> {
        let state = self.state;
        let is_live = state.worker(worker).is_some_and(|found| found.session.is_some());
        if is_live && !self.known.contains_key(worker) {
            let selection = Selection::around_workers(state, [], [worker]);
            let view = ClusterView::of_selection(state, selection)?;
            let names = view.workers().iter().map(|worker| worker.name.clone());
            self.known.extend(names.zip(Usage::without_traffic(&view).relative_loads()));
        }
        Ok(self.known.get(worker).copied())
    }
}

/// Returns the [loads](WorkerLoads) of all live workers.
///
/// # Errors
/// Never fails for a state whose invariants hold.
pub fn worker_loads(state: &State) -> Result<BTreeMap<Name, u64>, ClusterError> {
    let mut loads = WorkerLoads::of(state);
    for (name, _) in state.live_workers() {
        loads.get(&name)?;
    }
    Ok(loads.known)
}

impl FairShare {
    /// Divides the partitions of `workers` among them, and also an `arriving` one.
    pub(crate) fn among(usage: &Usage<'_>, workers: &[u32], arriving: Option<u32>) -> Self {
        let owned: usize = workers.iter().map(|worker| usage.members(*worker).len()).sum();
        Self {
            load: usage.fair_with(workers, arriving),
            workers: workers.len(),
            partitions: owned + usize::from(arriving.is_some()),
        }
    }

    /// Returns whether the partitions weigh nothing.
    pub(crate) fn is_idle(&self) -> bool {
        self.load == 0
    }

    /// Returns the load of one of the workers.
    pub(crate) fn load_of(&self, usage: &Usage<'_>, worker: u32) -> u64 {
        self.relative(usage.load(worker), usage.members(worker).len())
    }

    /// Returns the load that one of the workers would have with another partition.
    pub(crate) fn load_with(&self, usage: &Usage<'_>, worker: u32, partition: u32) -> u64 {
        self.relative(usage.load_with(worker, partition), usage.members(worker).len() + 1)
    }

    /// Converts the [load](Usage::load) of a worker with this many partitions. Partitions that weigh nothing are counted.
    fn relative(&self, load: u64, partitions: usize) -> u64 {
        if self.is_idle() {
            return share(partitions as u128 * self.workers as u128, self.partitions as u128);
        }
        share(load.into(), self.load.into())
    }
}

impl Usage<'_> {
    /// Returns the load of each worker, in parts per million of its fair share.
    pub(crate) fn relative_loads(&self) -> Vec<u64> {
        let view = self.view;
        let mut fleets = BTreeMap::<usize, Vec<u32>>::new();
        for worker in view.worker_numbers() {
            if let Some(fleet) = self.fleet_of(worker) {
                fleets.entry(fleet).or_default().push(worker);
            }
        }

        let mut loads = vec![0; view.workers.len()];
        for workers in fleets.values() {
            let fair = FairShare::among(self, workers, None);
            for &worker in workers {
                loads[worker as usize] = fair.load_of(self, worker);
            }
        }
        loads
    }

    /// Returns the fair share in the fleet that can run a partition, if the partition ran there.
    pub(crate) fn fair_share_for(&self, partition: u32) -> FairShare {
        let view = self.view;
        let fleet = view.host_for(partition).map(|host| view.fleets[host as usize]);
        let is_peer = |worker: &u32| fleet.is_some() && self.fleet_of(*worker) == fleet;
        let workers: Vec<u32> = view.worker_numbers().filter(is_peer).collect();
        let is_there = self.of(partition).as_ref().is_some_and(is_peer);
        FairShare::among(self, &workers, (!is_there).then_some(partition))
    }

    /// Returns the fleet in which a worker's load counts. One that is not active counts only while it has partitions, in the
    /// fleet that could take them.
    fn fleet_of(&self, worker: u32) -> Option<usize> {
        let view = self.view;
        if view.is_active(worker) {
            return Some(view.fleets[worker as usize]);
        }
        let partition = *self.members(worker).iter().min()?;
        let host = view.host_for(partition).unwrap_or(worker);
        Some(view.fleets[host as usize])
    }
}

impl ClusterView {
    /// Returns an active worker that has the labels which a partition requires.
    fn host_for(&self, partition: u32) -> Option<u32> {
        let mut workers = self.worker_numbers();
        workers.find(|worker| self.is_active(*worker) && self.lacks(partition, *worker).is_none())
    }
}
