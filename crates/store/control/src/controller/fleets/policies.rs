//! Each ownership policy in the situation that it is for, with default settings.

use std::collections::BTreeSet;

use quorate_core::{
    Command, Name, PartitionId, PartitionState, Reason, WorkerState,
    dataflow::definition::{OwnershipOptions, Spread},
    fixtures::{name, partition},
    internal::{
        is_evicted,
        policy::{NETWORK_VALUE, PolicyCommand, network_label},
    },
    registry::plan::Basis,
};
use quorate_plan::internal::{Holds, describe_holds};

use super::{
    ZONES,
    agent::{Agent, agent},
    world::{TTL_MS, World},
};
use crate::activity::HoldReason;

/// Workers `w0`, `w1`, ... in three zones, that share the network `n`.
pub(super) fn fleet(
    workers: usize,
    partitions: u32,
    choose: impl FnOnce(&mut OwnershipOptions),
) -> World {
    let (mut world, mut options) = (World::new(), OwnershipOptions::default());
    choose(&mut options);
    for number in 0..workers {
        let mut agent = agent(ZONES[number % 3]);
        (agent.warms_ms, agent.loads_ms) = (Some(2_000), Some(0));
        world.add(&format!("w{number}"), agent);
    }
    world.define("n", partitions, 1, options);
    world.run(60_000);
    world
}

pub(super) fn names(world: &World) -> Vec<Name> {
    world.agents.keys().cloned().collect()
}

pub(super) fn unowned(world: &World) -> Vec<PartitionId> {
    world.owners().into_iter().filter(|(_, owner)| owner.is_none()).map(|(id, _)| id).collect()
}

pub(super) fn holds(world: &World) -> Holds {
    Holds::of(&world.state, world.now_ms)
}

pub(super) fn move_to(world: &mut World, id: &PartitionId, worker: &str) {
    world.apply(Command::MovePartitions {
        moves: vec![(id.clone(), Some(name(worker)))],
        basis: Basis::default(),
    });
}

pub(super) fn only_serving(network: &str) -> Agent {
    let mut agent = Agent::default();
    agent.labels.insert(network_label(&name(network)), NETWORK_VALUE.to_owned());
    agent
}

#[test]
fn a_rolling_restart_returns_every_partition_at_any_pace() {
    for (workers, pause_ms) in [(4, 1_000), (4, 1_500), (4, 2_500), (4, 8_000), (9, 1_000)] {
        let mut world = fleet(workers, 72, |_| {});
        let before = world.owners();
        for worker in names(&world) {
            world.stop(&worker, Some(1_000));
            world.run(pause_ms);
            world.change_leader();
            world.run(2_000 * u64::from(pause_ms > 5_000));
        }
        world.run(20_000);
        assert_eq!(world.owners(), before, "{workers} workers, {pause_ms} ms");
    }
}

#[test]
fn a_fleet_that_was_down_altogether_gets_its_partitions_back() {
    let mut world = fleet(6, 72, |_| {});
    let before = world.owners();
    for (worker, down_ms) in names(&world).iter().zip([90, 70, 80, 60, 100, 50]) {
        world.stop(worker, Some(down_ms * 1_000));
        world.run(1_000);
    }
    world.run(130_000);
    assert_eq!(world.owners(), before);
}

#[test]
fn with_a_restart_grace_no_partition_changes_its_owner() {
    let mut world = fleet(4, 64, |it| it.restart_grace_ms = Some(30_000));
    world.report(|id| 100_000 + u64::from(id.index() % 2) * 5_000);
    let changes = world.oracle.changes_of_owner;
    for (at, worker) in names(&world).iter().enumerate() {
        if at % 2 == 0 {
            world.stop(worker, Some(20_000))
        } else {
            world.kill(worker, Some(25_000))
        }
        world.run(15_000);
        assert_eq!((unowned(&world).len(), world.held), (16, Some(HoldReason::AwaitingWorkers)));
        world.run(12_000);
    }
    world.run(600_000);
    assert_eq!((unowned(&world).len(), world.oracle.changes_of_owner), (0, changes));
}

#[test]
fn noise_in_reported_loads_moves_nothing_in_a_rolling_restart() {
    for grace_ms in [None, Some(30_000)] {
        let mut world = fleet(3, 12, |it| it.restart_grace_ms = grace_ms);
        let (before, busier) = (world.owners(), world.owned_by("w1"));
        for worker in names(&world) {
            world.report(|id| if busier.contains(id) { 30_000 } else { 0 });
            world.stop(&worker, Some(500));
            world.run(4_000);
        }
        world.run(60_000);
        assert_eq!(world.owners(), before, "{grace_ms:?}");
    }
}

