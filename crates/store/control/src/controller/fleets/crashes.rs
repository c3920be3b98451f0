//! Workers that die: probation of poison partitions, mass losses and outages, with default settings.

use quorate_core::{
    Command, PartitionId,
    fixtures::{accept, chain, empty_state, name, open_session, partition},
    internal::{policy::PolicyCommand, status::Abilities},
};
use quorate_plan::internal::{Cause, Holds};

use super::{
    agent::Agent,
    policies::{fleet, holds, move_to, names, unowned},
    world::{TTL_MS, World},
};

/// Whether deaths are reported, and whether workers restart under new names.
const SUPERVISORS: [(bool, bool); 4] = [(false, false), (false, true), (true, false), (true, true)];

pub(super) fn supervise(world: &mut World, supervisor: (bool, bool)) {
    world.agents.values_mut().for_each(|it| (it.reports_death, it.renames) = supervisor);
}

fn named(world: &World) -> Vec<PartitionId> {
    holds(world).crash_loops.into_keys().collect()
}

/// Runs until the poison is named, and its last victims have recovered. Returns what `measure` does.
fn search(world: &mut World) -> u64 {
    let (until_ms, mut unserved_ms) = (world.now_ms + 180_000, 0);
    while world.now_ms < until_ms && !world.poison.iter().eq(&named(world)) {
        unserved_ms += world.measure(5_000);
    }
    unserved_ms + world.measure(6 * TTL_MS)
}

#[test]
#[ignore = "slow"]
fn a_poison_partition_is_isolated_and_named() {
    let (poison, mut failed) = (partition("n/7"), Vec::new());
    for (workers, grace_ms) in
        [3, 5, 12].into_iter().flat_map(|it| [(it, None), (it, Some(30_000))])
    {
        for supervisor in SUPERVISORS {
            let mut world = fleet(workers, 40, |it| it.restart_grace_ms = grace_ms);
            supervise(&mut world, supervisor);
            world.poison.insert(poison.clone());
            let (search_ms, found) = (search(&mut world), named(&world));
            let later_ms = world.measure(30_000);
            let case =
                format!("{workers} {grace_ms:?} {supervisor:?}: {search_ms} {later_ms} {found:?}");
            println!("{case}");
            // The search costs each healthy partition less than a minute on average, and after it nothing.
            if found != [poison.clone()] || search_ms > 39 * 60_000 || later_ms > 0 {
                failed.push(case);
            }
        }
    }
    assert_eq!(failed, [""; 0]);
}

#[test]
fn a_poison_partition_is_found_although_each_worker_starts_alone() {
    let mut world = World::new();
    (world.poison, world.restart_ms) = ([partition("n/1")].into(), 3_000);
    world.define("n", 6, 1, Default::default());
    for worker in ["a", "b", "c"] {
        world.add(worker, Agent { reports_death: true, loads_ms: Some(0), ..Agent::default() });
        world.run(1_000);
    }
    world.run(90_000);
    assert_eq!((named(&world), world.measure(30_000)), (vec![partition("n/1")], 0));
}

#[test]
fn an_operator_may_move_a_partition_to_a_worker_on_probation() {
    let (mut world, poison, moved) = (fleet(5, 40, |_| {}), partition("n/7"), partition("n/8"));
    world.poison.insert(poison.clone());
    search(&mut world);
    world.poison.clear();
    world.run(TTL_MS + 2_000);
    let worker = holds(&world).probation[&poison].clone();
    move_to(&mut world, &moved, worker.as_str());
    world.run(5_000);
    assert_eq!(world.owners()[&moved], Some(worker));
}

#[test]
#[ignore = "slow"]
fn two_poison_partitions_take_turns() {
    let (poison, mut failed) = ([partition("n/7"), partition("n/8")], Vec::new());
    for (workers, supervisor) in [5, 12].into_iter().flat_map(|it| SUPERVISORS.map(|by| (it, by))) {
        let mut world = fleet(workers, 40, |_| {});
        supervise(&mut world, supervisor);
        world.poison.extend(poison.clone());
        let (search_ms, found) = (search(&mut world), named(&world));
        let epochs =
            |world: &World| poison.each_ref().map(|it| world.state.partition(it).unwrap().epoch);
        let (before, later_ms) = (epochs(&world), world.measure(30_000));
        let are_tried = before.iter().zip(epochs(&world)).all(|(before, after)| *before < after);
        let case =
            format!("{workers} {supervisor:?}: {search_ms} {later_ms} {are_tried} {found:?}");
        println!("{case}");
        if found != poison || later_ms > 0 || !are_tried {
            failed.push(case);
        }
    }
    assert_eq!(failed, [""; 0]);
}

