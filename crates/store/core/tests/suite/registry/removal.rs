//! A partition that is removed is saved and released first, even if its name returns.

use std::collections::{BTreeMap, BTreeSet};

use proptest::{collection::vec, prelude::*, sample::select};
use quorate_core::{
    PartitionState,
    fixtures::chain,
    internal::{policy, replicas::ReplicaStep},
};

use super::*;
use crate::store::checkpoint::Pieces;

/// A named set, in which a worker owns `acme` in the returned epoch.
fn served() -> (World, Owner, Epoch) {
    let mut world = World::new(13, None);
    let owner = world.join("a", Library::New);
    world.run(&change(&["acme"], &[]));
    let epoch = world.grant("acme", &owner);
    (world, owner, epoch)
}

#[test]
fn the_owner_of_a_removed_partition_can_write_until_it_releases_it() {
    let (mut world, _, epoch) = served();
    let notices = world.run(&change(&[], &["acme"]));
    assert_eq!(notices, ["partition_removed s/acme: removed; worker s.a was asked to release it"]);
    world.run(&fenced("acme", epoch));

    world.run(&Command::ReleasePartition { id: id("acme"), epoch });
    assert_eq!(world.state.partition(&id("acme")), None);
    assert_eq!(world.refusal(&fenced("acme", epoch)), Reason::StaleEpoch);
}

#[test]
fn a_failed_save_and_a_crash_after_a_removal_are_reported() {
    let (mut world, owner, epoch) = served();
    world.run(&change(&[], &["acme"]));
    let notices = world.run(&report(&owner, "acme", Report::SaveFailed(epoch, "disk full".into())));
    assert_eq!(notices, ["partition_error s/acme: on worker s.a: disk full"]);
    assert!(policy::of_partition(&world.state, &id("acme")).unwrap().failures.is_unsaved);
    assert_eq!(world.partition("acme").state, PartitionState::Deleted);

    let notices = world.run(&Command::Policy(PolicyCommand::Crashed(owner.session)));
    let is_loss =
        |it: &String| it.starts_with("partition_failed s/acme") && it.contains("last save");
    assert!(notices.iter().any(is_loss), "{notices:?}");
}

#[test]
fn a_removed_partition_that_is_given_back_is_deleted() {
    let (mut world, owner, epoch) = served();
    world.run(&change(&[], &["acme"]));
    world.run(&report(&owner, "acme", Report::Failed(epoch, "cannot load".into())));
    assert_eq!(world.state.partition(&id("acme")), None);
}

#[test]
fn a_name_that_returns_waits_for_its_release_and_keeps_a_new_pin() {
    let (mut world, owner, epoch) = served();
    let other = world.join("b", Library::New);
    world.run(&change(&[], &["acme"]));
    world.run(&change(&["acme"], &[]));

    // Each of these cancels an ordinary move.
    world.run(&report(&owner, "acme", Report::SaveFailed(epoch, "disk full".into())));
    world.run(&pin("acme", &owner));
    world.run(&assign("acme", &other));
    assert_eq!(world.partition("acme").state, PartitionState::Releasing);
    world.run(&fenced("acme", epoch));

    world.run(&Command::ReleasePartition { id: id("acme"), epoch });
    let notices = world.run(&assign("acme", &owner));
    assert_eq!(notices, ["partition_assigned s/acme: granted to worker s.a"]);
    assert!(world.partition("acme").epoch > Some(epoch));
    assert_eq!(policy::of_partition(&world.state, &id("acme")).unwrap().pinned, Some(owner.worker));
}

#[test]
fn an_owner_that_keeps_a_removed_partition_past_the_deadline_is_evicted() {
    let (mut world, ..) = served();
    world.run(&configure(|options| options.release_deadline_ms = Some(1_000)));
    world.run(&change(&[], &["acme"]));

    let enforce = Command::Policy(PolicyCommand::Enforce(id("acme")));
    assert_eq!(world.attempt(&enforce), Ok(Reply::Changed { changed: 0 }));
    let late = Stamp::at(world.state.time_ms() + 1_000);
    let applied = apply(&mut world.state, late, &enforce);
    assert_eq!(applied.outcome.result, Ok(Reply::Changed { changed: 1 }));
}

#[test]
fn a_deleted_set_fences_its_owners_and_its_successor_waits_for_them() {
    let (mut world, owner, epoch) = served();
    world.run(&delete());
    assert_eq!(world.refusal(&fenced("acme", epoch)), Reason::StaleEpoch);
    assert_eq!(world.refusal(&world.create(Some(4))), Reason::PreconditionFailed);
    assert_eq!(world.refusal(&Command::ApplyNetwork(chain("s", 2))), Reason::PreconditionFailed);

    world.run(&world.create(None));
    world.run(&change(&["acme"], &[]));
    assert_eq!(world.partition("acme").state, PartitionState::Releasing);
    world.run(&Command::CloseSession { id: owner.session });
    let next = world.join("a", Library::New);
    assert!(world.grant("acme", &next) > epoch);
}

