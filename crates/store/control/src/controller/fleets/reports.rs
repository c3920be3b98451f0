//! What follows from the reports of workers: failed loads, saves and preloads, and announced stops.

use quorate_core::{
    Command, OwnerState, PartitionId, PartitionState, PartitionStatus,
    fixtures::{name, partition},
    internal::{
        policy::{PolicyCommand, digest, suspects},
        status::{self, Report},
    },
};

use super::{
    agent::{Agent, LOAD_ERROR, SAVE_ERROR},
    policies::{fleet, move_to, names, unowned},
    world::{TICK_MS, World},
};

fn status(world: &World, id: &PartitionId) -> PartitionStatus {
    status::of_partition(&world.state, id).unwrap().clone()
}

fn bad_release() -> Agent {
    Agent { loads_ms: Some(0), cannot_load: true, ..Agent::default() }
}

#[test]
fn a_partition_is_loading_until_its_owner_serves_it_and_then_costs_no_write() {
    let mut world = fleet(2, 4, |_| {});
    world.agent("w1").loads_ms = Some(5_000);
    let id = world.owned_by("w0").remove(0);
    move_to(&mut world, &id, "w1");
    world.run(5_000);
    assert_eq!(status(&world, &id).state, OwnerState::Loading);
    world.run(500);
    assert_eq!(status(&world, &id).state, OwnerState::Serving);
    world.run(600_000);
    let before = (world.state.revision(), digest(&world.state));
    world.run(600_000);
    assert_eq!((world.state.revision(), digest(&world.state)), before);
}

#[test]
fn a_worker_that_cannot_load_gets_no_moves_for_a_while_and_recovers() {
    let mut world = fleet(3, 24, |_| {});
    world.add("bad", bad_release());
    world.run(5_000);
    let failing: Vec<_> =
        suspects(&world.state, world.now_ms).into_iter().map(|it| (it.worker, it.error)).collect();
    assert_eq!((failing, world.unserved()), (vec![(name("bad"), LOAD_ERROR)], 0));
    assert_eq!(world.run(25_000), 0);
    world.agent("bad").cannot_load = false;
    world.run(900_000);
    assert_eq!(suspects(&world.state, world.now_ms).len(), 0);
    assert!(world.owned_by("bad").len() >= 5, "{:?}", world.owners());
}

#[test]
fn a_rollback_moves_each_partition_once() {
    let mut world = fleet(2, 4, |_| {});
    for cannot_load in [true, false] {
        for worker in names(&world) {
            world.agent(worker.as_str()).loads_ms = Some(0);
            world.agent(worker.as_str()).cannot_load = cannot_load;
        }
        world.stop(&name("w0"), Some(0));
        world.run(6_000);
        world.stop(&name("w1"), Some(0));
        world.run(6_000);
    }
    assert_eq!([world.owned_by("w0").len(), world.owned_by("w1").len()], [2, 2]);
    assert_eq!((world.run(120_000), world.unserved()), (0, 0));
}

#[test]
fn a_partition_stays_with_an_owner_that_serves_it_after_a_failure() {
    for id in ["n/0", "n/3"] {
        let mut world = fleet(1, 4, |_| {});
        world.unloadable.insert(partition(id));
        world.stop(&name("w0"), Some(0));
        world.run(5_000);
        world.unloadable.clear();
        world.run(70_000);
        world.add("bad", bad_release());
        // The new worker fails with its share of two, and gets no more.
        assert_eq!((world.run(25_000), world.owned_by("w0").len()), (4, 4), "{id}");
    }
}

#[test]
fn a_pin_to_a_worker_that_cannot_load_moves_nothing_in_circles() {
    let mut world = fleet(3, 24, |_| {});
    world.add("bad", bad_release());
    world.run(5_000);
    world.policy(PolicyCommand::Pin(vec![partition("n/0")], Some(name("bad")))).unwrap();
    world.run(2_000);
    assert_eq!((world.run(20_000), world.unserved()), (0, 0));
}

#[test]
fn partitions_find_the_only_worker_that_can_load_them() {
    for partitions in [1, 24] {
        let mut world = fleet(1, partitions, |_| {});
        (0..12).for_each(|number| world.add(&format!("bad{number}"), bad_release()));
        world.run(10_000);
        world.stop(&name("w0"), Some(60_000));
        world.run(59_000);
        assert_eq!(world.unserved(), u64::from(partitions));
        world.run(2_000);
        assert_eq!(world.unserved(), 0, "{partitions} partitions");
    }
}

#[test]
fn a_partition_that_fails_everywhere_is_retried_with_backoff() {
    for workers in [1, 3, 12] {
        let (mut world, id) = (fleet(workers, 24, |_| {}), partition("n/7"));
        world.unloadable.insert(id.clone());
        let owner = world.owners()[&id].clone().unwrap();
        world.stop(&owner, Some(0));
        world.run(60_000);
        let before = status(&world, &id).failures;
        assert_eq!(world.measure(80_000), 0);
        let PartitionStatus { state, error, failures, .. } = status(&world, &id);
        assert_eq!((state, &*error), (OwnerState::Failed, LOAD_ERROR));
        assert!((9..=14).contains(&(failures - before)), "{workers}: {before} to {failures}");
        assert_eq!(suspects(&world.state, world.now_ms).len(), 0);
        world.unloadable.clear();
        world.run(8_000 + TICK_MS);
        assert_eq!(world.unserved(), 0);
        world.run(62_000);
        let PartitionStatus { state, error, failures, .. } = status(&world, &id);
        assert_eq!((state, &*error, failures), (OwnerState::Serving, "", 0));
    }
}

