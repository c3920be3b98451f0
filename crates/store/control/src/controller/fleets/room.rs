//! Drains, cordons, moves and pins where room is short, and workers that declare no components. All with default settings.

use quorate_core::{
    Command, Name, Partition, PartitionId, PartitionState, Reason, Rejection,
    fixtures::{name, resources},
    internal::{
        policy::PolicyCommand,
        room::{safe_cordon, without_room},
    },
    registry::{
        component::{COMPONENT_VALUE, component_label},
        plan::Basis,
    },
};
use quorate_plan::internal::describe_holds;

use super::{
    agent::Agent,
    operators::SLOTS,
    policies::{only_serving, unowned},
    world::World,
};

fn with_slots(slots: u64) -> Agent {
    Agent { capacity: resources([(SLOTS, slots)]), loads_ms: Some(0), ..Agent::default() }
}

/// Workers `w0`, `w1`, ... that share the network `n`.
fn fleet(workers: usize, slots: u64, partitions: u32) -> World {
    let mut world = World::new();
    world.needs = resources([(SLOTS, 1)]);
    for number in 0..workers {
        world.add(&format!("w{number}"), with_slots(slots));
    }
    world.define("n", partitions, 1, Default::default());
    world.run(5_000);
    world
}

fn try_move(world: &mut World, ids: &[PartitionId], to: Option<&str>) -> Result<(), Rejection> {
    let moves = ids.iter().map(|id| (id.clone(), to.map(name))).collect();
    world.try_apply(Command::MovePartitions { moves, basis: Basis::default() }.into()).map(drop)
}

fn releasing(world: &World) -> usize {
    let all = world.state.all::<Partition>();
    all.filter(|(_, partition)| partition.state == PartitionState::Releasing).count()
}

#[test]
fn a_drain_or_cordon_without_room_keeps_serving_and_ends_when_a_worker_joins() {
    let commands: [fn(&mut World, &Name); 2] =
        [|world, worker| assert!(world.drain(worker)), World::cordon];
    for take_out in commands {
        let mut world = fleet(3, 24, 64);
        assert_eq!(without_room(&world.state, &[name("w0")]), 16);
        take_out(&mut world, &name("w0"));
        let moved = world.owned_by("w0").len() - 16;
        assert_eq!(world.run(60_000), moved);
        assert_eq!((world.owned_by("w0").len(), world.unserved()), (16, 0));

        let kept = world.owned_by("w0");
        world.policy(PolicyCommand::Resume(kept)).unwrap();
        world.change_leader();
        assert_eq!((world.run(60_000), releasing(&world)), (0, 0));
        let holds = describe_holds(&world.state, world.now_ms, |_| true);
        assert_eq!(holds.iter().filter(|hold| hold.policy == "room").count(), 16);

        world.add("w3", with_slots(24));
        world.run(60_000);
        assert_eq!((world.owned_by("w0"), world.unserved()), (vec![], 0));
    }
}

#[test]
fn a_forced_drain_releases_everything_and_a_later_cordon_brings_nothing_back() {
    let mut world = fleet(2, 4, 8);
    assert!(world.drain(&name("w0")));
    world.run(5_000);
    world.apply(Command::DrainWorker { name: name("w0"), drain: true });
    world.run(10_000);
    world.policy(safe_cordon(&world.state, &name("w0")).unwrap()).unwrap();
    world.run(10_000);
    assert_eq!((world.owned_by("w0"), unowned(&world).len()), (vec![], 4));
}

#[test]
fn a_force_or_a_stop_after_a_drain_waits_for_no_warm_up_if_there_is_no_successor() {
    let endings: [fn(&mut World); 2] = [
        |world| drop(world.apply(Command::DrainWorker { name: name("w0"), drain: true })),
        |world| world.announce_stop(&name("w0"), None),
    ];
    for end in endings {
        let mut world = super::policies::fleet(1, 4, |options| options.warm_up_ms = Some(600_000));
        assert!(world.drain(&name("w0")));
        world.run(5_000);
        assert_eq!(world.owned_by("w0").len(), 4);

        end(&mut world);
        world.run(1_000);
        assert_eq!(world.owned_by("w0"), []);
    }
}

#[test]
fn a_drained_worker_takes_a_partition_back_if_its_target_is_drained_during_the_save() {
    let mut world = fleet(2, 8, 8);
    world.agent("w0").saves_ms = 2_000;
    assert!(world.drain(&name("w0")));
    world.run(1_000);
    assert_eq!(releasing(&world), 1);

    assert!(world.drain(&name("w1")));
    assert_eq!(world.run(60_000), 1);
    assert_eq!((world.owned_by("w0").len(), world.unserved()), (4, 0));
}

#[test]
fn a_move_or_pin_without_room_is_refused_and_interrupts_nothing() {
    let mut world = fleet(2, 4, 8);
    let id = world.owned_by("w0").remove(0);
    let ids = std::slice::from_ref(&id);
    let refusals = [
        try_move(&mut world, ids, Some("w1")).unwrap_err(),
        try_move(&mut world, ids, None).unwrap_err(),
        world.policy(PolicyCommand::Pin(ids.to_vec(), Some(name("w1")))).unwrap_err(),
    ];
    for refusal in refusals {
        assert_eq!(refusal.reason, Reason::PreconditionFailed);
        assert!(refusal.message.contains(&format!("room for {id}")), "{refusal:?}");
    }
    assert_eq!(world.run(30_000), 0);

    let mut alone = fleet(1, 8, 4);
    assert!(try_move(&mut alone, ids, None).is_err());
}

#[test]
fn two_moves_never_count_on_the_same_room() {
    for to in [Some("w1"), None] {
        let mut world = fleet(2, 5, 8);
        let owned = world.owned_by("w0");
        assert!(try_move(&mut world, &owned[..2], to).is_err());
        try_move(&mut world, &owned[..1], to).unwrap();
        try_move(&mut world, &owned[..1], to).expect("a repeat needs no more room");
        assert!(try_move(&mut world, &owned[1..2], to).is_err());
    }
}

fn with_component(mut agent: Agent) -> Agent {
    agent.labels.insert(component_label("component"), COMPONENT_VALUE.to_owned());
    agent
}

#[test]
fn a_worker_without_components_gets_and_keeps_no_partition_that_another_declares() {
    let mut world = World::new();
    world.add("first", Agent::default());
    world.define("n", 4, 1, Default::default());
    // A worker of another service has no say.
    world.add("foreign", with_component(only_serving("other")));
    world.run(30_000);
    assert_eq!(world.owned_by("first").len(), 4);

    world.add("real", with_component(Agent::default()));
    world.run(15_000);
    let owned = world.owned_by("real");
    assert_eq!(owned.len(), 4);

    world.add("later", Agent::default());
    assert_eq!(world.run(60_000), 0);
    let refusal = try_move(&mut world, &owned, Some("later")).unwrap_err();
    assert!(refusal.message.contains("does not declare the component"), "{refusal:?}");
    assert_eq!(without_room(&world.state, &[name("real")]), 4);
}