#[derive(Debug, Clone, Copy)]
enum Act {
    Add,
    Remove,
    Assign,
    Release,
    GiveBack,
    FailSave,
    Move,
    Pin,
    Resume,
    Advance,
    AddStandby,
    Drain,
    Undrain,
    Crash,
    Recreate,
    Restore,
}

fn acts() -> impl Strategy<Value = Act> {
    use Act::*;
    prop_oneof![
        6 => select(vec![Add, Assign]),
        2 => Just(Remove),
        6 => select(vec![Release, GiveBack, FailSave, Move, Pin, Resume, Advance, AddStandby, Drain, Undrain]),
        1 => select(vec![Crash, Recreate, Restore]),
    ]
}

/// Applies an act on a partition and a worker. Most of them may be rejected.
fn perform(world: &mut World, workers: &mut [Owner; 2], act: Act, text: &str, which: usize) {
    let worker = workers[which].clone();
    let stored = world.state.partition(&id(text));
    let epoch = stored.and_then(|it| it.epoch).unwrap_or_default();
    let owner = stored.and_then(|it| it.owner.clone()).unwrap_or(worker.clone());
    let command = match act {
        Act::Add => change(&[text], &[]),
        Act::Remove => change(&[], &[text]),
        Act::Assign => assign(text, &worker),
        Act::Release => Command::ReleasePartition { id: id(text), epoch },
        Act::GiveBack => report(&owner, text, Report::Failed(epoch, "broken".into())),
        Act::FailSave => report(&owner, text, Report::SaveFailed(epoch, "full".into())),
        Act::Move => {
            let moves = vec![(id(text), Some(worker.worker))];
            Command::MovePartitions { moves, basis: Default::default() }
        }
        Act::Pin => pin(text, &worker),
        Act::Resume => Command::Policy(PolicyCommand::Resume(vec![id(text)])),
        Act::Advance => Command::Policy(PolicyCommand::Advance(vec![id(text)])),
        Act::AddStandby => {
            let steps = vec![(id(text), ReplicaStep::Add(worker.worker))];
            Command::Policy(PolicyCommand::Replicate(steps))
        }
        Act::Drain => Command::DrainWorker { name: worker.worker, drain: true },
        Act::Undrain => Command::DrainWorker { name: worker.worker, drain: false },
        Act::Crash => {
            world.run(&Command::Policy(PolicyCommand::Crashed(worker.session)));
            workers[which] = world.join(["a", "b"][which], Library::New);
            return;
        }
        Act::Recreate => {
            world.run(&delete());
            world.run(&world.create(None));
            return;
        }
        Act::Restore => {
            world.restore();
            *workers = ["a", "b"].map(|worker| world.join(worker, Library::New));
            return;
        }
    };
    drop(world.attempt(&command));
}

proptest! {
    #![proptest_config(crate::cases(256))]

    #[test]
    fn an_ownership_is_never_served_again_after_a_removal(
        standbys in 0..2_u32,
        steps in vec((acts(), select(vec!["7", "eu/a->b"]), 0..2_usize), 1..60),
    ) {
        let mut world = World::new(13, None);
        world.run(&configure(|options| options.standbys = Some(standbys)));
        let mut workers = ["a", "b"].map(|worker| world.join(worker, Library::New));
        let mut names = BTreeSet::new();
        let mut removed = BTreeSet::new();
        let mut owners = BTreeMap::new();

        for (act, text, which) in steps {
            perform(&mut world, &mut workers, act, text, which);
            match act {
                Act::Add => _ = names.insert(text),
                Act::Remove => _ = names.remove(text),
                Act::Recreate => names.clear(),
                _ => {}
            }

            prop_assert_eq!(world.state.partitions_in(&set()) as usize, names.len());
            for (id, partition) in world.state.all::<Partition>() {
                let is_deleted = partition.state == PartitionState::Deleted;
                prop_assert_eq!(names.contains(&*id.name()), !is_deleted);
                let (Some(owner), Some(epoch)) = (&partition.owner, partition.epoch) else { continue };
                let before = owners.insert(id.clone(), (epoch, owner.clone()));
                prop_assert!(before.is_none_or(|it| it.0 < epoch || it == (epoch, owner.clone())));
                if is_deleted {
                    removed.insert((id, epoch));
                } else if partition.state == PartitionState::Assigned {
                    prop_assert!(!removed.contains(&(id, epoch)));
                }
            }
        }

        let reloaded = Pieces::of(&world.state).stored().build_at(world.state.level()).unwrap();
        prop_assert_eq!(reloaded.hash(), world.state.hash());
        prop_assert_eq!(reloaded.partitions_in(&set()) as usize, names.len());
    }
}
