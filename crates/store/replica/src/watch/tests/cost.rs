//! A subscriber costs what it receives. For every kind and filter, the work stays about the same when the unrelated data or
//! the unrelated subscribers grow tenfold. Work is the number of records, events and changes that are visited.

use quorate_core::{
    Grant, Holder, Load, LoadId, Owner, PartitionId, Pool, RequestAllocation, Tenant,
    fixtures::{accept, chain, empty_state, name, partition, register_worker, resources},
    internal::watch::visited,
};

use super::{fold::view_of, *};
use crate::watch::index::{Interest, Listener};

/// The worker `own` has the network `small`, and the first two partitions of `large`. The worker `other` has the rest, which is
/// unrelated to all subscribers. Each network has a pool of its own name.
#[derive(Clone)]
struct World {
    state: State,
    own: Owner,
    other: Owner,
    size: u32,
}

struct Subscriber {
    cursor: Cursor,
    interest: Interest,
    listener: Arc<Listener>,
}

impl World {
    fn new(scale: u32) -> Self {
        let mut state = empty_state();
        accept(&mut state, &Command::RaiseLevel { to: Level::NEWEST });
        let [own, other] = ["own", "other"].map(|worker| register_worker(&mut state, worker));
        let mut world = Self { state, own, other, size: 40 * scale };
        world.add_network("small", 3);
        world.add_network("large", world.size);
        world
    }

    fn accept(&mut self, command: Command) {
        accept(&mut self.state, &command);
    }

    fn add_network(&mut self, network: &str, count: u32) {
        let pool = Pool {
            capacity: resources([("gpu", 1_000)]),
            tenants: [(name("t"), Tenant { weight: 1, ..Tenant::default() })].into(),
            policy: Default::default(),
        };
        self.accept(Command::PutPool { name: name(network), pool });
        self.accept(Command::ApplyNetwork(chain(network, count)));
        self.grant(&(0..count).map(|index| id(network, index)).collect::<Vec<_>>());
    }

    fn assign(&mut self, ids: &[PartitionId]) {
        let grant = |id: &PartitionId| {
            let owner = match (id.network.as_str(), id.index()) {
                ("small", _) | ("large", 0 | 1) => &self.own,
                _ => &self.other,
            };
            Grant { partition: id.clone(), owner: owner.clone() }
        };
        self.accept(Command::AssignPartitions { grants: ids.iter().map(grant).collect() });
    }

    /// Gives the partitions owners, allocations and measurements.
    fn grant(&mut self, ids: &[PartitionId]) {
        self.assign(ids);
        let mut allocations = Vec::new();
        for id in ids {
            self.accept(Command::RequestAllocation(RequestAllocation {
                pool: id.network.clone(),
                tenant: name("t"),
                amount: resources([("gpu", 1)]),
                priority: 0,
                holder: Holder::Partition(id.clone()),
                epoch: None,
            }));
            allocations.extend(self.state.allocations_of(id).cloned());
        }
        self.accept(Command::GrantAllocations { ids: allocations.clone() });

        let of_partitions = ids.iter().cloned().map(LoadId::Partition);
        let measured = of_partitions.chain(allocations.into_iter().map(LoadId::Allocation));
        let load = Load { load_ppm: self.state.revision().get() };
        self.accept(Command::ReportLoads { loads: measured.map(|id| (id, load)).collect() });
        let seen = ids.iter().map(|id| (id.clone(), Arc::default())).collect();
        self.accept(Command::ReportThroughput { seen });
    }

    fn release(&mut self, id: &PartitionId) {
        let epoch = self.state.partition(id).unwrap().epoch.unwrap();
        self.accept(Command::ReleasePartition { id: id.clone(), epoch });
    }

    /// Releases and regrants a partition without a new allocation.
    fn flap(&mut self, id: &PartitionId, times: u32) {
        for _ in 0..times {
            self.release(id);
            self.assign(std::slice::from_ref(id));
        }
    }

    fn index(&self) -> Index {
        Index::new(self.state.revision())
    }

    /// Starts after a revision, or with a snapshot.
    fn subscribe(&self, index: &Index, filter: &Filter, after: Option<Revision>) -> Subscriber {
        let group = groups().join(stream_filter(filter.clone()));
        let cursor = match after {
            Some(revision) => Cursor::follow(group, OnLoss::End, revision.next()),
            None => Cursor::snapshot(group, OnLoss::End, view_of(self.state.clone())),
        };
        let listener = Arc::default();
        Subscriber { interest: index.subscribe(cursor.topic(), &listener, 0), cursor, listener }
    }

    fn catch_up(&self, subscriber: &mut Subscriber) {
        let (view, candidates) = (view_of(self.state.clone()), subscriber.interest.candidates());
        loop {
            match subscriber.cursor.step_within(&view, &candidates, |_| true).unwrap() {
                Step::Idle => return,
                Step::Send(_) | Step::Again => {}
                ended => panic!("{ended:?}"),
            }
        }
    }

    fn read(&self, filter: &Filter, after: Option<Revision>) -> u64 {
        work(|| self.catch_up(&mut self.subscribe(&self.index(), filter, after)))
    }
}

fn id(network: &str, index: u32) -> PartitionId {
    PartitionId::new(name(network), index)
}

fn work(action: impl FnOnce()) -> u64 {
    let before = visited();
    action();
    visited() - before
}

