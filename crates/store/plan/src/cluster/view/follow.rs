//! Incremental updates of a view, which read only the changed records from the state.
//!
//! | change | cost |
//! | --- | --- |
//! | a partition's location, load or throughput | its connections |
//! | a worker | its partitions, and a pass over the workers; if it comes or goes, one integer per partition |
//! | a partition that a set gains or loses, or whose needs change | constant; a pass over the workers if no other has its labels; a rebuild for the set's first and last, or a new resource |
//! | a setting | a pass over the workers |
//! | a network, or the record of a set | its records, and indexing all partitions again |
//!
//! A worker forces a rebuild only if it changes what partitions require, such as the first that declares components.
//!
//! Invariant: an updated view equals a rebuilt one, except for its ties, the `rests` flags that the caller set, resources
//! that are no longer needed, and the order of the partitions of sets. That order only breaks ties between moves that are equally good.
//!
//! Whether a partition waits for its pool depends on other records than its own. The caller lists it as changed when they do.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    sync::Arc,
};

use quorate_core::{
    Connection, ConnectionId, Key, KeyRange, Kind, Load, LoadId, Name, Network, RecordValue, Set,
    State, Throughput, Worker,
};

use super::{
    ClusterView, CountedAt, PartitionSpec, WorkerSpec,
    adjacency::{Adjacency, bounded},
    from_state::{self, Implied, Reader, observed, rate, record, worker_spec},
    number,
    selection::Selection,
};
use crate::cluster::{holds::Holds, placement::ties::Ties};

/// The most that an update has changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Extent {
    /// Locations, loads and rates of partitions.
    Partitions,
    /// Also which partitions the sets have, and so their numbers.
    Members,
    /// The workers whose records have changed. All workers may have new numbers.
    Workers,
    /// Anything, including the numbers of partitions.
    All,
}

impl Extent {
    /// Returns the extent of two updates together.
    fn with(self, other: Self) -> Self {
        match (self, other) {
            (Self::Partitions, extent) | (extent, Self::Partitions) => extent,
            _ if self == other => self,
            _ => Self::All,
        }
    }
}

