//! Work on one set reads no partition of another.

use super::*;

/// Counts the records and events that apply and the leader read for each job on a small set, beside a served set of this size.
fn costs(others: u32, standbys: u32) -> BTreeMap<&'static str, u64> {
    let mut cluster = Cluster::named(others, 3);
    let mut options = ShardSetOptions::default();
    options.standbys = Some(standbys);
    cluster.policy(PolicyCommand::Configure(name("ingest"), options.clone()));
    // So that the large set has come to rest soon.
    cluster.set("balance_cooldown_ms", "1000");
    cluster.run(20);

    let mut costs = BTreeMap::new();
    let mut measure = |job, work: &dyn Fn(&mut Cluster)| {
        let before = visited();
        work(&mut cluster);
        cluster.run(5);
        costs.insert(job, visited() - before);
    };
    measure("create", &|cluster| {
        create_named_set(&mut cluster.state, "small", 16);
        cluster.policy(PolicyCommand::Configure(name("small"), options.clone()));
        cluster.join("small", "w0", None);
    });
    measure("join", &|cluster| _ = cluster.join("small", "w1", None));
    measure("explain", &|cluster| {
        let view = ClusterView::around(&cluster.state, &name("small")).unwrap();
        let explained = explain(&view, &BalancePolicy::default(), &partition("small/t3")).unwrap();
        assert!(explained.worker.is_some());
    });
    measure("drain", &|cluster| {
        accept(&mut cluster.state, &Command::DrainWorker { name: name("small.w0"), drain: true });
        cluster.run(30);
        assert_eq!(cluster.names_on("small.w1").len(), 16);
    });
    measure("delete", &|cluster| {
        accept(&mut cluster.state, &Command::Set(SetCommand::Delete(name("small"))));
    });
    measure("define a network", &|cluster| {
        register_worker(&mut cluster.state, "dataflow");
        accept(&mut cluster.state, &Command::ApplyNetwork(chain("flow", 4)));
    });
    // A setting can change where any standby belongs.
    if standbys == 0 {
        measure("change a setting", &|cluster| cluster.set("worker_partitions_max", "9000"));
    }
    costs
}

#[track_caller]
fn assert_independent(standbys: u32) {
    const MANY: u32 = 1_500;
    let beside_few = costs(30, standbys);
    for (job, cost) in costs(MANY, standbys) {
        // One pass over the large set would add more.
        let most = beside_few[job] + u64::from(MANY) / 10;
        assert!(cost <= most, "{job}: {cost} reads, and {} beside few", beside_few[job]);
    }
}

#[test]
fn work_on_a_small_set_costs_the_same_beside_a_large_set() {
    assert_independent(0);
}

#[test]
fn work_on_a_small_set_with_standbys_costs_the_same_beside_a_large_one() {
    assert_independent(1);
}

#[test]
fn a_lower_limit_of_partitions_applies_to_views_that_were_built_before() {
    let mut cluster = Cluster::named(4, 2);
    cluster.set("worker_partitions_max", "3");
    cluster.change(&["a", "b", "c", "d"], &[]);
    cluster.run(5);
    assert_eq!(cluster.counts(), [3, 3]);

    cluster.set("worker_partitions_max", "4");
    cluster.run(5);
    assert_eq!(cluster.counts(), [4, 4]);
}