#[test]
fn a_restart_grace_ends_by_time_or_by_an_operator() {
    type End = fn(&mut World);
    let ends: [(End, u64); 5] = [
        (|_| {}, 30_000),
        (|it| drop(it.apply(Command::LeaveWorker { name: name("w0"), session: None })), 500),
        (|it| drop(it.policy(PolicyCommand::Cordon(name("w0")))), 500),
        (|it| drop(it.policy(PolicyCommand::Resume(unowned(it)))), 500),
        (|it| it.define("n", 8, 1, OwnershipOptions::default()), 500),
    ];
    for (at, (end, within_ms)) in ends.into_iter().enumerate() {
        let mut world = fleet(2, 8, |it| it.restart_grace_ms = Some(30_000));
        world.stop(&name("w0"), None);
        world.run(1_000);
        assert_eq!(unowned(&world).len(), 4);
        end(&mut world);
        world.run(within_ms);
        assert_eq!(unowned(&world), [], "{at}");
    }
}

#[test]
fn a_move_waits_for_its_target_to_warm_up() {
    let mut world = fleet(3, 6, |it| it.warm_up_ms = Some(20_000));
    let id = world.owned_by("w0").remove(0);
    move_to(&mut world, &id, "w1");
    world.run(2_000);
    assert!(world.owned_by("w0").contains(&id));
    let described = describe_holds(&world.state, world.now_ms, |it| *it == id);
    assert_eq!(
        (described[0].policy, described[0].until_ms),
        ("warm_up", Some(world.now_ms + 18_000))
    );
    world.run(1_500);
    assert!(world.owned_by("w1").contains(&id));

    world.agents.get_mut(&name("w2")).unwrap().warms_ms = Some(u64::MAX);
    move_to(&mut world, &id, "w2");
    world.run(19_000);
    assert!(world.owned_by("w1").contains(&id));
    world.run(2_000);
    assert!(world.owned_by("w2").contains(&id), "the timeout");
}

#[test]
fn a_target_that_fails_cancels_the_move_and_a_released_worker_is_always_ready() {
    let mut world = fleet(2, 2, |it| it.warm_up_ms = Some(60_000));
    let id = world.owned_by("w0").remove(0);
    let epoch = world.state.partition(&id).unwrap().epoch;
    move_to(&mut world, &id, "w1");
    world.kill(&name("w1"), None);
    world.run(TTL_MS + 2_000);
    let kept = world.state.partition(&id).unwrap();
    assert_eq!((kept.state, &kept.target, kept.epoch), (PartitionState::Assigned, &None, epoch));

    world.add("old", Agent::default());
    move_to(&mut world, &id, "old");
    world.run(500);
    assert!(world.owned_by("old").contains(&id));
}

#[test]
fn a_drain_waits_for_warm_ups_unless_nobody_could_take_over() {
    let mut world = fleet(2, 8, |it| it.warm_up_ms = Some(60_000));
    for (worker, after_a_second) in [("w0", 4), ("w1", 0)] {
        world.apply(Command::DrainWorker { name: name(worker), drain: true });
        world.run(1_000);
        assert_eq!(world.owned_by(worker).len(), after_a_second);
        world.run(4_000);
        assert_eq!(world.owned_by(worker), []);
    }
}

fn zones_of_groups(world: &World) -> Vec<usize> {
    let zone =
        |owner: &Option<Name>| owner.as_ref().map(|it| world.agents[it].labels["zone"].clone());
    let owners: Vec<_> = world.owners().into_values().collect();
    owners
        .chunks(3)
        .map(|group| group.iter().filter_map(zone).collect::<BTreeSet<_>>().len())
        .collect()
}

#[test]
fn groups_spread_over_zones_and_share_one_only_if_that_is_allowed() {
    for (spread, left_out) in [(Spread::Preferred, 0), (Spread::Required, 12)] {
        let (mut world, mut options) = (World::new(), OwnershipOptions::default());
        (0..9).for_each(|number| world.add(&format!("w{number}"), agent(ZONES[number / 3])));
        options.spread = spread;
        world.define("n", 36, 3, options);
        world.run(5_000);
        assert_eq!(zones_of_groups(&world), [3; 12]);
        (0..3).for_each(|number| world.kill(&name(&format!("w{number}")), None));
        world.run(30_000);
        assert_eq!((unowned(&world).len(), zones_of_groups(&world)), (left_out, vec![2; 12]));
        (0..3).for_each(|number| world.add(&format!("new{number}"), agent("a")));
        world.run(10_000);
        assert_eq!(zones_of_groups(&world), [3; 12]);
    }
}

#[test]
fn every_network_spreads_over_a_fleet_that_grows() {
    let mut world = World::new();
    world.add("w0", Agent::default());
    [("a", 48), ("b", 8), ("c", 8)]
        .into_iter()
        .for_each(|(it, count)| world.define(it, count, 1, OwnershipOptions::default()));
    for number in 1..4 {
        world.run(10_000);
        world.add(&format!("w{number}"), Agent::default());
    }
    world.run(10_000);
    for worker in names(&world) {
        let owned = world.owned_by(worker.as_str());
        let counts = ["a", "b", "c"]
            .map(|network| owned.iter().filter(|it| it.network == name(network)).count());
        assert!(
            owned.len() == 16 && counts[1..].iter().all(|it| (1..=3).contains(it)),
            "{worker}: {counts:?}"
        );
    }
}

