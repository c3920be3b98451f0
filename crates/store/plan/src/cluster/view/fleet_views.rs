//! The views in which joining workers get their share, kept up to date between plans.
//!
//! ```text
//! changed keys -> view of the cluster -> for each fleet with a joiner: weighed partitions, counted partitions -> moves
//! ```
//!
//! A fleet's views are copied from the cluster's when it first has a joiner, and again after networks, sets, holds or the
//! boundaries of fleets have changed. Invariant: the moves equal those of newly built views.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::{Key, Load, LoadId, Name, State, Throughput};

use super::{
    ClusterError, ClusterView, PartitionSpec, WorkerSpec, adjacency::Adjacency, fleets::Fleets,
    follow::Extent, number, observed::Observed, selection::Selection, sums::Sums,
};
use crate::cluster::{
    balancing::join::{self, Joiners, SharePlan},
    holds::Holds,
    policy::BalancePolicy,
};

/// Added to every reported load, so that nearly idle partitions are spread by count and not by noise.
const BASE_LOAD_PPM: u64 = 10_000;

/// The cached input for planning the shares of joining workers.
#[derive(Debug)]
pub struct FleetViews {
    cluster: ClusterView,
    /// Invariant: no two overlap.
    fleets: BTreeMap<Membership, [Part; 2]>,
}

/// Identifies the partitions of a fleet.
#[derive(Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Membership {
    /// Positions in the cluster's `requirements`.
    requirements: BTreeSet<usize>,
    /// The partitions with these requirements that are held back or wait for a pool, and so are left out.
    held: BTreeSet<u32>,
}

/// A view of a fleet's workers and some of its partitions.
#[derive(Debug)]
struct Part {
    view: ClusterView,
    /// The number of each partition in the cluster's view. Ascending.
    members: Vec<u32>,
    /// Whether loads were reported since they were last normalized.
    has_new_loads: bool,
}

impl FleetViews {
    /// Reads the whole state.
    ///
    /// # Errors
    /// Never fails for a state whose invariants hold.
    pub fn of(state: &State) -> Result<Self, ClusterError> {
        Self::of_selection(state, Selection::default())
    }

    /// Reads a part of the cluster.
    ///
    /// # Errors
    /// Never fails for a state whose invariants hold.
    pub fn of_selection(state: &State, selection: Selection) -> Result<Self, ClusterError> {
        Ok(Self { cluster: ClusterView::of_selection(state, selection)?, fleets: BTreeMap::new() })
    }

    /// Returns the view of all fleets.
    #[must_use]
    pub fn cluster(&self) -> &ClusterView {
        &self.cluster
    }

    /// Like [`ClusterView::follow_selection`].
    #[must_use]
    pub fn follow_selection(
        &mut self,
        state: &State,
        selection: Selection,
        changed: &[&Key],
    ) -> bool {
        self.cluster.selection = selection;
        self.follow(state, changed)
    }

    /// Like [`ClusterView::follow`].
    #[must_use]
    pub fn follow(&mut self, state: &State, changed: &[&Key]) -> bool {
        let Some(extent) = self.cluster.update(state, changed) else { return false };
        if matches!(extent, Extent::Members | Extent::All) || self.fleets.is_empty() {
            self.fleets.clear();
            return true;
        }
        for key in changed {
            let (id, is_load) = match key.id::<Load>() {
                Some(LoadId::Partition(id)) => (Some(id), true),
                _ => (key.as_partition().or_else(|| key.id::<Throughput>()), false),
            };
            let Some(partition) = id.and_then(|id| self.cluster.partition(&id)) else { continue };
            let mut parts = self.fleets.values_mut().flatten();
            match parts.find_map(|part| Some((part.number(partition)?, part))) {
                Some((_, part)) if is_load => part.has_new_loads = true,
                Some((own, part)) => part.copy_partition(&self.cluster, own),
                None => {}
            }
        }
        true
    }

    /// Plans the moves that can start now. `state` must be the one that was last followed.
    #[must_use]
    pub fn share_with(&mut self, state: &State, joiners: &Joiners) -> SharePlan {
        let holds = Holds::within(state, &self.cluster.selection, joiners.now_ms);
        self.share_under(state, joiners, &holds)
    }

