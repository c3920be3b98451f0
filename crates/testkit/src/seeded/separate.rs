//! Copies that founded clusters alone and then get the same seeds, and strays at the seeds of a healthy cluster.

use std::time::Duration;

use quorate_node::internal;

use super::{
    transport::address,
    world::{SECOND, World, draw, scenario},
};

const SEEDS: [u64; 3] = [1, 2, 3];

/// Lets each machine found a cluster without seeds, and leaves it running. Its next start has `seeds`.
async fn found_alone(world: &mut World, machines: &[u64], seeds: &[u64]) {
    world.has_replaced = true;
    for &machine in machines {
        world.crash(&[machine]);
        world.set_seeds(machine, &[]);
        world.config(machine).advertise.peer = Some(address(machine));
        world.wipe(&[machine]);
        world.until("a cluster of one", |world| is_ready(world, machine)).await;
        world.set_seeds(machine, seeds);
    }
}

fn is_ready(world: &World, machine: u64) -> bool {
    world.coordinator(machine).is_some_and(|coordinator| {
        let is_pending = internal::store(coordinator).pending().borrow().is_some();
        *coordinator.in_contact().borrow() && !is_pending
    })
}

/// The addresses at which a machine would raise the alert.
fn alerts(world: &World, machine: u64) -> Vec<String> {
    let store = internal::store(world.coordinator(machine).unwrap());
    let mut addresses: Vec<_> = store.separate_clusters().into_values().collect();
    addresses.sort();
    addresses
}

/// Starts these machines, and waits until each has refused to serve.
async fn assert_refused(world: &mut World, machines: &[u64]) {
    world.start(machines);
    let have_refused = |world: &World| {
        assert!(!machines.iter().any(|machine| is_ready(world, *machine)), "{}", world.describe());
        machines.iter().all(|machine| world.halted.contains(machine))
    };
    world.until("the refusal", have_refused).await;
}

/// Waits until one of these machines is ready and the others have stopped. Returns that one, and the others.
async fn only_survivor(world: &mut World, machines: &[u64]) -> (u64, Vec<u64>) {
    world.until("all but one to stop", |world| world.halted.len() == machines.len() - 1).await;
    let survivor = *machines.iter().find(|machine| !world.halted.contains(machine)).unwrap();
    world.until("the survivor", |world| is_ready(world, survivor)).await;
    (survivor, world.halted.iter().copied().collect())
}

#[test]
#[ignore = "slow"]
fn of_copies_that_ran_alone_one_serves_and_the_others_join_it_once_emptied() {
    for seed in 0..6 {
        scenario(seed, 3, async |world| {
            // With odd seeds, the third copy has never run.
            let copies = if seed % 2 == 0 { &SEEDS[..] } else { &SEEDS[..2] };
            found_alone(world, copies, &SEEDS).await;
            world.crash(copies);
            for machine in SEEDS {
                world.start(&[machine]);
                world.pass(Duration::from_millis(draw() % 2 * (draw() % 20))).await;
            }

            let (survivor, others) = only_survivor(world, copies).await;
            let addresses: Vec<_> = others.iter().copied().map(address).collect();
            assert_eq!(alerts(world, survivor), addresses);
            world.check_data(&[survivor]).await;

            // The others do not take over while it restarts.
            world.crash(&[survivor]);
            assert_refused(world, &others).await;
            world.start(&[survivor]);
            assert_refused(world, &others).await;

            world.wipe(&others);
            world.settle(&SEEDS, &[]).await;
            assert!(alerts(world, survivor).is_empty());
        });
    }
}

#[test]
#[ignore = "slow"]
fn a_rolling_deploy_stops_at_the_second_copy_whose_data_can_still_be_chosen() {
    scenario(1, 3, async |world| {
        found_alone(world, &SEEDS, &SEEDS).await;
        world.check_data(&[2]).await;

        world.stop(&[1]).await;
        world.start(&[1]);
        world.until("the first copy", |world| is_ready(world, 1)).await;
        world.until("its alerts", |world| alerts(world, 1) == [address(2), address(3)]).await;
        world.stop(&[2]).await;
        assert_refused(world, &[2]).await;

        world.wipe(&[1, 3]);
        world.start(&[2]);
        world.settle(&SEEDS, &[]).await;
    });
}

#[test]
#[ignore = "slow"]
fn of_copies_that_started_out_of_reach_the_first_continues() {
    scenario(1, 3, async |world| {
        found_alone(world, &SEEDS, &SEEDS).await;
        world.crash(&SEEDS);
        for machine in [2, 3, 1] {
            world.isolate(&[machine]);
            world.start(&[machine]);
            world.until("its start", |world| is_ready(world, machine)).await;
        }

        world.network.heal();
        world.pass(2 * SECOND).await;
        assert_eq!(SEEDS.map(|machine| is_ready(world, machine)), [false, true, false]);
    });
}

#[test]
#[ignore = "slow"]
fn a_copy_that_ran_alone_yields_to_a_real_cluster() {
    // The fourth is no seed.
    for copy in [3, 4] {
        scenario(copy, 3, async |world| {
            world.start(&SEEDS);
            world.settle(&SEEDS, &[]).await;
            found_alone(world, &[copy], &SEEDS).await;

            // It starts first, so it cannot know better until the cluster is back.
            world.crash(&[1, 2, 3, 4]);
            world.start(&[copy]);
            world.until("the copy", |world| is_ready(world, copy)).await;
            world.start(&[1, 2]);
            world.until("the copy to stop", |world| world.halted.contains(&copy)).await;
            assert_refused(world, &[copy]).await;
            world.check_data(&[1, 2]).await;
            assert_eq!(alerts(world, 1), [address(copy)]);
        });
    }
}

#[test]
#[ignore = "slow"]
fn a_stray_at_a_seed_stops_neither_a_cluster_nor_its_restart() {
    // The stray is machine 3. It has no seeds, lists only itself, or has the cluster's seeds.
    for (members, seeds) in [(&[1, 2][..], &SEEDS[..]), (&[1], &[1, 3])] {
        for stray_seeds in [&[][..], &[3], seeds] {
            scenario(1, 3, async |world| {
                for &machine in seeds {
                    world.set_seeds(machine, seeds);
                }
                world.start(seeds);
                world.settle(seeds, &[]).await;
                // Of two voters, the other is then the only one.
                world.stop(&[3]).await;
                found_alone(world, &[3], stray_seeds).await;
                world.crash(&[3]);

                assert_serves_beside_stray(world, members).await;
            });
        }
    }
}

#[test]
#[ignore = "slow"]
fn a_single_member_that_is_about_to_grow_starts_beside_a_stray() {
    for stray_seeds in [&[][..], &[3], &SEEDS] {
        scenario(1, 3, async |world| {
            found_alone(world, &[3], stray_seeds).await;
            found_alone(world, &[1], &SEEDS).await;
            world.crash(&[1, 3]);
            if stray_seeds != SEEDS {
                world.start(&[3]);
                world.until("the stray", |world| is_ready(world, 3)).await;
            }
            world.start(&[1]);
            world.until("its start", |world| is_ready(world, 1)).await;

            assert_serves_beside_stray(world, &[1]).await;
        });
    }
}

/// Starts machine 3 while the members are down, then restarts them twice.
async fn assert_serves_beside_stray(world: &mut World, members: &[u64]) {
    for _ in 0..2 {
        world.crash(members);
        world.start(&[3]);
        world.pass(SECOND).await;
        world.start(members);
        world.until("the members", |world| members.iter().all(|it| is_ready(world, *it))).await;
        world.pass(SECOND).await;
        world.check_data(members).await;
    }
}
