//! Work on one set reads no partition of another.

use quorate_core::{EdgeEnd, EdgeId, internal::link::LinkCommand};

use super::*;

/// What is special about the large set.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Neighbor {
    Served,
    /// Both sets have standbys.
    Replicated,
    /// Both sets send to a set of their own.
    Connected,
    /// Its workers have died, and it waits for new ones.
    Unserved,
    /// Its workers are full, and most of its shards wait.
    Full,
}

fn connect_to_new_set(cluster: &mut Cluster, from: &str) {
    let to = format!("{from}-totals");
    create_named_set(&mut cluster.state, &to, 2);
    let edge = EdgeId::new(EdgeEnd::Set(name(from)), EdgeEnd::Set(name(&to)));
    accept(&mut cluster.state, &Command::Link(LinkCommand::Connect(edge)));
}

/// Counts the records and events that apply and the leader read for each job on a small set, beside a set of this size.
fn costs(others: u32, neighbor: Neighbor) -> BTreeMap<&'static str, u64> {
    let mut cluster = Cluster::named(others, if neighbor == Neighbor::Full { 0 } else { 3 });
    match neighbor {
        Neighbor::Served | Neighbor::Replicated => {}
        Neighbor::Connected => connect_to_new_set(&mut cluster, "ingest"),
        Neighbor::Unserved => {
            let workers = cluster.state.live_workers().filter_map(|(_, worker)| worker.session);
            for id in workers.collect::<Vec<_>>() {
                accept(&mut cluster.state, &Command::CloseSession { id });
            }
        }
        Neighbor::Full => _ = cluster.join("ingest", "w0", Some(5)),
    }
    let standbys = u32::from(neighbor == Neighbor::Replicated);
    let mut options = ShardSetOptions::default();
    options.standbys = Some(standbys);
    cluster.policy(PolicyCommand::Configure(name("ingest"), options.clone()));
    // So that the large set has come to rest soon.
    cluster.set("balance_cooldown_ms", "1000");
    cluster.run(20);

    let mut costs = BTreeMap::new();
    let mut measure = |job, work: &dyn Fn(&mut Cluster)| {
        let before = visited() - cluster.workers_reads;
        work(&mut cluster);
        cluster.run(5);
        costs.insert(job, visited() - cluster.workers_reads - before);
    };
    measure("create", &|cluster| {
        create_named_set(&mut cluster.state, "small", 16);
        cluster.policy(PolicyCommand::Configure(name("small"), options.clone()));
        if neighbor == Neighbor::Connected {
            connect_to_new_set(cluster, "small");
        }
        cluster.join("small", "w0", None);
    });
    measure("join", &|cluster| _ = cluster.join("small", "w1", None));
    measure("explain", &|cluster| {
        let view = ClusterView::around(&cluster.state, &name("small"), None).unwrap();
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
    measure("change a setting", &|cluster| cluster.set("range_records_max", "9000"));
    // This one can change where any standby or unowned partition belongs.
    if matches!(neighbor, Neighbor::Served | Neighbor::Connected) {
        measure("change a limit", &|cluster| cluster.set("worker_partitions_max", "9000"));
    }
    costs
}

#[track_caller]
fn assert_independent(neighbor: Neighbor) {
    const MANY: u32 = 1_500;
    let beside_few = costs(30, neighbor);
    for (job, cost) in costs(MANY, neighbor) {
        // One pass over the large set would add more.
        let most = beside_few[job] + u64::from(MANY) / 10;
        assert!(cost <= most, "{job}: {cost} reads, and {} beside few", beside_few[job]);
    }
}

#[test]
fn work_on_a_small_set_costs_the_same_beside_a_large_set() {
    assert_independent(Neighbor::Served);
}

#[test]
fn work_on_a_small_set_with_standbys_costs_the_same_beside_a_large_one() {
    assert_independent(Neighbor::Replicated);
}

#[test]
fn work_on_connected_sets_costs_the_same_beside_other_connected_sets() {
    assert_independent(Neighbor::Connected);
}

#[test]
fn work_on_a_small_set_costs_the_same_beside_one_whose_workers_have_died() {
    assert_independent(Neighbor::Unserved);
}

#[test]
fn work_on_a_small_set_costs_the_same_beside_one_whose_workers_are_full() {
    assert_independent(Neighbor::Full);
}

#[test]
fn a_large_hashed_set_is_granted_in_ranges_with_few_workers_in_each_command() {
    let mut cluster = Cluster::at(Level::NEWEST);
    let options = ShardSetOptions::default();
    let create = SetCommand::Create { name: name("carts"), count: Some(1_001), options };
    accept(&mut cluster.state, &Command::Set(create));
    for number in 0..4 {
        cluster.join("carts", &format!("w{number}"), None);
    }

    let granted = cluster.run(1);
    assert!(granted.iter().map(PartitionId::index).eq(0..1_001));
    assert_eq!(cluster.counts(), [251, 250, 250, 250]);
    let owners = granted.iter().map(|id| &cluster.state.partition(id).unwrap().owner);
    assert!(owners.map(|owner| &owner.as_ref().unwrap().worker).is_sorted());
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
