//! What planned moves, drains and splits may cost when loads fail or hang, or standbys misbehave.

use std::collections::BTreeSet;

use quorate_core::{
    Command, Partition, PartitionId, PartitionState, Replicas,
    fixtures::{name, partition},
    internal::{
        policy::{PolicyCommand, is_served, suspects},
        replicas::{of_partition, promotable, standbys_of},
    },
};
use quorate_plan::{
    cluster::ClusterView,
    internal::{Gate, describe_holds},
};

use super::{
    Random,
    agent::Agent,
    for_each_seed,
    policies::{fleet, move_to, names, only_serving},
    replicas::{copy, drain, set, shares},
    world::{TICK_MS, World},
};
use crate::{activity::HoldReason, controller::balancer::plan_now};

const NEVER_MS: u64 = 1 << 40;

fn loader(loads_ms: u64) -> Agent {
    Agent { loads_ms: Some(loads_ms), ..Agent::default() }
}

fn set_database(world: &mut World, is_up: bool) {
    world.agents.values_mut().for_each(|it| it.cannot_load = !is_up);
}

/// Lets time pass, and returns the most partitions that were unserved at once.
fn worst(world: &mut World, time_ms: u64) -> u64 {
    let mut most = 0;
    world.run_with(time_ms, |it| most = most.max(it.unserved()));
    most
}

fn spread(world: &World) -> Vec<usize> {
    let mut counts = shares(world.owners().values().flatten());
    counts.sort_unstable();
    counts
}

fn closers(world: &World) -> Vec<PartitionId> {
    let view = ClusterView::of(&world.state).unwrap();
    Gate::of(&view, &world.state, world.now_ms).closed().flatten().cloned().collect()
}

fn unsplit(world: &World) -> usize {
    world.state.all::<Replicas>().filter(|(_, it)| it.splits_into.is_some()).count()
}

#[test]
fn a_restart_while_nothing_loads_costs_the_others_one_window() {
    let mut world = fleet(4, 40, |_| {});
    set_database(&mut world, false);
    world.stop(&name("w0"), Some(0));
    for _ in 0..3 {
        assert!(worst(&mut world, 120_000) <= 10 + 2);
        world.change_leader();
    }
    set_database(&mut world, true);
    world.run(1_000_000);
    assert_eq!((spread(&world), closers(&world), world.run(600_000)), (vec![10; 4], vec![], 0));
}

#[test]
fn a_healthy_join_takes_two_rounds_and_a_hanging_one_stops_after_the_first() {
    let mut world = fleet(3, 64, |_| {});
    world.add("w3", loader(10_000));
    assert_eq!(worst(&mut world, 10_000), 3);
    let holds = describe_holds(&world.state, world.now_ms, |_| true);
    let count = |text| holds.iter().filter(|it| it.text.contains(text)).count();
    assert_eq!(
        [count("waits for worker w3 to load it"), count("drains: 3, present limit: 3")],
        [3, 13]
    );
    world.change_leader();
    world.run(13_000);
    assert_eq!((spread(&world), world.unserved()), (vec![16; 4], 0));

    // Earlier successes say nothing about this worker.
    world.add("w4", loader(NEVER_MS));
    assert_eq!(worst(&mut world, 400_000), 3);
}

#[test]
fn loads_that_fail_halfway_through_a_join_cost_at_most_a_quarter() {
    let mut world = fleet(1, 40, |_| {});
    world.add("w1", loader(2_000));
    world.run(4_000);
    set_database(&mut world, false);
    assert_eq!(worst(&mut world, 60_000), 10);
}

#[test]
fn small_networks_share_their_fleets_gate_and_no_other() {
    let mut world = World::new();
    let other = Agent { loads_ms: Some(0), ..only_serving("other") };
    let mut own = loader(0);
    let networks: Vec<_> = (0..10).map(|it| format!("n{it}")).collect();
    own.labels.extend(networks.iter().flat_map(|it| only_serving(it).labels));
    world.add("w0", own.clone());
    world.add("x0", other.clone());
    networks.iter().for_each(|it| world.define(it, 1, 1, Default::default()));
    world.define("other", 8, 1, Default::default());
    world.run(5_000);

    world.agent("w0").cannot_load = true;
    world.add("w1", Agent { cannot_load: true, ..own });
    assert_eq!(worst(&mut world, 20_000), 1);
    world.add("x1", other);
    world.run(5_000);
    assert_eq!((closers(&world).len(), world.owned_by("x1").len()), (1, 4));
}

