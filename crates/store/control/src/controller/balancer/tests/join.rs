//! Workers that join get their share promptly, with few moves and without churn.

use std::collections::BTreeSet;

use quorate_core::{
    Command, Connection, Partition, PartitionState, RecordValue as _, Resources, SetCommand,
    fixtures::{chain, name, resources},
    internal::shard_set::SETS_LABEL,
    registry::plan::Basis,
};

use super::simulation::{Simulation, shards};

const CARTS: [&str; 3] = ["carts-a", "carts-b", "carts-c"];
/// Longer than the cooldown.
const LONG_MS: u64 = 360_000;

fn cpu() -> Resources {
    resources([("cpu_millis", 1_000)])
}

/// 64 shards on three workers that started together.
fn carts(needs: &Resources) -> Simulation {
    let mut cluster = Simulation::new([shards("carts", 64, needs)]);
    CARTS.iter().for_each(|worker| cluster.start(worker));
    assert_eq!(cluster.run(40_000), 0);
    assert_eq!(cluster.counts("carts"), [22, 21, 21]);
    cluster
}

#[test]
fn a_first_start_moves_each_partition_at_most_once() {
    for (gap_ms, changes_leader) in [(100, false), (500, false), (900, false), (500, true)] {
        let mut cluster = Simulation::new([shards("carts", 64, &Resources::default())]);
        cluster.changes_leader = changes_leader;
        let mut moves = 0;
        for worker in CARTS {
            cluster.start(worker);
            moves += cluster.run(gap_ms);
        }
        moves += cluster.run(1_200);
        assert_eq!(cluster.counts("carts"), [22, 21, 21], "gap {gap_ms}");
        assert!(moves <= 43, "{moves} moves with a gap of {gap_ms} ms");
        assert_eq!(cluster.run(40_000), 0);
    }
}

#[test]
fn joiners_get_exactly_their_share() {
    let mut cluster = carts(&cpu());
    cluster.start("carts-d");
    assert_eq!(cluster.run(1_200), 16);
    assert_eq!(cluster.counts("carts"), [16; 4]);
    cluster.start("carts-e");
    cluster.start("carts-f");
    assert_eq!(cluster.run(1_200), 20);
    assert_eq!(cluster.counts("carts"), [11, 11, 11, 11, 10, 10]);
    assert_eq!(cluster.run(LONG_MS), 0);
}

#[test]
fn an_owner_is_asked_for_all_that_it_gives_to_joiners_at_once() {
    let mut cluster = Simulation::new([]);
    let options = Default::default();
    let create = SetCommand::Create { name: name("carts"), count: Some(1_250), options };
    cluster.apply(Command::Set(create));
    let labels = [("shards:carts", "1250"), SETS_LABEL];
    cluster.labels = labels.map(|(label, value)| (label.to_owned(), value.to_owned())).into();
    (0..5).for_each(|number| cluster.start(&format!("carts-a{number}")));
    cluster.run(1_500);

    let joined = cluster.state.revision();
    (0..5).for_each(|number| cluster.start(&format!("carts-b{number}")));
    assert_eq!(cluster.run(1_500), 625, "more than two commands have room for");

    let mut requests = BTreeSet::new();
    for event in cluster.state.history().from(joined) {
        let records = event.changes.iter().filter_map(|change| change.current.as_deref());
        let partitions = records.filter_map(|record| Partition::of(&record.value));
        for asked in partitions.filter(|it| it.state == PartitionState::Releasing) {
            requests.insert((asked.owner.clone().unwrap().worker, event.revision));
        }
    }
    assert_eq!(requests.len(), 5, "{requests:?}");
}

#[test]
fn a_difference_of_one_moves_nothing() {
    let mut cluster = Simulation::new([shards("carts", 2, &cpu())]);
    CARTS.iter().for_each(|worker| cluster.start(worker));
    cluster.run(100);
    cluster.start("carts-d");
    assert_eq!(cluster.run(LONG_MS), 0);
}

#[test]
#[ignore = "slow"]
fn rolling_restarts_end_even_at_any_pace_and_any_number_of_times() {
    for (pause_ms, release_ms) in [(50, 0), (1_000, 0), (1_050, 700), (1_500, 2_000), (5_000, 0)] {
        let mut cluster = carts(&cpu());
        cluster.release_ms = release_ms;
        for round in 0..6 {
            for worker in CARTS {
                if round % 3 == 1 {
                    cluster.crash(worker)
                } else {
                    cluster.stop(worker)
                }
                cluster.run(200);
                cluster.start(worker);
                cluster.run(pause_ms);
            }
            cluster.run(1_300 + 2 * release_ms);
            assert_eq!(cluster.counts("carts"), [22, 21, 21], "{pause_ms} ms, round {round}");
        }
        assert_eq!(cluster.run(40_000), 0);
    }
}