#[test]
#[ignore = "slow"]
fn a_poison_partition_that_is_fixed_recovers_without_an_operator() {
    for supervisor in SUPERVISORS {
        let mut world = fleet(5, 40, |_| {});
        supervise(&mut world, supervisor);
        world.poison.insert(partition("n/7"));
        search(&mut world);
        assert_eq!(named(&world), [partition("n/7")], "{supervisor:?}");
        world.poison.clear();
        world.run(TTL_MS + 2_000);
        assert_eq!(world.unserved(), 0, "{supervisor:?}");
        world.run(75_000);
        assert_eq!(holds(&world), Holds::default(), "{supervisor:?}");
        world.run(400_000);
        let counts = names(&world).into_iter().map(|it| world.owned_by(it.as_str()).len());
        assert!(counts.min() >= Some(6), "{supervisor:?}: {:?}", world.owners());
    }
}

#[test]
fn a_poison_partition_waits_for_a_restart_unless_an_operator_resumes_it() {
    let (mut world, poison) = (fleet(5, 40, |_| {}), vec![partition("n/7")]);
    supervise(&mut world, (true, false));
    world.poison.extend(poison.clone());
    world.run(60_000);
    world.restart_ms = 3_600_000;
    let deaths = world.deaths;
    world.run(120_000);
    assert_eq!((unowned(&world), world.deaths - deaths), (poison.clone(), 1));
    world.poison.clear();
    world.policy(PolicyCommand::Resume(poison)).unwrap();
    world.run(500);
    assert_eq!((unowned(&world), holds(&world)), (vec![], Holds::default()));
}

#[test]
fn a_second_crash_keeps_grace_affinity_and_pins() {
    for (grace_ms, is_pinned) in [(Some(30_000), false), (None, false), (None, true)] {
        let mut world = fleet(4, 16, |it| it.restart_grace_ms = grace_ms);
        supervise(&mut world, (true, false));
        let (had, changes) = (world.owned_by("w0"), world.oracle.changes_of_owner);
        if is_pinned {
            world.policy(PolicyCommand::Pin(had.clone(), None)).unwrap();
        }
        for crash in 1..=2 {
            world.kill(&name("w0"), Some(5_000));
            world.run(4_000);
            assert_eq!(unowned(&world).len(), grace_ms.map_or(0, |_| 4));
            world.run(16_000);
            assert_eq!(world.owned_by("w0"), had, "crash {crash}, {grace_ms:?}, {is_pinned}");
        }
        assert_eq!(world.oracle.changes_of_owner == changes, grace_ms.is_some());
    }
}

#[test]
fn replacements_are_no_mass_loss() {
    // Without a report, the replacements register before or after the sessions expire.
    for (is_reported, down_ms) in [(true, 1_000), (false, 0), (false, 2_000), (false, 12_000)] {
        let mut world = fleet(12, 48, |_| {});
        supervise(&mut world, (is_reported, true));
        for deploy in 0..3 {
            names(&world).iter().for_each(|it| world.kill(it, Some(down_ms)));
            world.run(down_ms.max(TTL_MS) + 4_000);
            let found = (holds(&world).mass_losses, world.unserved());
            assert_eq!(found, (vec![], 0), "deploy {deploy}, {is_reported}, {down_ms} ms");
            world.run(15_000);
        }
        names(&world)[..3].iter().for_each(|it| world.kill(it, None));
        world.run(TTL_MS + 1_000);
        assert_eq!((holds(&world).mass_losses, world.unserved()), (vec![], 0));
    }
}

#[test]
fn after_an_outage_the_first_worker_back_does_not_get_everything() {
    // In the second case, two workers are too late, and all the others share their partitions.
    let cases = [([0, 1_000, 1_500, 2_000, 2_500], 8), ([0, 1_000, 2_000, 9_000, 9_000], 14)];
    for (returns_ms, most) in cases {
        let mut world = fleet(5, 40, |_| {});
        let before = world.owners();
        for (worker, ms) in names(&world).iter().zip(returns_ms) {
            world.kill(worker, Some(20_000 + ms));
        }
        world.change_leader();
        world.run(19_000);
        world.run_with(6_000, |it| assert!(it.owned_by("w0").len() <= most, "{:?}", it.owners()));
        assert_eq!(world.unserved(), 0);
        world.run(30_000);
        assert_eq!(world.owners(), before);
    }
}