#[test]
fn a_partition_closes_the_gate_only_if_a_move_broke_it_and_until_it_is_resumed() {
    let mut world = fleet(1, 12, |_| {});
    world.unloadable.insert(partition("n/11"));
    world.stop(&name("w0"), Some(0));
    world.run(5_000);
    world.add("w1", loader(0));
    world.run(10_000);
    assert!(closers(&world).is_empty() && world.owned_by("w1").len() >= 5);

    world.unloadable.extend(world.owners().into_keys());
    world.add("w2", loader(0));
    world.run(5_000);
    let broken = closers(&world);
    world.unloadable = broken.iter().cloned().collect();
    world.run(100_000);
    assert!(broken.len() == 1 && world.owned_by("w2").len() <= 1, "{broken:?}");
    assert_eq!(world.held, Some(HoldReason::GateClosed));
    world.policy(PolicyCommand::Resume(broken)).unwrap();
    world.run(10_000);
    assert!(world.owned_by("w2").len() >= 3, "{:?}", world.owners());
}

#[test]
fn a_drain_is_paced_by_its_own_failures_and_a_stop_is_not_paced() {
    let mut world = fleet(3, 24, |_| {});
    set_database(&mut world, false);
    world.add("w3", Agent { cannot_load: true, ..loader(0) });
    assert_eq!(worst(&mut world, 10_000), 1);
    drain(&mut world, "w0", true);
    assert_eq!(worst(&mut world, 60_000), 2);
    let waiting = world.owned_by("w0").remove(0);
    let holds = describe_holds(&world.state, world.now_ms, |it| *it == waiting);
    assert!(holds[0].text.contains("its drain waits at the gate, which is closed"), "{holds:?}");

    world.announce_stop(&name("w0"), None);
    world.run(1_000);
    assert_eq!(world.owned_by("w0"), []);
}

#[test]
fn successes_of_another_worker_send_nothing_more_to_one_that_hangs() {
    let mut world = fleet(2, 80, |_| {});
    world.add("hung", loader(NEVER_MS));
    world.add("sound", loader(0));
    world.run(60_000);
    assert!(world.unserved() <= 4, "{}", world.unserved());
}

#[test]
fn a_worker_whose_first_loads_hang_gets_nothing_from_a_drain() {
    let mut world = set(3, 40, 0);
    world.add("hung", Agent { loads_ms: Some(NEVER_MS), ..copy(0, 40) });
    world.run(35_000);
    let loading = world.owned_by("hung");
    drain(&mut world, "w0", true);
    assert!(worst(&mut world, 60_000) <= 10);
    assert_eq!((world.owned_by("w0"), world.owned_by("hung")), (vec![], loading));
}

#[test]
fn a_worker_whose_loads_take_a_minute_keeps_them_and_gets_its_share() {
    let mut world = set(3, 40, 0);
    world.add("slow", Agent { loads_ms: Some(60_000), ..copy(0, 40) });
    assert_eq!((world.run(600_000), spread(&world), world.unserved()), (10, vec![10; 4], 0));
}

#[test]
fn the_queued_moves_to_a_worker_that_drains_are_cancelled_and_not_redirected() {
    let mut world = fleet(4, 40, |_| {});
    world.agents.values_mut().for_each(|it| it.loads_ms = Some(2_000));
    world.add("new", loader(2_000));
    world.run(1_500);
    let brought = world.owned_by("new").len();
    drain(&mut world, "new", true);
    assert_eq!((brought, world.run(60_000)), (2, 2));
}

#[test]
fn a_resize_frees_no_place_of_a_drain() {
    let mut world = set(3, 40, 0);
    world.agents.values_mut().for_each(|it| it.loads_ms = Some(NEVER_MS));
    drain(&mut world, "w0", true);
    world.run(5_000);
    let left = world.owned_by("w0");
    world.policy(PolicyCommand::Resize(name("s"), 80)).unwrap();
    world.run(5_000);
    assert_eq!(world.owned_by("w0"), left);
}