#[test]
fn another_service_with_the_same_components_makes_no_deploy_a_crash_loop() {
    for (label, value) in [("shards:", "64"), ("quorate.serves:", "yes")] {
        let knows_sets = (SETS_LABEL.0.to_owned(), SETS_LABEL.1.to_owned());
        let labels = |service: &str| {
            vec![(format!("{label}{service}"), value.to_owned()), knows_sets.clone()]
        };
        let is_set = label == "shards:";
        let mut cluster = Simulation::new((!is_set).then(|| shards("carts", 64, &cpu())));
        if is_set {
            let options = Default::default();
            cluster.apply(Command::Set(SetCommand::Create {
                name: name("carts"),
                count: Some(64),
                options,
            }));
        }
        cluster.labels = labels("other");
        cluster.start("carts-a");
        cluster.labels = labels("carts");
        let workers = ["carts-x1", "carts-x2", "carts-x3"];
        workers.iter().for_each(|worker| cluster.start(worker));
        cluster.run(40_000);
        for round in 0..6 {
            for worker in workers {
                cluster.stop(worker);
                cluster.run(200);
                cluster.start(worker);
                cluster.run(1_300);
            }
            assert_eq!(cluster.counts("carts-x"), [22, 21, 21], "{label} round {round}");
        }
    }
}

#[test]
fn a_slow_owner_causes_no_extra_moves_and_delays_no_other_join() {
    let mut cluster = carts(&cpu());
    cluster.release_ms = 20_000;
    cluster.start("carts-d");
    assert_eq!(cluster.run(5_000), 16);
    cluster.start("carts-e");
    assert_eq!(cluster.run(1_200), 12);
    assert_eq!(cluster.run(20_000), 0);
    assert_eq!(cluster.counts("carts"), [13, 13, 13, 13, 12]);
}

#[test]
fn a_joiner_gives_back_what_a_departure_gave_it_in_excess() {
    let mut cluster = carts(&cpu());
    cluster.release_ms = 2_000;
    cluster.start("carts-d");
    cluster.run(1_200);
    cluster.stop("carts-a");
    cluster.run(5_000);
    assert_eq!(cluster.counts("carts"), [22, 21, 21]);
}

#[test]
fn a_flapping_worker_gets_nothing_until_it_stays_up() {
    let lives = |cluster: &mut Simulation, count: usize, up_ms: u64| {
        let life = |_| {
            cluster.start("carts-d");
            let moves = cluster.run(up_ms);
            cluster.crash("carts-d");
            moves + cluster.run(1_000)
        };
        (0..count).map(life).sum::<usize>()
    };
    assert_eq!(lives(&mut carts(&cpu()), 20, 500), 0);
    let mut cluster = carts(&cpu());
    assert_eq!(lives(&mut cluster, 2, 4_000), 32, "a join and a single restart");
    assert_eq!(lives(&mut cluster, 150, 4_000), 0, "also after the cooldown");
    assert_eq!(cluster.counts("carts"), [22, 21, 21]);
    cluster.start("carts-d");
    cluster.start("carts-e");
    assert_eq!(cluster.run(1_200), 16, "others do not wait for it");
    cluster.run(300_000);
    assert_eq!(cluster.counts("carts"), [13, 13, 13, 13, 12]);
}

#[test]
fn each_fleet_becomes_even_on_its_own() {
    for needs in [cpu(), Resources::default()] {
        let networks = [("carts", 64, &needs), ("orders", 8, &needs), ("flow", 9, &cpu())];
        let mut cluster = Simulation::new(networks.map(|it| shards(it.0, it.1, it.2)));
        for copy in ["a", "b", "c"] {
            cluster.capacity = Resources::default();
            cluster.start(&format!("carts-{copy}"));
            cluster.start(&format!("orders-{copy}"));
            cluster.capacity = resources([("cpu_millis", 64_000)]);
            cluster.start(&format!("flow-{copy}"));
            cluster.run(500);
        }
        cluster.run(1_000);
        let counts = ["carts", "orders", "flow"].map(|fleet| cluster.counts(fleet));
        assert_eq!(counts, [[22, 21, 21], [3, 3, 2], [3, 3, 3]]);
        for round in 0..LONG_MS / 5_000 {
            cluster.report("carts", |index| Some(300_000 + (u64::from(index) + round) % 7 * 1_000));
            assert_eq!(cluster.run(5_000), 0);
        }
    }
}

#[test]
fn skewed_loads_are_balanced_within_a_fleet_that_is_neither_busiest_nor_idlest() {
    let networks = [("carts", 64), ("orders", 3), ("users", 30)];
    let mut cluster = Simulation::new(networks.map(|it| shards(it.0, it.1, &cpu())));
    for (network, _) in networks {
        ["a", "b", "c"].iter().for_each(|copy| cluster.start(&format!("{network}-{copy}")));
    }
    cluster.run(40_000);
    let hot = cluster.partitions_of("users-a");
    let load = |index| if hot.iter().any(|it| it.index() == index) { 800_000 } else { 200_000 };
    cluster.report("users", |index| Some(load(index)));
    assert!(cluster.run(LONG_MS) > 0);
    let sum = |worker| cluster.partitions_of(worker).iter().map(|it| load(it.index())).sum::<u64>();
    let loads = ["users-a", "users-b", "users-c"].map(sum);
    assert!(loads.iter().all(|it| it.abs_diff(4_000_000) <= 400_000), "{loads:?}");
}

