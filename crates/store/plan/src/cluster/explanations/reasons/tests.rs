//! The sentences for common situations.

use quorate_core::{
    Command, Key, PartitionId,
    internal::policy::PolicyCommand,
    registry::plan::{Alternative, Basis, Obstacle, Verdict},
};

use super::generated::{
    recipe::{Event, Machine, Recipe, Standing},
    world::{World, shard, worker},
};
use crate::internal::describe_holds;

const ANY: Machine = Machine { capacity: None, has_ssd: false, gpus: 0 };

/// Ten shards. Another set has a worker too.
fn recipe(workers: &[Machine], events: &[Event]) -> Recipe {
    let workers = workers.to_vec();
    Recipe { partitions: 10, workers, peers: 1, events: events.to_vec(), ..Recipe::default() }
}

fn unowned(world: &World) -> PartitionId {
    world.subjects().into_iter().find(|id| world.owner(id).is_none()).unwrap()
}

/// Returns `CAUSE: TEXT`.
fn said(world: &World, id: &PartitionId) -> String {
    let reason = world.explain(id, None).reason.unwrap();
    format!("{}: {}", reason.cause, reason.text)
}

/// Like `said`, and checks that the partition's first hold has the same text.
#[track_caller]
fn said_and_held(world: &World, id: &PartitionId) -> String {
    let holds = describe_holds(&world.state, world.state.time_ms(), |other| other == id);
    assert_eq!(holds[0].text, world.reason(id).text);
    said(world, id)
}

fn details(world: &World, id: &PartitionId) -> Vec<String> {
    let others = world.explain(id, None).others.into_iter();
    let lines = others.map(|other| match other.verdict {
        Verdict::Blocked(obstacle) => format!("{}: {obstacle}", other.worker),
        Verdict::Possible { .. } => format!("{} has room", other.worker),
    });
    lines.collect()
}

#[test]
fn a_shard_without_room_says_that_every_worker_is_full_and_lists_only_its_own_workers() {
    let world = World::of(&recipe(&[Machine { capacity: Some(4), ..ANY }; 2], &[]));
    let id = unowned(&world);
    assert_eq!(said_and_held(&world, &id), "full: every worker is full, with 4 of 4 shards");
    assert_eq!(
        details(&world, &id),
        ["s.w0: the worker is short of 1 shards", "s.w1: the worker is short of 1 shards"]
    );
}

#[test]
fn a_set_without_workers_says_that_none_runs() {
    let world = World::of(&recipe(&[], &[]));
    assert_eq!(said_and_held(&world, &shard(0)), "no_worker: no worker runs for its shard set");
    assert_eq!(details(&world, &shard(0)), [""; 0]);
}

#[test]
fn a_dead_worker_is_called_down() {
    let world = World::of(&recipe(&[ANY], &[Event::Kill(0)]));
    assert_eq!(
        said_and_held(&world, &shard(0)),
        "workers_down: the only worker that could run it, s.w0, is down"
    );
    let asked = world.explain(&shard(0), Some(&worker(0))).others;
    assert_eq!(
        asked,
        [Alternative { worker: worker(0), verdict: Verdict::Blocked(Obstacle::Down) }]
    );

    let events = [Event::Age, Event::Kill(1)];
    let world = World::of(&recipe(&[Machine { capacity: Some(6), ..ANY }; 2], &events));
    assert_eq!(
        said_and_held(&world, &unowned(&world)),
        "full: every worker is full, with 6 of 6 shards, and worker s.w1 is down"
    );
}

#[test]
fn a_shard_in_its_restart_grace_waits_for_its_owner_although_another_worker_has_room() {
    let recipe = Recipe { has_restart_grace: true, ..recipe(&[ANY; 2], &[Event::Kill(0)]) };
    let world = World::of(&recipe);
    let id = unowned(&world);
    assert_eq!(said_and_held(&world, &id), "restart_grace: it waits for worker s.w0 to restart");
    assert_eq!(world.explain(&id, None).reason.unwrap().left_ms, Some(600_000));
}

#[test]
fn maintenance_is_the_reason_only_while_a_move_would_help() {
    let events = [Event::Maintenance, Event::Join(ANY, Standing::Owed)];
    assert_eq!(
        said(&World::of(&recipe(&[ANY], &events)), &shard(0)),
        "maintenance: maintenance mode is on; otherwise it could move to worker s.w1"
    );
    let even = World::of(&recipe(&[ANY; 2], &[Event::Maintenance]));
    assert!(said(&even, &shard(0)).starts_with("balanced: "));
}

#[test]
fn a_closed_gate_is_named_before_the_cooldown() {
    let events = [
        Event::Loads(vec![1_000_000; 10]),
        Event::Join(ANY, Standing::Settled),
        Event::FailMove { partition: 9, worker: 1 },
        Event::Join(ANY, Standing::Settled),
    ];
    let said = said(&World::of(&recipe(&[ANY], &events)), &shard(0));
    assert!(said.starts_with("gate_closed: the gate is closed until s/t9 is served or"), "{said}");
}

#[test]
fn a_pin_is_named_first_and_then_the_cooldown() {
    let events =
        [Event::Loads(vec![1_000_000; 10]), Event::Join(ANY, Standing::Settled), Event::Pin(0)];
    let mut world = World::of(&recipe(&[ANY], &events));
    assert_eq!(
        said(&world, &shard(0)),
        "pin: it is pinned to worker s.w0; otherwise it could move to worker s.w1"
    );
    world.submit(&Command::Policy(PolicyCommand::Unpin(vec![shard(0)])));
    assert!(said(&world, &shard(0)).starts_with("cooldown: it was assigned recently"));
}

#[test]
fn a_shard_that_is_being_released_is_moving_whoever_asked_for_that() {
    let moving = "it is moving to worker s.w1, and waits for worker s.w0 to save and release it";
    let start = World::of(&recipe(&[ANY], &[Event::Join(ANY, Standing::Owed)]));
    let moves = vec![(shard(0), Some(worker(1)))];

    let mut world = start.clone();
    world.submit(&Command::MovePartitions { moves: moves.clone(), basis: Basis::default() });
    assert_eq!(said(&world, &shard(0)), format!("moving: {moving}"));

    let mut world = start;
    let basis = Basis::of(&world.state, [Key::partition(&shard(0))]);
    world.submit(&Command::MovePartitions { moves, basis });
    world.submit(&Command::Policy(PolicyCommand::Admit(vec![(shard(0), None)])));
    assert_eq!(said_and_held(&world, &shard(0)), format!("handoff: {moving}"));
}