#[test]
fn partitions_wait_a_second_for_a_worker_that_replaces_its_session_but_not_after_a_crash() {
    for (has_crashed, held) in [(false, 4), (true, 0)] {
        let mut world = fleet(3, 12, |_| {});
        let (id, next) =
            (world.agent("w0").session().unwrap(), open_session(&mut world.state, "w0"));
        world.policy(PolicyCommand::Declare(next, Abilities::new(true, false))).unwrap();
        let crash = has_crashed.then_some(Command::Policy(PolicyCommand::Crashed(id)));
        world.apply(crash.unwrap_or(Command::CloseSession { id }));
        assert_eq!(holds(&world).held.len(), held);
        world.now_ms += 1_001;
        assert_eq!(holds(&world).held.len(), 0);
    }
}

#[test]
fn an_upgraded_cluster_names_a_poison_partition_and_holds_nothing_back() {
    let mut state = empty_state();
    accept(&mut state, &Command::ApplyNetwork(chain("n", 10)));
    let mut world = World::of(state);
    (0..5).for_each(|number| world.add(&format!("w{number}"), Agent::default()));
    world.poison.insert(partition("n/7"));
    world.run(100_000);
    assert!(holds(&world).crash_loops.contains_key(&partition("n/7")));
    assert!(world.deaths >= 9 && holds(&world).held.is_empty(), "{}", world.deaths);
}

#[test]
fn a_new_cluster_that_gets_a_network_before_its_level_is_raised_is_not_an_upgraded_one() {
    let mut state = empty_state();
    accept(&mut state, &Command::ApplyNetwork(chain("n", 10)));
    accept(&mut state, &Command::RaiseLevel { to: quorate_core::Level::NEWEST });
    assert!(quorate_core::internal::policy::is_enabled(&state, 2));
}

#[test]
#[ignore = "slow"]
fn a_bad_build_a_mass_expiry_and_restarts_quarantine_nothing() {
    let faults: [fn(&mut World, u64); 4] = [
        |world, _| world.agents.values_mut().for_each(|it| it.lives_ms = Some(0)),
        |world, _| world.agents.values_mut().for_each(|it| it.lives_ms = Some(5_000)),
        |world, at| {
            names(world).iter().filter(|_| at % 40 == 0).for_each(|it| world.kill(it, Some(0)))
        },
        |world, at| {
            names(world).iter().filter(|_| at % 6 == 0).for_each(|it| world.stop(it, Some(1_000)))
        },
    ];
    for (number, fault) in faults.into_iter().enumerate() {
        let mut world = fleet(5, 40, |_| {});
        // Keep-alives out of step.
        for worker in names(&world) {
            world.stop(&worker, Some(0));
            world.run(2_500);
        }
        for at in 0..360 {
            fault(&mut world, at);
            world.run(500);
            let Holds { held, crash_loops, .. } = holds(&world);
            assert!(
                held.values().all(|it| it.cause == Cause::Outage) && crash_loops.is_empty(),
                "fault {number} at {at}: {crash_loops:?}"
            );
        }
        assert_eq!(holds(&world).crashing.is_empty(), number == 3, "fault {number}");
    }
}

#[test]
fn after_a_mass_loss_survivors_take_twice_their_share_for_five_minutes() {
    for (workers, lost, cap) in [(12, 9, Some(20)), (12, 6, None), (8, 6, None)] {
        let mut world = fleet(workers, 120, |_| {});
        names(&world)[..lost].iter().for_each(|it| world.kill(it, None));
        world.run(290_000);
        assert_eq!(holds(&world).mass_losses.first().map(|it| it.cap), cap);
        assert_eq!(unowned(&world).len(), cap.map_or(0, |_| 60), "{lost} of {workers}");
        if cap.is_some() {
            world.policy(PolicyCommand::Resume(unowned(&world)[..5].to_vec())).unwrap();
            world.run(500);
            assert_eq!(unowned(&world).len(), 55);
        }
        world.run(21_000);
        assert_eq!(unowned(&world), []);
    }
}