    /// Like `share_with`, with holds that the caller has computed.
    #[must_use]
    pub fn share_under(&mut self, state: &State, joiners: &Joiners, holds: &Holds) -> SharePlan {
        let cluster = &self.cluster;
        let mut all = SharePlan::default();
        for (membership, workers) in due_fleets(cluster, joiners, holds) {
            self.fleets.retain(|it, _| {
                *it == membership || it.requirements.is_disjoint(&membership.requirements)
            });
            let parts = self.fleets.entry(membership).or_insert_with_key(|it| {
                split_by_demand(cluster, it).map(|members| Part::new(cluster, members, &workers))
            });
            parts.iter_mut().for_each(|part| part.copy_workers(&workers));
            let [weighed, counted] = parts;
            weighed.limit_workers(&workers, counted);
            counted.limit_workers(&workers, weighed);
            for part in [weighed, counted].into_iter().filter(|it| !it.members.is_empty()) {
                part.normalize_loads(cluster);
                part.view.tie(state, holds);
                let plan = part.plan(BalancePolicy::of(state.settings()), joiners);
                all.moves.extend(plan.moves);
                all.unsettled.extend(plan.unsettled);
            }
        }
        all
    }
}

impl FleetViews {
    /// Takes a view that counts moving partitions at their targets.
    pub(crate) fn of_view(cluster: ClusterView) -> Self {
        Self { cluster, fleets: BTreeMap::new() }
    }
}

impl Part {
    fn new(cluster: &ClusterView, mut members: Vec<u32>, workers: &[&WorkerSpec]) -> Self {
        members.sort_unstable();
        let first_of_sets = members.partition_point(|member| !cluster.is_of_set(*member));
        let (of_networks, of_sets) = members.split_at(first_of_sets);
        let copies = |some: &[u32]| some.iter().map(|it| copy(cluster, *it, None)).collect();
        let mut adjacency = Adjacency::default();
        adjacency.append(&cluster.adjacency, of_networks);

        let workers = workers.iter().copied().cloned().collect();
        let distance = &cluster.topology.labels;
        let mut view =
            ClusterView::index(workers, copies(of_networks), copies(of_sets), adjacency, distance);
        view.implied.clone_from(&cluster.implied);
        Self { view, members, has_new_loads: cluster.observed.is_some() }
    }

    /// Converts a partition's number in the cluster to its number here.
    fn number(&self, in_cluster: u32) -> Option<u32> {
        self.members.binary_search(&in_cluster).ok().map(number)
    }

    /// Copies a partition's location and rates.
    fn copy_partition(&mut self, cluster: &ClusterView, own: u32) {
        let (in_cluster, load_ppm) =
            (self.members[own as usize], self.view.partitions[own as usize].observed_ppm);
        self.view.replace(own, copy(cluster, in_cluster, load_ppm));
        for (neighbor, rate) in cluster.neighbors(in_cluster) {
            if let Some(neighbor) = self.number(*neighbor) {
                self.view.set_rate((own, neighbor), *rate);
            }
        }
    }

    /// Makes the view's workers equal to `workers`, which are sorted by name.
    fn copy_workers(&mut self, workers: &[&WorkerSpec]) {
        let mut changes = BTreeMap::new();
        let mut known = self.view.workers.iter().peekable();
        for &worker in workers {
            while let Some(gone) = known.next_if(|it| it.name < worker.name) {
                changes.insert(gone.name.clone(), None);
            }
            if known
                .next_if(|it| it.name == worker.name)
                .is_none_or(|it| it.version != worker.version)
            {
                changes.insert(worker.name.clone(), Some(worker.clone()));
            }
        }
        changes.extend(known.map(|gone| (gone.name.clone(), None)));
        if !changes.is_empty() {
            self.view.change_workers(changes);
        }
    }

    /// Lowers each worker's partition limit by what it has in the fleet's other part.
    fn limit_workers(&mut self, workers: &[&WorkerSpec], other: &Self) {
        let declared = workers.iter().zip(&other.view.sums.holdings.members);
        for (worker, (declared, others)) in self.view.workers.iter_mut().zip(declared) {
            worker.partitions_max = declared.partitions_max.saturating_sub(others.len() as u64);
        }
    }

    /// Makes reported loads relative to their mean. A partition without a report then counts as average.
    fn normalize_loads(&mut self, cluster: &ClusterView) {
        if !std::mem::take(&mut self.has_new_loads) {
            return;
        }
        let weight = |it: &u32| {
            let load_ppm =
                cluster.observed.as_ref()?.comparable_ppm(&cluster.partitions[*it as usize])?;
            Some(u128::from(load_ppm) + u128::from(BASE_LOAD_PPM))
        };
        let weights: Vec<Option<u128>> = self.members.iter().map(weight).collect();
        let reported = || weights.iter().flatten();
        let (count, sum) = (reported().count() as u128, reported().sum::<u128>());
        let view = &mut self.view;
        for (partition, weight) in view.partitions.iter_mut().zip(weights) {
            let relative = weight.map(|it| it.saturating_mul(count * 1_000_000) / sum);
            partition.observed_ppm = relative.map(|it| u64::try_from(it).unwrap_or(u64::MAX));
        }
        view.observed =
            Observed::of(&view.partitions, view.first_of_sets, &view.needs, &view.resources);
        view.sums = Sums::of(view);
    }