/// Returns every condition with each kind, with the default kinds, and with all kinds.
fn filters() -> Vec<Filter> {
    let all: Vec<Kind> =
        Kind::ALL.into_iter().chain([Kind::Route, Kind::Grant, Kind::Path]).collect();
    let kinds = all.iter().map(|kind| vec![*kind]).chain([Vec::new(), all.clone()]);
    let conditions = [
        Filter { worker: Some(name("own")), ..Filter::default() },
        Filter { worker: Some(name("own")), network: Some(name("large")), ..Filter::default() },
        Filter { partition: Some(partition("large/0")), ..Filter::default() },
        Filter { network: Some(name("small")), ..Filter::default() },
        Filter { key_prefix: "small/".into(), ..Filter::default() },
    ];
    kinds
        .flat_map(|kinds| conditions.clone().map(|it| Filter { kinds: kinds.clone(), ..it }))
        .collect()
}

/// Fails with all filters whose work grows by more than `factor` from scale 1 to scale 10.
fn check_growth(factor: f64, cost: impl Fn(&Filter, usize) -> u64) {
    let mut findings = Vec::new();
    let mut total = 0;
    for filter in filters() {
        let [small, large] = [0, 1].map(|scale| cost(&filter, scale));
        total += small;
        if large as f64 > factor * small as f64 {
            let Filter { kinds, key_prefix, network, partition, worker } = filter;
            let kinds = if kinds.len() > 1 { "all".to_owned() } else { format!("{kinds:?}") };
            let conditions = format!("{key_prefix:?} {network:?} {partition:?} {worker:?}");
            findings.push(format!("{kinds} {conditions}: {small} -> {large}"));
        }
    }
    assert!(total > 0, "nothing was counted");
    assert!(findings.is_empty(), "{} filters:\n{}", findings.len(), findings.join("\n"));
}

#[test]
fn a_snapshot_visits_no_unrelated_records() {
    let worlds = [1, 10].map(World::new);
    check_growth(1.2, |filter, scale| worlds[scale].read(filter, None));
}

#[test]
fn unrelated_changes_cost_the_same_beside_more_subscribers() {
    let before = World::new(1);
    let mut after = before.clone();
    let mut unrelated: Vec<_> = (10..40).map(|index| id("large", index)).collect();
    let is_own = |id: &PartitionId| id.index() < 2;
    unrelated.retain(|id| {
        !before.state.connections_of(id).iter().any(|it| it.ends().iter().any(is_own))
    });
    unrelated.iter().for_each(|id| after.release(id));
    after.grant(&unrelated);

    check_growth(1.0, |filter, scale| {
        let index = before.index();
        let subscribe = |_| before.subscribe(&index, filter, Some(before.state.revision()));
        let mut subscribers: Vec<_> = (0..[1, 10][scale]).map(subscribe).collect();
        work(|| {
            index.dispatch_all(&after.state);
            for woken in subscribers.iter_mut().filter(|it| !it.listener.take().is_empty()) {
                after.catch_up(woken);
            }
        })
    });
}

#[test]
fn a_subscriber_reads_only_its_part_of_a_large_change() {
    let worlds = [1, 10].map(|scale| {
        let mut world = World::new(scale);
        let ids: Vec<_> = (0..world.size).map(|index| id("large", index)).collect();
        ids.iter().for_each(|id| world.release(id));
        let before = world.state.revision();
        world.assign(&ids);
        (world, before)
    });

    check_growth(1.2, |filter, scale| {
        // The first reader indexes the change for all others.
        let (world, before) = &worlds[scale];
        world.read(filter, Some(*before));
        world.read(filter, Some(*before))
    });
}

#[test]
fn a_replay_is_linear_in_its_events() {
    let worlds = [40, 400].map(|times| {
        let mut world = World::new(1);
        let before = world.state.revision();
        world.flap(&partition("large/0"), times);
        world.flap(&partition("small/1"), times);
        (world, before)
    });
    // A past version is found in logarithmic time.
    check_growth(20.0, |filter, scale| worlds[scale].0.read(filter, Some(worlds[scale].1)));
}

#[test]
fn a_replay_does_not_search_unrelated_deletions() {
    let worlds = [40, 400].map(|count| {
        let mut world = World::new(1);
        world.add_network("gone", count);
        let before = world.state.revision();
        world.flap(&partition("large/0"), 10);
        world.flap(&partition("small/1"), 10);
        world.accept(Command::DeleteNetwork { name: name("gone") });
        (world, before)
    });

    check_growth(1.2, |filter, scale| {
        let (world, before) = &worlds[scale];
        world.read(filter, Some(*before));
        world.read(filter, Some(*before))
    });
}

#[test]
fn only_live_changes_and_tiny_snapshots_run_beside_the_sessions() {
    let mut world = World::new(10);
    let start = world.state.revision();
    world.flap(&partition("large/0"), 200);
    let is_light = |world: &World, subscriber: &Subscriber| {
        subscriber.cursor.is_light(&view_of(world.state.clone()), &subscriber.interest.candidates())
    };

    for filter in filters() {
        let index = world.index();
        let mut snapshot = world.subscribe(&index, &filter, None);
        let was_light = is_light(&world, &snapshot);
        let visits = work(|| world.catch_up(&mut snapshot));
        assert!(!was_light || visits < 64, "{filter:?}: {visits}");
        assert!(!is_light(&world, &world.subscribe(&index, &filter, Some(start))), "{filter:?}");

        let mut later = world.clone();
        later.flap(&partition("large/0"), 1);
        index.dispatch_all(&later.state);
        assert!(is_light(&later, &snapshot), "{filter:?}");
    }
}
