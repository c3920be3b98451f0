//! A worker that one partition has to itself, and drains of several workers.

use quorate_core::{
    Command, Owner, PartitionState, Reason, Reply, WorkerState,
    fixtures::register_member,
    internal::{
        policy::{Drain, PolicyCommand, reserved_for},
        room::{Lack, Room, without_room},
    },
};

use super::{Library, World, assign, change, id, pin, resize};

fn alone(text: &str, worker: &Owner) -> Command {
    Command::Policy(PolicyCommand::PinAlone(id(text), worker.worker.clone()))
}

fn drain_all(workers: &[&Owner], how: Drain) -> Command {
    let names = workers.iter().map(|owner| owner.worker.clone()).collect();
    Command::Policy(PolicyCommand::DrainAll(names, how))
}

#[test]
fn a_reserved_worker_takes_no_other_partition_until_the_pin_ends() {
    let mut world = World::new(13, None);
    world.run(&change(&["noisy", "other"], &[]));
    let [a, b] = ["a", "b"].map(|worker| world.join(worker, Library::New));
    world.run(&alone("noisy", &a));

    assert_eq!(world.attempt(&assign("other", &a)), Ok(Reply::Changed { changed: 0 }));
    let lack = Room::of(&world.state).lack(&id("other"), &a.worker);
    assert_eq!(lack, Some(Lack::Reserved(id("noisy"))));
    for command in [pin("other", &a), alone("other", &a)] {
        let message = world.attempt(&command).unwrap_err().message;
        assert_eq!(message, "worker s.a is reserved for s/noisy");
    }
    world.grant("noisy", &a);
    world.restore();
    assert_eq!(reserved_for(&world.state, &a.worker), Some(&id("noisy")));

    let [a, b] = [a, b].map(|it| world.join(&it.worker.as_str()[2..], Library::New));
    let unpin = Command::Policy(PolicyCommand::Unpin(vec![id("noisy")]));
    for end in [unpin, pin("noisy", &a), pin("noisy", &b), change(&[], &["noisy"])] {
        world.run(&alone("noisy", &a));
        world.run(&end);
        assert_eq!(reserved_for(&world.state, &a.worker), None, "{end:?}");
    }
    world.grant("other", &a);
}

#[test]
fn a_full_worker_can_be_reserved_unless_another_partition_is_pinned_to_it() {
    let mut world = World::new(13, None);
    world.run(&change(&["noisy", "other"], &[]));
    let [a, b] = ["a", "b"].map(|worker| register_member(&mut world.state, "s", worker, Some(1)));
    world.grant("noisy", &a);
    world.grant("other", &b);

    world.run(&pin("other", &b));
    assert_eq!(world.refusal(&alone("noisy", &b)), Reason::PreconditionFailed);
    world.run(&Command::Policy(PolicyCommand::Unpin(vec![id("other")])));
    world.run(&alone("noisy", &b));

    assert_eq!(reserved_for(&world.state, &b.worker), Some(&id("noisy")));
    assert_eq!(world.partition("noisy").state, PartitionState::Assigned, "it has no room yet");
}

#[test]
fn the_children_of_a_shard_do_not_share_its_reserved_worker() {
    let mut world = World::new(13, Some(1));
    let [a, b] = ["a", "b"].map(|worker| world.join(worker, Library::New));
    world.run(&alone("0", &a));
    world.run(&resize(2));
    let split = quorate_core::internal::replicas::ReplicaStep::Split;
    world.run(&Command::Policy(PolicyCommand::Replicate(vec![(id("0"), split)])));

    assert_eq!(world.attempt(&assign("1", &a)), Ok(Reply::Changed { changed: 0 }));
    world.grant("1", &b);
}

#[test]
fn workers_that_are_drained_together_have_no_room_for_each_other() {
    let mut world = World::new(13, Some(2));
    let [a, b, down] = ["a", "b", "down"].map(|worker| world.join(worker, Library::New));
    world.run(&Command::CloseSession { id: down.session });
    world.grant("0", &a);
    world.grant("1", &b);
    let both = [a.worker.clone(), b.worker.clone()];
    assert_eq!(without_room(&world.state, &both[..1]), 0);
    assert_eq!(without_room(&world.state, &both), 2);

    let states = |world: &World| both.each_ref().map(|it| world.state.worker(it).unwrap().state);
    let drained = world.attempt(&drain_all(&[&a, &b, &down, &a], Drain::Serving));
    assert_eq!(drained, Ok(Reply::Changed { changed: 2 }));
    assert_eq!(states(&world), [WorkerState::Draining; 2]);
    assert_eq!(world.partition("0").state, PartitionState::Assigned);

    let stop =
        PolicyCommand::Stop { worker: b.worker.clone(), session: b.session, warms_up: false };
    world.run(&Command::Policy(stop));
    world.run(&drain_all(&[&a, &b, &down], Drain::Ended));
    assert_eq!(states(&world), [WorkerState::Active, WorkerState::Draining]);

    world.run(&drain_all(&[&a], Drain::Forced));
    assert_eq!(world.partition("0").state, PartitionState::Releasing);
}