#[test]
fn an_undrain_ends_the_retries_of_a_drain_that_cannot_save() {
    let mut world = fleet(3, 24, |_| {});
    world.agent("w0").cannot_save = true;
    drain(&mut world, "w0", true);
    world.run(40_000);
    drain(&mut world, "w0", false);
    let is_releasing = |world: &World| {
        world.state.all::<Partition>().any(|(_, it)| it.state == PartitionState::Releasing)
    };
    world.run_with(120_000, |world| assert!(!is_releasing(world)));
    assert_eq!(spread(&world), [8; 3]);
}

#[test]
fn splits_that_cannot_save_take_turns_and_continue_by_themselves() {
    let mut world = set(3, 12, 0);
    let unsplit = |world: &World| {
        world.state.all::<Replicas>().filter(|(_, it)| it.splits_into.is_some()).count()
    };
    for worker in ["w0", "w1"] {
        world.agent(worker).cannot_save = true;
    }
    world.policy(PolicyCommand::Resize(name("s"), 24)).unwrap();
    world.run(120_000);
    assert_eq!(unsplit(&world), 8);
    let holds = describe_holds(&world.state, world.now_ms, |_| true);
    let explained: BTreeSet<_> =
        holds.iter().filter(|it| it.text.contains("its split")).map(|it| &it.partition).collect();
    assert_eq!(explained.len(), 8);

    let mut samples = Vec::new();
    world.run_with(200_000, |world| {
        let mut all = world.state.all::<Partition>();
        samples.push(all.any(|(_, it)| it.state == PartitionState::Releasing));
    });
    let attempts = samples.windows(2).filter(|it| *it == [false, true]).count();
    assert!((20..=25).contains(&attempts), "{attempts} attempts, instead of one in 8 s");

    world.agent("w1").cannot_save = false;
    world.change_leader();
    world.run(200_000);
    assert_eq!(unsplit(&world), 4, "the shards of w0 delay the others, but do not block them");

    world.agent("w0").cannot_save = false;
    world.run(45_000);
    assert_eq!((unsplit(&world), world.unserved()), (0, 0));
}

#[test]
fn standbys_that_fail_do_not_make_their_workers_count_as_unable_to_load() {
    let mut world = set(3, 12, 1);
    set_database(&mut world, false);
    world.kill(&name("w0"), None);
    world.run(60_000);
    assert_eq!(suspects(&world.state, world.now_ms).len(), 0);
}

#[test]
fn a_forced_drain_ends_although_its_partitions_fit_nowhere_else() {
    let mut world = World::new();
    (0..3).for_each(|it| world.add(&format!("w{it}"), loader(0)));
    world.define("n", 12, 3, Default::default());
    world.run(5_000);
    world.apply(Command::DrainWorker { name: name("w0"), drain: true });
    world.run(5_000);
    assert_eq!(world.owned_by("w0"), []);
}

#[test]
fn a_resize_whose_children_fail_costs_one_shard_whatever_else_happens() {
    let mut world = set(3, 16, 0);
    world.unloadable.extend((16..64).map(|it| partition(&format!("s/{it}"))));
    world.policy(PolicyCommand::Resize(name("s"), 64)).unwrap();
    world.run(10_000);
    world.add("w3", copy(3, 16));
    world.kill(&name("w0"), Some(5_000));
    world.announce_stop(&name("w1"), Some(5_000));
    world.change_leader();
    world.run(60_000);
    assert_eq!((unsplit(&world), world.unserved()), (15, 0));

    world.unloadable.clear();
    world.run(60_000);
    assert_eq!((unsplit(&world), world.unserved()), (0, 0));
}

#[test]
fn an_admission_that_times_out_keeps_its_place() {
    let mut world = set(2, 16, 0);
    world.agents.values_mut().for_each(|it| it.hangs = true);
    world.delays_admission = true;
    world.add("w2", copy(2, 16));
    while world.delays_admission {
        world.run(TICK_MS);
    }
    // A split is more urgent than the move, so a plan that ignores the timeout would admit it as well.
    world.policy(PolicyCommand::Resize(name("s"), 32)).unwrap();
    world.run(20_000);
    let releasing =
        world.state.all::<Partition>().filter(|it| it.1.state == PartitionState::Releasing);
    assert_eq!((releasing.count(), unsplit(&world)), (1, 16));
}