impl ClusterView {
    /// Applies the `changed` keys of the state that this view was built from: workers, sets, networks, partitions, loads,
    /// throughput and settings. Returns false if anything else that matters changed; the view must then be rebuilt.
    #[must_use]
    pub fn follow<'a>(
        &mut self,
        state: &State,
        changed: impl IntoIterator<Item = &'a Key>,
    ) -> bool {
        let changed: Vec<&Key> = changed.into_iter().collect();
        let Some(extent) = self.update(state, &changed) else { return false };
        if matches!(extent, Extent::Workers | Extent::All) && self.counted == CountedAt::Target {
            self.tie(state, &Holds::within(state, &self.selection, state.time_ms()));
        }
        true
    }

    /// Like `follow`, for the view of a scope, which now has this `selection`. The keys must be of that scope, or of workers that
    /// have left it. It does not read the ownership policies.
    #[must_use]
    pub fn follow_selection(
        &mut self,
        state: &State,
        selection: Selection,
        changed: &[&Key],
    ) -> bool {
        self.selection = selection;
        self.update(state, changed).is_some()
    }

    /// Like `follow`, but drops the ties if their numbers become invalid. `None` means that the view must be rebuilt.
    pub(crate) fn update(&mut self, state: &State, changed: &[&Key]) -> Option<Extent> {
        let (mut workers, mut networks) = (BTreeSet::new(), BTreeSet::new());
        for key in changed {
            match key.kind {
                Kind::Worker => workers.extend(key.id::<Worker>()),
                Kind::Network => networks.extend(key.id::<Network>()),
                Kind::Set => networks.extend(key.id::<Set>()),
                Kind::Connection => networks.extend(key.as_connection().map(|id| id.network)),
                Kind::Setting if self.implied.is_some() => self.read_settings(state),
                // Roles and accounts determine which networks a worker may run.
                Kind::Setting | Kind::Role | Kind::Account => return None,
                _ => {}
            }
        }
        if self.implied.as_ref().is_some_and(|it| it.level != state.level()) {
            return None;
        }
        let mut extent = match workers.is_empty() && networks.is_empty() {
            true => Extent::Partitions,
            false => self.follow_structure(state, workers, &networks)?,
        };

        let read_implied = || Arc::new(Implied::within(state, &self.selection));
        let implied = self.implied.clone().unwrap_or_else(read_implied);
        let mut reader = Reader::new(state, self.counted, &implied);
        for key in changed {
            match key.kind {
                Kind::Load => self.follow_load(state, key).then_some(())?,
                Kind::Throughput => self.follow_throughput(state, key).then_some(())?,
                // A changed network has just been read whole.
                Kind::Partition
                    if key.as_partition().is_some_and(|it| networks.contains(&it.network)) => {}
                Kind::Partition => {
                    extent = extent.with(self.follow_partition(state, &mut reader, key)?)
                }
                _ => {}
            }
        }

        // Like the first load, the last one changes the unit of all usage.
        if self.observed.is_some() && self.sums.reported == 0 {
            return None;
        }
        self.follow_means();
        Some(extent)
    }

    /// Adds, replaces and removes (`None`) workers, and drops the ties.
    pub(crate) fn change_workers(&mut self, changes: BTreeMap<Name, Option<WorkerSpec>>) {
        // A partition may name a worker that the view lacks, such as the target of its move.
        let names_one = |it: &&u32| {
            self.partitions[**it as usize]
                .worker
                .as_ref()
                .is_some_and(|name| changes.contains_key(name))
        };
        let known = changes.keys().filter_map(|name| self.worker(name));
        let members = known.flat_map(|worker| self.sums.holdings.members[worker as usize].iter());
        let affected: Vec<u32> =
            members.chain(self.sums.unplaced.iter().filter(names_one)).copied().collect();
        for &partition in &affected {
            self.change(partition, |view| view.worker_of[partition as usize] = None);
        }
        let mut numbers = vec![None; self.workers.len()];
        let mut old = mem::take(&mut self.workers).into_iter().enumerate().peekable();
        let mut merged = Vec::with_capacity(numbers.len() + changes.len());
        for (name, spec) in changes {
            while let Some((at, kept)) = old.next_if(|(_, it)| it.name < name) {
                merged.push((Some(at), kept));
            }
            let replaced = old.next_if(|(_, it)| it.name == name).map(|(at, _)| at);
            merged.extend(spec.map(|spec| (replaced, spec)));
        }
        merged.extend(old.map(|(at, kept)| (Some(at), kept)));
        for (now, (before, _)) in (0..).zip(&merged) {
            before.inspect(|before| numbers[*before] = Some(now));
        }
        self.workers = merged.into_iter().map(|(_, spec)| spec).collect();
        if numbers.len() != self.workers.len() || numbers.contains(&None) {
            self.worker_of = self.worker_of.iter().map(|old| numbers[old? as usize]).collect();
            let mut holdings = mem::take(&mut self.sums.holdings);
            holdings.renumber(self, &numbers);
            self.sums.holdings = holdings;
        }
        self.index_workers();
        self.ties = Ties::default();
        for partition in affected {
            self.change(partition, |view| view.locate(partition));
        }
    }

    /// Replaces a partition by one with the same demand and constraints.
    pub(crate) fn replace(&mut self, partition: u32, spec: PartitionSpec) {
        self.change(partition, |view| {
            view.partitions[partition as usize] = spec;
            view.locate(partition);
            view.observe(partition);
        });
    }

    pub(super) fn locate(&mut self, partition: u32) {
        let name = self.partitions[partition as usize].worker.as_ref();
        self.worker_of[partition as usize] = name.and_then(|name| self.worker(name));
    }

    fn follow_structure(
        &mut self,
        state: &State,
        workers: BTreeSet<Name>,
        networks: &BTreeSet<Name>,
    ) -> Option<Extent> {
        if !networks.is_empty() {
            return self.follow_networks(state, networks).map(|()| Extent::All);
        }
        let current = Implied::within(state, &self.selection);
        let implied = self.implied.as_deref().filter(|known| **known == current)?;
        let read = |name: Name| {
            let found = record::<Worker>(state, &Key::worker(&name));
            let found = found.filter(|(_, worker, _)| {
                worker.session.is_some() && self.selection.contains_worker(worker)
            });
            (name, found.map(|found| worker_spec(state, implied, found)))
        };
        self.change_workers(workers.into_iter().map(read).collect());
        Some(Extent::Workers)
    }

    /// Rereads all workers, the `changed` sets and networks, and those whose implied requirements have changed.
    fn follow_networks(&mut self, state: &State, changed: &BTreeSet<Name>) -> Option<()> {
        let before = self.implied.take()?;
        let implied = Implied::within(state, &self.selection);
        let mut old: BTreeMap<Name, (Vec<u32>, Vec<PartitionSpec>)> =
            changed.iter().map(|name| (name.clone(), Default::default())).collect();
        for (at, spec) in (0..).zip(mem::take(&mut self.partitions)) {
            old.entry(spec.id.network.clone()).or_default().extend([(at, spec)]);
        }

        let mut partitions = Vec::new();
        let mut of_sets = Vec::new();
        let mut adjacency = Adjacency::default();
        for (name, (numbers, mut specs)) in old {
            let is_current = !changed.contains(&name) && implied.agrees_on(&before, &name);
            if !is_current {
                specs = self.reread(state, &implied, &name, specs);
            }

            if implied.is_set(&name) {
                of_sets.append(&mut specs);
            } else if is_current {
                adjacency.append(&self.adjacency, &numbers);
            } else {
                let traffic = from_state::traffic(state, state.all_in(&name));
                let edges = Adjacency::new(&specs, &traffic).ok()?;
                adjacency.append(&edges, &(0..number(specs.len())).collect::<Vec<_>>());
            }
            partitions.append(&mut specs);
        }

        let workers = from_state::workers_within(state, &implied, &self.selection);
        let mut view = Self::index(workers, partitions, of_sets, adjacency, &self.topology.labels);
        view.counted = self.counted;
        view.implied = Some(Arc::new(implied));
        view.networks = from_state::network_versions(state, self.counted, &self.selection);
        view.selection = mem::take(&mut self.selection);
        view.settings = mem::take(&mut self.settings);
        *self = view;
        Some(())
    }

    /// Reads the partitions of a set or network. Those that have not changed keep their `rests` flags.
    fn reread(
        &self,
        state: &State,
        implied: &Implied,
        network: &Name,
        mut known: Vec<PartitionSpec>,
    ) -> Vec<PartitionSpec> {
        // Since its key changed, a network may have been deleted, and a set in another scope may have taken its name.
        if !self.selection.contains(network) {
            return Vec::new();
        }
        known.sort_by(|a, b| a.id.cmp(&b.id));
        let mut read = Reader::new(state, self.counted, implied).partitions_in(network);
        for spec in &mut read {
            if let Ok(at) = known.binary_search_by(|old| old.id.cmp(&spec.id))
                && known[at].version == spec.version
            {
                spec.rests = known[at].rests;
            }
        }
        read
    }

    fn follow_load(&mut self, state: &State, key: &Key) -> bool {
        let Some(LoadId::Partition(id)) = key.id::<Load>() else { return true };
        let Some(partition) = self.partition(&id) else { return true };
        let observed = observed(state, &id);
        if observed.is_some() && self.observed.is_none() {
            // The first load changes the unit of all usage.
            return false;
        }
        self.change(partition, |view| {
            view.partitions[partition as usize].observed_ppm = observed;
            view.observe(partition);
        });
        true
    }

    fn follow_throughput(&mut self, state: &State, key: &Key) -> bool {
        let Some(id) = key.id::<Throughput>() else { return true };
        let rate_of = |id: &ConnectionId| {
            let connection = state.get(&Key::connection(id))?;
            let [from, _] = id.ends();
            let connection = Connection::of(&connection.value)?;
            Some(rate(state.get(&Key::throughput(&from)), connection))
        };
        let range = KeyRange::from_partition(&id);
        let leaving = state.range(&range).filter_map(|(key, _)| key.as_connection());
        leaving.into_iter().all(|there| {
            let back = ConnectionId { from: there.to, to: there.from, ..there.clone() };
            let rates = [rate_of(&there), rate_of(&back)].into_iter().flatten();
            let [from, to] = there.ends().map(|id| self.partition(&id));
            from.zip(to).is_some_and(|ends| self.set_rate(ends, rates.map(bounded).sum()))
        })
    }

    fn follow_partition(
        &mut self,
        state: &State,
        reader: &mut Reader<'_>,
        key: &Key,
    ) -> Option<Extent> {
        let id = key.as_partition()?;
        // Since the key changed, a set in another scope may have taken the name of its network.
        let found = record(state, key).filter(|_| self.selection.contains(&id.network));
        let spec = found.and_then(|it| reader.partition(it));
        if self.observed.is_none() && spec.as_ref().is_some_and(|it| it.observed_ppm.is_some()) {
            return None;
        }
        let (number, spec) = match (self.partition(&id), spec) {
            (Some(number), Some(spec)) => (number, spec),
            (None, None) => return Some(Extent::Partitions),
            (None, Some(spec)) => return self.add_to_set(spec).then_some(Extent::Members),
            (Some(number), None) => return self.remove_from_set(number).then_some(Extent::Members),
        };

        let known = &self.partitions[number as usize];
        if known.demand != spec.demand
            || known.apart != spec.apart
            || known.requires != spec.requires
        {
            let is_replaced = self.remove_from_set(number) && self.add_to_set(spec);
            return is_replaced.then_some(Extent::Members);
        }
        if *known != spec {
            self.replace(number, spec);
        }
        Some(Extent::Partitions)
    }

    /// Updates a partition's usage from its observed load.
    pub(super) fn observe(&mut self, partition: u32) {
        if let Some(observed) = &mut self.observed {
            observed.update(partition as usize, &self.partitions[partition as usize], &self.needs);
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::{
        Command, EdgeThroughput, Level, ProcessThroughput,
        fixtures::{accept, chain, empty_state, name, partition},
    };

    use super::*;

    #[test]
    fn traffic_that_was_measured_is_followed() {
        let mut state = empty_state();
        accept(&mut state, &Command::RaiseLevel { to: Level::NEWEST });
        accept(&mut state, &Command::ApplyNetwork(chain("n", 3)));
        let mut view = ClusterView::of(&state).unwrap();
        let exchanged =
            |view: &ClusterView, with| view.neighbors(1).iter().find(|it| it.0 == with).unwrap().1;
        assert_eq!((exchanged(&view, 0), exchanged(&view, 2)), (1, 1), "as declared");
        for (bytes, rate) in [(50_000, 5_000), (0, 1)] {
            let sent = EdgeThroughput {
                to: name("p2"),
                messages: 5,
                bytes,
                unfinished: 0,
                oldest_ms: 0,
                is_full: false,
            };
            let process = ProcessThroughput {
                process: name("p1"),
                instances: 1,
                interval_ms: 10_000,
                busy_us: 0,
                handled: 5,
                arrived: 0,
                waiting: 0,
                sent: vec![sent],
            };
            let seen = Throughput { processes: vec![process] };
            let id = partition("n/1");
            accept(
                &mut state,
                &Command::ReportThroughput { seen: vec![(id.clone(), Arc::new(seen))] },
            );
            assert!(view.follow(&state, [&Key::throughput(&id)]));
            assert_eq!((exchanged(&view, 0), exchanged(&view, 2)), (1, rate));
            assert_eq!(format!("{view:?}"), format!("{:?}", ClusterView::of(&state).unwrap()));
        }
    }
}