#[test]
fn a_joiner_gets_a_share_of_the_load_and_fluctuations_move_nothing() {
    for needs in [cpu(), Resources::default()] {
        let mut cluster = carts(&needs);
        let load = |index: u32| if index.is_multiple_of(8) { 800_000 } else { 50_000 };
        cluster.report("carts", |index| Some(load(index)));
        cluster.start("carts-d");
        assert!(cluster.run(1_200) <= 16);
        let taken: u64 = cluster.partitions_of("carts-d").iter().map(|it| load(it.index())).sum();
        assert!(taken.abs_diff(2_300_000) <= 230_000, "{taken}");
        cluster.changes_leader = true;
        cluster.run(3_000);
        for round in 1..6 {
            cluster.report("carts", |index| Some(load(index + round)));
            assert_eq!(cluster.run(5_000), 0);
        }
    }
}

#[test]
fn idle_and_partly_reported_shards_are_spread_by_count() {
    let reports: [fn(u32) -> Option<u64>; 3] = [
        |_| Some(0),
        |index| Some(u64::from(index % 5) * 20),
        |index| (index < 9).then_some(30_000),
    ];
    for report in reports {
        let mut cluster = carts(&cpu());
        cluster.report("carts", report);
        cluster.start("carts-d");
        cluster.run(1_200);
        assert_eq!(cluster.counts("carts"), [16; 4]);
    }
}

#[test]
fn networks_with_and_without_needs_share_workers_evenly() {
    let networks = [shards("x", 12, &cpu()), shards("y", 8, &Resources::default())];
    let mut cluster = Simulation::new(networks);
    cluster.start("x.y-a");
    cluster.run(500);
    cluster.start("x.y-b");
    assert_eq!(cluster.run(1_200), 10);
    let owned = cluster.partitions_of("x.y-b");
    assert_eq!(owned.iter().filter(|id| id.network == name("x")).count(), 6);
}

#[test]
fn connected_partitions_move_together() {
    let mut cluster = Simulation::new([chain("n", 32)]);
    cluster.start("component-a");
    cluster.run(500);
    cluster.start("component-b");
    assert_eq!(cluster.run(1_200), 16);
    let moved = cluster.partitions_of("component-b");
    let ends = cluster.state.all::<Connection>().map(|(id, _)| id.ends());
    assert_eq!(ends.filter(|[a, b]| moved.contains(a) != moved.contains(b)).count(), 1);
}

#[test]
fn shares_follow_capacity_and_limits() {
    let mut cluster = Simulation::new([shards("carts", 30, &cpu())]);
    for (worker, cpu_millis) in [("carts-a", 80_000), ("carts-b", 40_000)] {
        cluster.capacity = resources([("cpu_millis", cpu_millis)]);
        cluster.start(worker);
        cluster.run(1_200);
    }
    assert_eq!(cluster.counts("carts"), [20, 10]);
    let mut cluster = carts(&cpu());
    cluster.set("worker_partitions_max", 5);
    cluster.start("carts-d");
    assert_eq!(cluster.run(5_000), 5);
}

#[test]
fn a_join_during_a_hold_is_served_afterwards() {
    for (setting, held) in [("maintenance", 1), ("balance_enabled", 0)] {
        let mut cluster = carts(&cpu());
        cluster.set(setting, held);
        cluster.start("carts-d");
        assert_eq!(cluster.run(60_000), 0);
        cluster.set(setting, 1 - held);
        assert_eq!(cluster.run(200), 16);
    }
}

#[test]
fn the_released_interval_keeps_the_released_pace() {
    let mut cluster = carts(&cpu());
    cluster.set("balance_interval_ms", 10_000);
    cluster.start("carts-d");
    assert_eq!(cluster.run(250_000), 0);
    assert_eq!(cluster.run(20_000), 3);
}

#[test]
fn an_operators_moves_are_not_undone() {
    let mut cluster = carts(&cpu());
    cluster.start("carts-d");
    cluster.run(2_000);
    let moves = cluster.partitions_of("carts-d").into_iter().map(|id| (id, Some(name("carts-a"))));
    cluster.apply(Command::MovePartitions { moves: moves.collect(), basis: Basis::default() });
    assert_eq!(cluster.run(60_000), 0);
}

#[test]
fn an_operators_moves_before_a_joiner_is_due_are_not_undone() {
    let mut cluster = carts(&cpu());
    cluster.start("carts-d");
    let moved = [cluster.partitions_of("carts-a"), cluster.partitions_of("carts-b")].concat();
    let moves = moved.iter().map(|id| (id.clone(), Some(name("carts-d"))));
    cluster.apply(Command::MovePartitions { moves: moves.collect(), basis: Basis::default() });
    // Later, only a pin keeps a worker at more than twice its share.
    cluster.run(29_000);
    let owned = cluster.partitions_of("carts-d");
    assert!(moved.iter().all(|id| owned.contains(id)), "{:?}", cluster.counts("carts"));
}
