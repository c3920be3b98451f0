//! Loads in a set's own unit: how they are balanced, and the one figure that is shown for a worker.

use quorate_plan::cluster::worker_loads;

use super::*;

/// Units from millionths to billions, in parts per million.
const UNITS: [u64; 4] = [1, 1_000, 1_000_000, 1_000_000_000_000_000];

impl Cluster {
    /// Adds a hashed set with two workers.
    fn with_hashed(mut self, set: &str, count: u32, capacities: [Option<u32>; 2]) -> Self {
        let options = ShardSetOptions::default();
        let create = SetCommand::Create { name: name(set), count: Some(count), options };
        accept(&mut self.state, &Command::Set(create));
        self.join(set, "a", capacities[0]);
        self.join(set, "b", capacities[1]);
        self.run(5);
        self
    }

    /// Reports a load for each partition of a worker.
    fn report_on(&mut self, worker: &str, load_ppm: u64) {
        let worker = name(worker);
        let ids = owned_by(&self.state, &worker).filter_map(|(key, ..)| key.as_partition());
        let loads = ids.map(|id| (LoadId::Partition(id), Load { load_ppm })).collect();
        accept(&mut self.state, &Command::ReportLoads { loads });
    }

    /// Returns the loads of a set's workers, in whole percent of their fair share.
    fn percents(&self, set: &str) -> Vec<u64> {
        let loads = worker_loads(&self.state).unwrap().into_iter();
        let own = loads.filter(|(worker, _)| worker.as_str().starts_with(set));
        own.map(|(_, load_ppm)| (load_ppm + 5_000) / 10_000).collect()
    }
}

#[test]
fn hot_partitions_are_balanced_in_any_unit_beside_a_set_in_any_other() {
    for (unit, other_unit) in UNITS.into_iter().zip(UNITS.into_iter().rev()) {
        let mut cluster = Cluster::named(24, 2).with_hashed("totals", 8, [None, None]);
        cluster.report_on("ingest.w0", 3 * unit);
        cluster.report_on("ingest.w1", unit);
        cluster.report_on("totals.a", other_unit);
        cluster.report_on("totals.b", other_unit);
        assert_eq!(cluster.percents("ingest"), [150, 50], "unit {unit}");

        let moved = cluster.run(LONG_S);
        assert_eq!(cluster.percents("ingest"), [100, 100], "unit {unit}");
        assert!(moved.iter().all(|id| id.network.as_str() == "ingest"), "{moved:?}");
    }
}

#[test]
fn the_loads_of_a_set_do_not_depend_on_another_sets_reports_or_capacities() {
    let mut cluster = Cluster::at(Level::NEWEST).with_hashed("totals", 8, [Some(10), None]);
    let alone = worker_loads(&cluster.state).unwrap();
    assert_eq!(cluster.percents("totals"), [100, 100]);

    cluster = cluster.with_hashed("carts", 40, [Some(5_000), Some(5_000)]);
    for unit in UNITS {
        cluster.report_on("carts.a", unit);
        let mut loads = worker_loads(&cluster.state).unwrap();
        loads.retain(|worker, _| alone.contains_key(worker));
        assert_eq!(loads, alone, "unit {unit}");
    }
}

#[test]
fn a_partition_without_a_report_is_average_and_an_idle_set_is_spread_by_count() {
    let mut cluster = Cluster::at(Level::NEWEST).with_hashed("totals", 12, [None, None]);
    cluster.report_on("totals.a", 4_096);
    assert_eq!(cluster.percents("totals"), [100, 100]);
    assert_eq!(cluster.run(LONG_S), []);

    cluster.report(|_| 0);
    cluster.join("totals", "c", None);
    cluster.run(5);
    assert_eq!(cluster.counts(), [4, 4, 4]);
    assert_eq!(cluster.percents("totals"), [100, 100, 100]);
}

#[test]
fn lists_plans_and_explanations_show_the_same_load_of_a_worker() {
    let mut cluster = Cluster::named(9, 3).with_hashed("totals", 5, [Some(4), Some(9)]);
    cluster.report_on("ingest.w0", 7_000_000_000);
    cluster.report_on("ingest.w1", 123_456);

    let listed = worker_loads(&cluster.state).unwrap();
    let planned = plan_now(&cluster.state).unwrap().before.workers.into_iter();
    assert_eq!(planned.map(|it| (it.worker, it.load_ppm)).collect::<BTreeMap<_, _>>(), listed);

    let view = ClusterView::of(&cluster.state).unwrap();
    for (id, _) in cluster.state.all::<Partition>() {
        let explained = explain(&view, &BalancePolicy::default(), &id).unwrap();
        assert_eq!(explained.load_ppm, listed[&explained.worker.unwrap()], "{id}");
    }
}

#[test]
fn a_view_that_follows_a_change_of_unit_equals_a_new_one() {
    let mut cluster = Cluster::named(6, 2);
    cluster.report_on("ingest.w0", 5);
    let mut view = ClusterView::of(&cluster.state).unwrap();
    for load_ppm in [6, 5_000_000, 5_500_000, 0, 9] {
        let before = cluster.state.revision();
        cluster.report_on("ingest.w0", load_ppm);
        let steps = cluster.state.history().from(before.next());
        let changed = steps.flat_map(|step| step.changes.iter()).map(|change| &change.key);
        assert!(view.follow(&cluster.state, changed));
        assert_eq!(format!("{view:?}"), format!("{:?}", ClusterView::of(&cluster.state).unwrap()));
    }
}
