//! A set that is stored as a network becomes a record, and nothing moves.

use quorate_core::{
    ApplyNetwork, Filter, Kind, Network, PartitionState, RegisterWorker,
    internal::{policy, replicas::ReplicaStep, restore::last_write, view::Rows},
};

use super::*;

fn convert(world: &mut World) -> Vec<String> {
    world.run(&Command::RaiseLevel { to: Level::NEWEST });
    world.run(&Command::Set(SetCommand::Convert(set())))
}

/// Applies the set's network with a change, as an operator could below feature level 13.
fn edit(world: &mut World, assignment: Vec<u32>, change: impl FnOnce(&mut Network)) {
    let key = Key::network(&set());
    let mut network = world.state.all::<Network>().next().unwrap().1.clone();
    change(&mut network);
    let basis = world.state.get(&key).map(|record| record.modified);
    world.run(&Command::ApplyNetwork(ApplyNetwork {
        name: set(),
        spec: network.spec,
        assignment,
        basis,
    }));
}

#[test]
fn conversion_during_a_resize_keeps_routes_pins_options_and_lineage() {
    let mut world = World::new(12, Some(2));
    let [owner, standby] = ["a", "b"].map(|worker| world.join(worker, Library::New));
    world.run(&configure(|options| options.standbys = Some(1)));
    let epoch = world.grant("0", &owner);
    world.grant("1", &owner);
    world.run(&pin("0", &owner));
    let step = |text, step| Command::Policy(PolicyCommand::Replicate(vec![(id(text), step)]));
    world.run(&step("0", ReplicaStep::Add(standby.worker)));
    assert_eq!(world.run(&resize(4)), ["network_changed s: a shard set of 4 shards"]);
    world.run(&step("1", ReplicaStep::Split));

    let facts = |world: &World| {
        let state = &world.state;
        let filter = Filter::default();
        let rows = Rows::new(state, &filter, None);
        let shards = ["0", "1", "2", "3"].map(|text| {
            let key = Key { kind: Kind::Route, ..Key::partition(&id(text)) };
            let facts = policy::of_partition(state, &id(text)).cloned();
            (rows.get(&key, state.revision()).unwrap(), facts, world.lineage(text))
        });
        (
            shards,
            ShardSet::get(state, &set()),
            shard_set::options_of(state, &set()),
            last_write(state),
        )
    };
    let before = facts(&world);
    assert_eq!(convert(&mut world), ["set_converted s: it is no longer stored as a network"]);
    assert_eq!(facts(&world), before);
    assert_eq!(world.capacity(&owner), 8);
    let stored = format!("{:?}", world.state.records().collect::<Vec<_>>());
    assert!(!stored.contains("shard-0") && !stored.contains("cpu_millis"), "{stored}");
    assert_eq!(convert(&mut world), [""; 0]);

    world.run(&fenced("0", epoch));
    let epoch = world.partition("1").epoch.unwrap();
    world.run(&Command::ReleasePartition { id: id("1"), epoch });
    world.grant("3", &owner);
}

#[test]
fn conversion_waits_for_old_workers_and_then_tells_them_to_upgrade() {
    let mut world = World::new(12, Some(2));
    let old = world.join("old", Library::Old);
    convert(&mut world);
    assert!(!world.is_record());
    world.grant("0", &old);

    // An outage must not lock the whole service out.
    world.run(&Command::Policy(PolicyCommand::Crashed(old.session)));
    convert(&mut world);
    assert!(!world.is_record());

    world.join("new", Library::New);
    convert(&mut world);
    assert!(world.is_record());
    let again = Command::RegisterWorker(world.registration("old", Library::Old));
    assert!(world.attempt(&again).unwrap_err().message.contains("upgrade"));
}

#[test]
fn conversion_waits_for_an_old_worker_that_chose_its_own_name() {
    let mut world = World::new(12, Some(2));
    let registration = world.registration("a", Library::Old);
    world.run(&Command::RegisterWorker(RegisterWorker { name: name("own"), ..registration }));
    convert(&mut world);
    assert!(!world.is_record());
}

#[test]
fn merged_shards_are_created_again_after_their_owner_has_released_them() {
    let mut world = World::new(12, Some(4));
    let owner = world.join("a", Library::New);
    edit(&mut world, vec![0, 1, 1, 2], |network| network.spec.policy.partitions = 3);
    let epochs = ["0", "1"].map(|text| world.grant(text, &owner));

    convert(&mut world);
    convert(&mut world);
    assert_eq!(world.state.partitions_in(&set()), 1);
    assert_eq!(world.partition("1").state, PartitionState::Deleted);
    assert_eq!(world.refusal(&resize(8)), Reason::PreconditionFailed);
    world.run(&fenced("1", epochs[1]));

    world.run(&Command::ReleasePartition { id: id("1"), epoch: epochs[1] });
    convert(&mut world);
    assert_eq!(world.state.partitions_in(&set()), 4);
    assert_eq!(world.partition("0").epoch, Some(epochs[0]));
    assert!(world.grant("1", &owner) > epochs[1]);
}

#[test]
fn a_network_with_more_than_shards_is_not_converted() {
    let mut world = World::new(12, Some(2));
    edit(&mut world, vec![0, 1], |network| {
        network.spec.processes[1].requires.insert("disk".into(), "ssd".into());
    });
    convert(&mut world);
    assert!(!world.is_record());
    world.run(&delete());
}

#[test]
fn conversion_of_a_backup_from_before_level_11_is_no_write_of_data() {
    let mut world = World::new(10, Some(2));
    world.restore();
    let before = last_write(&world.state);
    convert(&mut world);
    assert!(world.is_record());
    assert_eq!(last_write(&world.state), before);
}