#[test]
fn a_failed_save_cancels_an_optional_move_and_postpones_a_drain() {
    let mut world = fleet(1, 8, |_| {});
    world.agent("w0").cannot_save = true;
    world.add("w1", Agent::default());
    assert_eq!((world.run(300_000), world.owned_by("w0").len()), (0, 8));
    let PartitionStatus { state, error, .. } = status(&world, &partition("n/0"));
    assert_eq!((state, &*error), (OwnerState::Serving, SAVE_ERROR));
    world.apply(Command::DrainWorker { name: name("w0"), drain: true });
    let mut paused_ms = 0;
    let grants = world.run_with(700_000, |it| {
        let is_paused =
            it.state.partition(&partition("n/0")).unwrap().state == PartitionState::Releasing;
        paused_ms += TICK_MS * u64::from(is_paused);
    });
    assert!(grants == 0 && paused_ms < 35_000, "{grants} grants, paused for {paused_ms} ms");
    world.agent("w0").cannot_save = false;
    world.run(32_000);
    assert_eq!(world.owned_by("w1").len(), 8);
}

#[test]
fn a_failed_preload_cancels_an_optional_move_but_not_a_drain() {
    let mut world = fleet(1, 8, |it| it.warm_up_ms = Some(60_000));
    world.add("w1", Agent { warms_ms: Some(1_000), ..bad_release() });
    assert_eq!((world.run(120_000), world.owned_by("w0").len()), (0, 8));
    world.apply(Command::DrainWorker { name: name("w0"), drain: true });
    world.run(5_000);
    assert_eq!(world.owned_by("w0").len(), 7, "the first cannot load either, and closes the gate");
    world.agent("w1").cannot_load = false;
    world.run(15_000);
    assert_eq!(world.owned_by("w0"), []);
}

#[test]
fn a_stop_keeps_its_restart_grace_and_is_granted_nothing() {
    for warm_up_ms in [None, Some(10_000)] {
        let mut world =
            fleet(3, 12, |it| (it.restart_grace_ms, it.warm_up_ms) = (Some(30_000), warm_up_ms));
        let (before, changes) = (world.owners(), world.oracle.changes_of_owner);
        for worker in names(&world) {
            world.announce_stop(&worker, Some(15_000));
            world.run(10_000);
            assert_eq!(unowned(&world).len(), 4, "{warm_up_ms:?}");
            world.run(15_000);
        }
        assert_eq!((world.owners(), world.oracle.changes_of_owner), (before, changes));
    }
    let mut world = fleet(3, 12, |_| {});
    let had = world.owned_by("w0");
    world.agent("w0").hangs = true;
    world.announce_stop(&name("w0"), None);
    world.stop(&name("w1"), None);
    world.run(5_000);
    assert_eq!((world.owned_by("w0"), world.owned_by("w2").len()), (had, 8));
}

#[test]
fn duplicate_and_stale_reports_change_nothing() {
    let mut world = fleet(2, 4, |_| {});
    let id = world.owned_by("w0").remove(0);
    let [old, new] = ["w0", "w1"].map(|it| world.agent(it).session().unwrap());
    let epoch = |world: &World| world.state.partition(&id).unwrap().epoch.unwrap();
    let stale = epoch(&world);
    move_to(&mut world, &id, "w1");
    world.run(1_000);
    let (current, error) = (epoch(&world), || LOAD_ERROR.to_owned());
    let ignores = |world: &mut World, session, report: Report| {
        let before = (world.state.revision(), digest(&world.state));
        world.now_ms += TICK_MS;
        assert!(!world.send(session, &id, report.clone()), "{report:?}");
        assert_eq!((world.state.revision(), digest(&world.state)), before, "{report:?}");
    };
    for (session, epoch) in [(old, stale), (old, current), (new, stale)] {
        ignores(&mut world, session, Report::Serving(epoch));
        ignores(&mut world, session, Report::Failed(epoch, error()));
        ignores(&mut world, session, Report::SaveFailed(epoch, error()));
        ignores(&mut world, session, Report::PreloadFailed(error()));
    }
    ignores(&mut world, new, Report::Serving(current));

    move_to(&mut world, &id, "w0");
    assert!(world.send(new, &id, Report::SaveFailed(current, error())));
    ignores(&mut world, new, Report::SaveFailed(current, error()));
    assert_eq!(world.state.partition(&id).unwrap().state, PartitionState::Assigned);

    world.oracle.gave_back(&id, (&name("w1"), new), false);
    assert!(world.send(new, &id, Report::Failed(current, error())));
    ignores(&mut world, new, Report::Failed(current, error()));
    ignores(&mut world, new, Report::Serving(current));
}

#[test]
fn a_duplicate_report_of_a_failed_save_changes_nothing_in_a_drain() {
    let mut world = fleet(2, 4, |_| {});
    let (id, session) = (world.owned_by("w0").remove(0), world.agent("w0").session().unwrap());
    let epoch = world.state.partition(&id).unwrap().epoch.unwrap();
    world.apply(Command::DrainWorker { name: name("w0"), drain: true });
    assert!(world.send(session, &id, Report::SaveFailed(epoch, SAVE_ERROR.into())));
    let before = (world.state.revision(), digest(&world.state));
    world.now_ms += TICK_MS;
    assert!(!world.send(session, &id, Report::SaveFailed(epoch, SAVE_ERROR.into())));
    assert_eq!((world.state.revision(), digest(&world.state)), before);
}