    fn plan(&mut self, policy: BalancePolicy, joiners: &Joiners) -> SharePlan {
        let view = &mut self.view;
        let pinned = joiners.pinned.iter().filter_map(|id| Some(view.partition(id)? as usize));
        let pinned: Vec<usize> = pinned.filter(|at| !view.partitions[*at].rests).collect();
        pinned.iter().for_each(|at| view.partitions[*at].rests = true);
        let plan = join::plan(view, policy, joiners);
        pinned.iter().for_each(|at| view.partitions[*at].rests = false);
        plan
    }
}

/// Copies a partition, with a normalized load.
fn copy(cluster: &ClusterView, partition: u32, observed_ppm: Option<u64>) -> PartitionSpec {
    let spec = &cluster.partitions[partition as usize];
    // A move in flight can get another target at no cost.
    PartitionSpec { observed_ppm, rests: spec.rests && spec.leaving.is_none(), ..spec.clone() }
}

/// Returns the fleets that have partitions and a worker that is due or uneven, each with its workers.
fn due_fleets<'a>(
    cluster: &'a ClusterView,
    joiners: &Joiners,
    holds: &Holds,
) -> Vec<(Membership, Vec<&'a WorkerSpec>)> {
    let waiting = cluster.sums.waiting.iter();
    let mut held: BTreeMap<_, _> = waiting.map(|(labels, all)| (&**labels, all.clone())).collect();
    for partition in holds.held.keys().filter_map(|id| cluster.partition(id)) {
        held.entry(&*cluster.partitions[partition as usize].requires)
            .or_default()
            .insert(partition);
    }
    let none = BTreeSet::new();
    let held = |labels| held.get(labels).unwrap_or(&none);
    let workers = cluster.workers.iter().zip(&cluster.sums.holdings.members);
    let workers =
        workers.filter(|(it, owned)| !owned.is_empty() || !joiners.unstable.contains(&it.name));
    let workers: Vec<&WorkerSpec> = workers.map(|(worker, _)| worker).collect();
    let free = cluster.requirements.iter().filter(|(labels, all)| held(*labels).len() < all.len());
    let fleets = Fleets::new(workers.iter().copied(), free.map(|(labels, _)| labels));
    let mut found = BTreeMap::<usize, (Membership, Vec<&WorkerSpec>)>::new();
    for (at, labels) in cluster.requirements.keys().enumerate() {
        let Some(fleet) = fleets.of_partition(labels) else { continue };
        let (membership, _) = found.entry(fleet).or_default();
        membership.requirements.insert(at);
        membership.held.extend(held(labels));
    }
    for (at, worker) in workers.into_iter().enumerate() {
        found.entry(fleets.of_worker(at)).and_modify(|(_, workers)| workers.push(worker));
    }
    let lacks_share = |name: &Name| joiners.due.contains(name) || joiners.uneven.contains(name);
    found.retain(|_, (_, workers)| workers.iter().any(|it| lacks_share(&it.name)));
    found.into_values().collect()
}

/// Separates the partitions that declare no needs. They would weigh nothing compared with the others, so they are
/// spread by count.
fn split_by_demand(cluster: &ClusterView, fleet: &Membership) -> [Vec<u32>; 2] {
    let all = cluster.requirements.values().enumerate();
    let members = all.filter(|(at, _)| fleet.requirements.contains(at)).flat_map(|(_, it)| it);
    let members: Vec<u32> = members.copied().filter(|it| !fleet.held.contains(it)).collect();
    let spec = |partition: &u32| &cluster.partitions[*partition as usize];
    // Anti-affinity groups must stay in one view.
    let constrained =
        members.iter().map(spec).filter(|it| !it.demand.is_empty() && !it.apart.is_empty());
    let constrained: BTreeSet<&Name> = constrained.map(|it| &it.id.network).collect();
    let is_weighed =
        |it: &u32| !spec(it).demand.is_empty() || constrained.contains(&spec(it).id.network);
    let (weighed, counted) = members.into_iter().partition(is_weighed);
    [weighed, counted]
}
