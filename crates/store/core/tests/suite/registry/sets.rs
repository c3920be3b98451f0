//! The commands of a set that is a record.

use quorate_core::{
    Filter, KeyRange, Kind, Operation, Record,
    fixtures::{accept, chain, put, register_worker},
    internal::{restore::last_write, watch::Selection},
};

use super::*;

#[test]
fn each_change_of_a_set_has_one_notice() {
    let mut world = World::new(13, None);
    assert_eq!(world.run(&change(&["eu/größe"], &[])), ["partition_added s/eu/größe: added"]);
    assert_eq!(world.run(&change(&["eu/größe"], &["absent"])), [""; 0]);
    assert_eq!(world.run(&change(&[], &["eu/größe"])), ["partition_removed s/eu/größe: removed"]);
    let notices = world.run(&configure(|options| options.standbys = Some(1)));
    assert_eq!(notices, ["network_options_changed s: its options were changed"]);
    assert_eq!(world.run(&delete()), ["network_deleted s: deleted"]);

    assert_eq!(world.run(&world.create(Some(2))), ["network_created s: a shard set of 2 shards"]);
    world.join("a", Library::New);
    assert_eq!(world.run(&resize(4)), ["network_changed s: a shard set of 4 shards"]);
    assert_eq!(world.run(&delete()), ["network_deleted s: deleted"]);
}

#[test]
fn a_change_with_a_bad_name_changes_nothing() {
    let mut world = World::new(13, None);
    assert_eq!(world.attempt(&change(&["a", "b\n"], &[])).unwrap_err().field, "add[1]");
    assert_eq!(world.attempt(&change(&["a"], &["a"])).unwrap_err().field, "remove");
    assert_eq!(world.state.partitions_in(&set()), 0);
}

#[test]
fn commands_for_another_kind_of_set_or_for_networks_are_refused() {
    let mut hashed = World::new(13, Some(2));
    assert_eq!(hashed.refusal(&change(&[], &["0"])), Reason::PreconditionFailed);
    let mut named = World::new(13, None);
    assert_eq!(named.refusal(&resize(4)), Reason::PreconditionFailed);

    let mut former = World::new(12, Some(2));
    former.run(&Command::RaiseLevel { to: Level::NEWEST });
    for mut world in [hashed, named, former] {
        for command in
            [Command::ApplyNetwork(chain("s", 2)), Command::DeleteNetwork { name: set() }]
        {
            assert_eq!(world.refusal(&command), Reason::PreconditionFailed);
        }
        assert_eq!(world.refusal(&world.create(Some(2))), Reason::StalePlan);
    }
}

#[test]
fn only_a_worker_of_the_set_is_granted_its_partitions_up_to_its_capacity() {
    let mut world = World::new(13, Some(9));
    let stranger = register_worker(&mut world.state, "any");
    assert_eq!(world.attempt(&assign("0", &stranger)), Ok(Reply::Changed { changed: 0 }));

    let owner = world.join("a", Library::New);
    for number in 0..8 {
        world.grant(&number.to_string(), &owner);
    }
    assert_eq!(world.attempt(&assign("8", &owner)), Ok(Reply::Changed { changed: 0 }));
}

#[test]
fn a_resized_set_that_is_created_again_keeps_its_lineage() {
    for level in [12, 13] {
        let mut world = World::new(level, Some(2));
        let owner = world.join("a", Library::New);
        world.run(&resize(4));
        world.run(&Command::RaiseLevel { to: Level::NEWEST });
        world.run(&delete());

        // A named set in between has nothing to do with that lineage.
        world.run(&world.create(None));
        world.run(&delete());
        world.run(&world.create(Some(2)));
        assert_eq!(world.lineage("3"), ["3-of-4", "1"]);
        assert_eq!(world.capacity(&owner), 8);
        world.grant("3", &owner);
    }
}

#[test]
fn added_and_removed_names_are_writes_of_data() {
    let mut world = World::new(13, None);
    for command in [change(&["a"], &[]), change(&[], &["a"])] {
        world.run(&command);
        assert_eq!(last_write(&world.state).revision, world.state.revision().get());
    }
}

#[test]
fn the_record_of_a_pin_belongs_to_its_set() {
    let mut world = World::new(13, None);
    let owner = world.join("a", Library::New);
    world.run(&change(&["eu/a"], &[]));
    world.run(&pin("eu/a", &owner));
    let key = Key { kind: Kind::Action, bytes: "partition_pinned/s".into() };
    assert!(world.state.get(&key).is_some());
    world.run(&delete());
    assert!(world.state.get(&key).is_none());
}

#[test]
fn the_deletion_of_a_range_spares_the_keys_of_a_set() {
    let mut world = World::new(13, None);
    let key = Key::entry("networks/s/state/acme");
    world.run(&put(key.clone(), Record::Entry("saved".into())));
    let range = KeyRange::Prefix(Kind::Entry, "net".into());
    let success = vec![Operation::Delete { range, return_previous: false }];
    world.run(&Command::Transaction(Transaction { success, ..Transaction::default() }));
    assert!(world.state.get(&key).is_some());
}

#[test]
fn a_watch_of_one_partition_gets_its_changes_whatever_its_name() {
    let texts = ["a", "a->s/b", "b", "a>b", "a/b", "7"];
    for watched in texts {
        let mut world = World::new(13, None);
        world.run(&change(&texts, &[]));
        let event = world.state.history().get(world.state.revision()).unwrap();

        let filter = Filter { partition: Some(id(watched)), ..Filter::default() };
        let selected = event.changes.iter().filter(|change| filter.matches(change));
        assert!(selected.map(|change| &change.key).eq([&Key::partition(&id(watched))]));

        let mut is_woken = false;
        let selection = Selection::new(filter, Level::NEWEST);
        for subject in selection.topic().subjects() {
            let mut visit = |hash| is_woken |= hash == subject.hash;
            subject.facet.for_each_subject(&world.state, event, &mut visit);
        }
        assert!(is_woken, "{watched}");
    }
}

#[test]
#[ignore = "slow"]
fn a_named_set_has_up_to_100_000_partitions_and_each_is_one_change() {
    let mut state = World::new(13, None).state;
    let add = (1..shard_set::SHARDS_MAX).map(|number| format!("tenant-{number}")).collect();
    accept(&mut state, &Command::Set(SetCommand::Change { name: set(), add, remove: Vec::new() }));

    let last = apply(&mut state, Stamp::at(0), &change(&["last"], &[]));
    assert_eq!(last.event.unwrap().changes.len(), 1);
    let over = apply(&mut state, Stamp::at(0), &change(&["over"], &[]));
    assert_eq!(over.outcome.result.unwrap_err().reason, Reason::LimitExceeded);
    accept(&mut state, &change(&["instead"], &["last"]));
    accept(&mut state, &delete());
}

#[test]
#[ignore = "slow"]
fn a_hashed_set_grows_to_100_000_shards() {
    let mut world = World::new(13, Some(10));
    for number in 0..10 {
        let mut registration = world.registration(&format!("w{number}"), Library::New);
        registration.capacity = Default::default();
        world.run(&Command::RegisterWorker(registration));
    }
    assert_eq!(world.refusal(&resize(100_010)), Reason::InvalidField);
    assert_eq!(accept(&mut world.state, &resize(100_000)), Reply::Changed { changed: 99_990 });
    assert_eq!(world.lineage("99999"), ["99999-of-100000", "9"]);
}