#[test]
fn a_cordon_outlasts_restarts_and_can_be_set_while_the_worker_is_gone() {
    let mut world = fleet(4, 16, |_| {});
    let (worker, had) = (name("w0"), world.owned_by("w0"));
    world.stop(&worker, Some(2_000));
    world.policy(PolicyCommand::Cordon(worker.clone())).unwrap();
    world.run(5_000);
    world.kill(&worker, Some(0));
    world.run(60_000);
    assert_eq!(
        (world.state.worker(&worker).unwrap().state, world.owned_by("w0")),
        (WorkerState::Draining, vec![])
    );
    world.policy(PolicyCommand::Uncordon(worker.clone())).unwrap();
    world.run(5_000);
    assert_eq!(world.owned_by("w0"), had);
    assert_eq!(world.policy(PolicyCommand::Uncordon(worker)).unwrap_err().reason, Reason::NotFound);
}

#[test]
fn pinned_partitions_stay_fail_over_and_return() {
    let mut world = fleet(2, 8, |_| {});
    let all: Vec<PartitionId> = world.owners().into_keys().collect();
    world.policy(PolicyCommand::Pin(all.clone(), Some(name("w0")))).unwrap();
    world.run(900_000);
    assert_eq!(world.owned_by("w0"), all);
    world.kill(&name("w0"), Some(2 * 3_600_000));
    world.run(TTL_MS + 500);
    assert_eq!(world.owned_by("w1"), all);
    world.run(2 * 3_600_000);
    assert_eq!(world.owned_by("w0"), all);
    world.run(900_000);
    world.policy(PolicyCommand::Unpin(all)).unwrap();
    world.run(20_000);
    assert_eq!(world.owned_by("w0").len(), 4);
}

#[test]
fn an_owner_that_misses_the_release_deadline_is_evicted_but_not_for_an_outage() {
    let mut world = fleet(2, 4, |it| it.release_deadline_ms = Some(15_000));
    let (id, hung) = (world.owned_by("w0").remove(0), world.agents.get_mut(&name("w0")).unwrap());
    hung.hangs = true;
    let session = hung.session().unwrap();
    move_to(&mut world, &id, "w1");
    world.run(14_000);
    world.change_leader();
    world.run(16_000);
    assert!(!is_evicted(&world.state, session));
    world.run(2_000);
    assert!(is_evicted(&world.state, session) && world.owned_by("w0").contains(&id));
    world.run(TTL_MS + 500);
    assert!(!world.state.is_alive(session) && unowned(&world).is_empty());
}

#[test]
fn workers_get_only_the_networks_that_they_serve() {
    let mut world = World::new();
    world.add("a0", only_serving("a"));
    ["a", "b"].into_iter().for_each(|it| world.define(it, 4, 1, OwnershipOptions::default()));
    world.run(5_000);
    assert_eq!((world.owned_by("a0").len(), unowned(&world).len()), (4, 4));
    let moves = vec![(partition("b/0"), Some(name("a0")))];
    let refused =
        world.try_apply(Command::MovePartitions { moves, basis: Basis::default() }.into());
    assert_eq!(refused.unwrap_err().message, "worker a0 does not serve network b");
    world.add("any", Agent::default());
    world.run(5_000);
    assert_eq!((world.owned_by("a0").len(), world.owned_by("any").len()), (4, 4));
}

#[test]
fn a_hot_worker_is_relieved_within_a_minute_and_a_cooldown_is_reported() {
    for (busy_ppm, is_relieved) in [(900_000, true), (150_000, false)] {
        let mut world = World::new();
        (0..4).for_each(|number| world.add(&format!("w{number}"), Agent::default()));
        world.define("n", 64, 1, OwnershipOptions::default());
        world.run(1_000);
        let busy = world.owned_by("w0");
        world.run(5_000);
        world.report(|id| if busy.contains(id) { busy_ppm } else { 100_000 });
        world.run(55_000);
        let stayed = world.owned_by("w0").iter().filter(|it| busy.contains(it)).count();
        assert_eq!(stayed <= 7, is_relieved, "{stayed} stayed");
        assert!(
            is_relieved || (stayed, world.held) == (16, Some(HoldReason::Cooldown)),
            "{:?}",
            world.held
        );
    }
}

#[test]
fn a_hung_worker_holds_up_neither_another_fleet_nor_its_own_for_long() {
    let mut world = World::new();
    for network in ["a", "b"] {
        (0..3).for_each(|number| world.add(&format!("{network}{number}"), only_serving(network)));
        world.define(network, 30, 1, OwnershipOptions::default());
    }
    world.run(400_000);
    world.agents.get_mut(&name("a0")).unwrap().hangs = true;
    world.owned_by("a0")[..4].iter().for_each(|id| move_to(&mut world, id, "a1"));
    let busy = [world.owned_by("a2"), world.owned_by("b2")].concat();
    world.report(|id| if busy.contains(id) { 500_000 } else { 100_000 });
    world.run(15_000);
    assert_eq!((world.owned_by("a2").len(), world.owned_by("b2").len() < 8), (10, true));
    world.run(30_000);
    assert!(world.owned_by("a2").len() < 8);
}