#[test]
#[ignore = "slow"]
fn a_shard_that_no_owner_can_load_causes_no_moves_of_its_own_in_a_join() {
    for (workers, count, loads_ms) in [(2, 12, 0), (2, 12, 2_000), (3, 16, 2_000), (4, 40, 2_000)] {
        let mut world = set(workers, count, 0);
        world.agents.values_mut().for_each(|it| it.loads_ms = Some(loads_ms));
        let broken = partition("s/1");
        world.unloadable.insert(broken.clone());
        move_to(&mut world, &broken, "w0");
        world.run(400_000);
        assert!(!is_served(&world.state, &broken));

        world.add("new", Agent { loads_ms: Some(loads_ms), ..copy(0, count) });
        let mut moves = 0;
        let mut before = world.owners();
        world.run_with(900_000, |it| {
            for (id, owner) in it.owners().into_iter().filter(|it| it.0 != broken && it.1.is_some())
            {
                moves += usize::from(before.insert(id, owner.clone()) != Some(owner));
            }
        });
        let share = (count as usize).div_ceil(workers + 1);
        assert!((share - 1..=share).contains(&moves), "{moves} moves for a share of {share}");
    }
}

#[test]
fn a_shard_in_its_retry_pause_is_not_reported_as_fitting_nowhere() {
    let mut world = set(2, 4, 0);
    world.unloadable.insert(partition("s/1"));
    world.stop(&world.owners()[&partition("s/1")].clone().unwrap(), Some(0));
    world.run_with(60_000, |it| assert_eq!(plan_now(&it.state).unwrap().rejected, []));
}

#[test]
fn holds_name_the_worker_that_stays_empty_after_its_warm_ups_failed() {
    let mut world = fleet(1, 4, |it| it.warm_up_ms = Some(10_000));
    world.add("w1", Agent { warms_ms: Some(0), cannot_load: true, ..loader(0) });
    world.run(20_000);
    let holds = describe_holds(&world.state, world.now_ms, |_| true);
    let named = holds.iter().filter(|it| it.text.ends_with("have failed with it: w1"));
    assert_eq!((named.count(), world.owned_by("w1")), (2, vec![]));

    world.run(600_000);
    world.agent("w1").cannot_load = false;
    world.run(35_000);
    assert_eq!(spread(&world), [2, 2]);
}

#[test]
fn children_stay_with_their_parent_as_far_as_balance_allows() {
    let mut world = set(4, 16, 0);
    let before = world.owners();
    world.policy(PolicyCommand::Resize(name("s"), 48)).unwrap();
    assert_eq!(world.run(400_000), 48);
    for (id, owner) in world.owners() {
        assert_eq!(owner, before[&id.sibling(id.index() % 16)]);
    }

    let mut world = set(4, 2, 0);
    world.policy(PolicyCommand::Resize(name("s"), 8)).unwrap();
    assert_eq!((world.run(5_000), spread(&world)), (8, vec![2; 4]));
}

#[test]
fn a_shard_that_no_owner_can_load_splits_too() {
    let mut world = set(2, 4, 0);
    world.unloadable.insert(partition("s/1"));
    world.stop(&world.owners()[&partition("s/1")].clone().unwrap(), Some(0));
    world.run(10_000);
    world.policy(PolicyCommand::Resize(name("s"), 8)).unwrap();
    world.run(20_000);
    assert_eq!((unsplit(&world), world.unserved()), (0, 0));
}

#[test]
fn a_shard_that_kills_its_standbys_gets_ever_fewer() {
    for follows_ms in [0, 5_000] {
        let mut world = set(5, 20, 1);
        world.agents.values_mut().for_each(|it| it.follows_ms = Some(follows_ms));
        world.kills_standbys = Some(partition("s/7"));
        world.run(600_000);
        assert!(world.deaths <= 6, "{} deaths", world.deaths);
        world.kills_standbys = None;
        world.run(610_000);
        assert!(world.owners().keys().all(|id| promotable(&world.state, id).len() == 1));
    }
}

#[test]
fn a_standby_that_never_catches_up_is_replaced_and_a_slow_one_is_not() {
    let mut world = set(0, 12, 1);
    (0..4).for_each(|it| world.add(&format!("w{it}"), copy(0, 12)));
    world.agent("w3").follows_ms = Some(NEVER_MS);
    world.run(1_000);
    drain(&mut world, "w0", true);
    world.run(120_000);
    assert_eq!(world.owned_by("w0"), []);
    assert!(world.owners().keys().all(|id| !promotable(&world.state, id).is_empty()));

    let mut world = set(0, 12, 1);
    let slow = Agent { follows_ms: Some(900_000), ..copy(0, 12) };
    (0..4).for_each(|it| world.add(&format!("w{it}"), slow.clone()));
    world.run_with(905_000, |it| {
        assert!(it.owners().keys().all(|id| standbys_of(&it.state, id).len() <= 2));
    });
    assert!(world.owners().keys().all(|id| !promotable(&world.state, id).is_empty()));
}

#[test]
fn a_move_whose_target_is_stuck_is_planned_again() {
    let mut world = set(2, 6, 1);
    world.add("w2", Agent { follows_ms: Some(NEVER_MS), ..copy(0, 6) });
    world.run(20_000);
    // The calls that have begun never return, but new ones do.
    world.agent("w2").follows_ms = Some(0);
    world.run(330_000);
    assert_eq!(spread(&world), [2, 2, 2]);
}

#[test]
fn a_new_leader_plans_a_stuck_move_again() {
    let mut world = set(2, 6, 1);
    world.add("w2", Agent { follows_ms: Some(NEVER_MS), ..copy(0, 6) });
    world.run(20_000);
    world.change_leader();
    world.agent("w2").follows_ms = Some(0);
    world.run(330_000);
    assert_eq!(spread(&world), [2, 2, 2]);
}

#[test]
fn the_stuck_target_of_an_operators_move_starts_again() {
    let id = partition("s/0");
    let mut world = set(2, 1, 1);
    world.add("w2", Agent { follows_ms: Some(NEVER_MS), ..copy(0, 1) });
    world.run(1_000);
    move_to(&mut world, &id, "w2");
    world.run(20_000);

    world.agent("w2").follows_ms = Some(60_000);
    world.run_with(330_000, |it| assert!(it.unserved() == 0 && it.owned_by("w2").is_empty()));
    world.run(20_000);
    assert_eq!(world.owned_by("w2"), [id]);
}

#[test]
fn a_move_whose_target_is_slow_completes_and_later_ones_are_not_interrupted() {
    let slow = Agent { follows_ms: Some(500_000), ..copy(0, 4) };
    let mut world = set(2, 4, 1);
    world.add("w2", slow.clone());
    world.run(300_000 + 510_000);
    assert_eq!(spread(&world), [1, 1, 2]);

    world.add("w3", slow);
    world.run(510_000);
    assert_eq!(spread(&world), [1; 4]);
}

#[test]
#[ignore = "slow"]
fn a_set_that_grows_during_crashes_becomes_even_without_a_cooldown() {
    for_each_seed((0..6).chain([20, 28]), |seed| {
        let mut random = Random(seed);
        let mut world = set(0, 16, 1);
        for number in 0..3 {
            let reports_death = random.below(2) == 0;
            let copy = Agent { follows_ms: Some(0), reports_death, ..copy(0, 16) };
            world.add(&format!("w{number}"), copy);
            world.run(random.of(&[0, 500, 3_000]));
        }
        let mut grow = |world: &mut World| {
            let first = of_partition(&world.state, &partition("s/0"));
            let count = first.and_then(|it| it.shard_counts.last()).map_or(32, |it| 64.min(2 * it));
            // It is refused while the last resize is in progress, or all copies are down.
            drop(world.try_apply(Command::Policy(PolicyCommand::Resize(name("s"), count)).into()));
        };
        for _ in 0..4 {
            world.kill(&random.of(&names(&world)), Some(random.of(&[0, 5_000, 12_000])));
            world.change_leader();
            world.run(random.of(&[500, 3_000, 8_000]));
            grow(&mut world);
            world.run(random.of(&[500, 3_000, 8_000]));
        }
        world.run_with(120_000, &mut grow);
        let counts = spread(&world);
        assert!(counts.len() == 3 && counts[0] >= 19, "{counts:?}");
    });
}
