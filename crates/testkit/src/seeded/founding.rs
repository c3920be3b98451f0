//! Founding under wipes, crashes, partitions and configuration mistakes.

use std::time::Duration;

use quorate_core::{MemberId, Name};

use super::{
    transport::address,
    world::{SECOND, World, draw, scenario},
};
use crate::{Conditions, network::Hold};

const SEEDS: [u64; 3] = [1, 2, 3];
const RECOVERY: &str = "stop a surviving member";

/// Whether a machine has reached a step of founding.
type Reached = fn(&World, u64) -> bool;

const STEPS: [Reached; 5] = [
    |world, machine| !world.state(machine).seed_processes.is_empty(),
    |world, machine| world.state(machine).founding.is_some_and(|record| record.plan.is_some()),
    |world, machine| world.state(machine).cluster_id != 0,
    |world, machine| world.coordinator(machine).is_some(),
    |world, machine| !world.state(machine).leader_address.is_empty(),
];

/// Runs `fault` as soon as the first, the second and the third seed have reached each step.
fn at_every_step(seed: u64, fault: impl AsyncFn(&mut World)) {
    for (step, reached) in (0..).zip(STEPS) {
        for count in 1..=3 {
            scenario(seed * 100 + step * 10 + count as u64, 3, async |world| {
                for machine in SEEDS {
                    world.start(&[machine]);
                    world.pass(Duration::from_millis(draw() % 100)).await;
                }
                let arrived =
                    |world: &World| SEEDS.iter().filter(|it| reached(world, **it)).count();
                world.until("the step", |world| arrived(world) >= count).await;
                fault(world).await;
            });
        }
    }
}

fn set_seeds(world: &mut World, machine: u64, seeds: &[&str]) {
    let addresses = seeds.iter().map(|seed| (*seed).to_owned()).collect();
    world.config(machine).seeds.as_mut().unwrap().addresses = addresses;
}

/// Checks that these machines are not members after a while, and what they wait for.
async fn assert_waiting(world: &mut World, machines: &[u64], reason: &str) {
    world.pass(10 * SECOND).await;
    for machine in machines {
        let waits_for = world.waits_for(*machine);
        assert!(waits_for.contains(reason), "m{machine} waits for {waits_for:?}");
    }
}

#[test]
#[ignore = "slow"]
fn seeds_found_one_cluster_promptly_and_restart_as_the_same_members() {
    for (seed, seeds) in (0..10).zip([1, 2, 3, 5, 3].into_iter().cycle()) {
        scenario(seed, seeds, async |world| {
            let all: Vec<u64> = (1..=seeds).collect();
            world.start(&all);
            world.pass(3 * SECOND).await;
            assert!(world.has_members(&all, &[]), "seed {seed}");
            world.settle(&all, &[]).await;
            world.crash(&all);
            world.start(&all);
            world.settle(&all, &[]).await;
            assert!(all.iter().all(|machine| world.id(*machine) == *machine));
            assert_eq!(world.clusters.len(), 1);
        });
    }
}

#[test]
#[ignore = "slow"]
fn founding_survives_one_wipe_at_every_step() {
    for victim in SEEDS {
        at_every_step(victim, async |world| {
            world.wipe(&[victim]);
            world.settle(&SEEDS, &[]).await;
            assert_eq!(world.clusters.len(), 1);
            let view = world.coordinator(1).unwrap().view();
            let mut written = view.state.records_of(quorate_core::Kind::Setting);
            assert!(written.next().is_some(), "initial settings are missing");
        });
    }
}

#[test]
#[ignore = "slow"]
fn founding_survives_a_power_failure_at_every_step() {
    at_every_step(4, async |world| {
        world.crash(&SEEDS);
        world.start(&SEEDS);
        world.settle(&SEEDS, &[]).await;
        assert_eq!(SEEDS.map(|machine| world.id(machine)), SEEDS);
    });
}

#[test]
#[ignore = "slow"]
fn founding_survives_a_partition_with_a_wipe_at_every_step() {
    for (isolated, victim) in [(1, 1), (1, 2), (3, 1)] {
        at_every_step(10 * isolated + victim, async |world| {
            world.isolate(&[isolated]);
            world.wipe(&[victim]);
            world.pass(4 * SECOND).await;
            world.network.heal();
            world.settle(&SEEDS, &[]).await;
            assert_eq!(world.clusters.len(), 1);
        });
    }
}

#[test]
#[ignore = "slow"]
fn two_wipes_at_every_step_block_founding_only_if_the_third_seed_has_started() {
    for (survivor, victims) in [(1, [2, 3]), (2, [1, 3]), (3, [1, 2])] {
        at_every_step(5 + survivor, async |world| {
            world.wipe(&victims);
            // A response from before the wipe may still let the survivor start.
            world.pass(SECOND / 10).await;
            if world.state(survivor).cluster_id == 0 {
                world.settle(&SEEDS, &[]).await;
            } else {
                assert_waiting(world, &victims, RECOVERY).await;
            }
        });
    }
}

/// Crashes, cut links and broken connections from the first moment, with up to `wipes` wipes.
async fn disturb(world: &mut World, machines: &[u64], mut wipes: u64) {
    let delay_max = Duration::from_millis(5 + draw() % 100);
    let conditions = Conditions { delay_max, breaks_ppm: 20_000, ..Conditions::default() };
    world.network.set_conditions(conditions);
    world.start(machines);
    world.pass(Duration::from_millis(draw() % 1500)).await;
    let any = || machines[usize::try_from(draw()).unwrap() % machines.len()];
    for _ in 0..25 {
        match draw() % 9 {
            0 => world.crash(&[any()]),
            1 => world.isolate(&[any()]),
            2 => world.network.cut_one_way(MemberId(any()), MemberId(any())),
            3 if wipes > 0 => {
                wipes -= 1;
                world.wipe(&[any()]);
            }
            3..=5 => world.network.heal(),
            _ => world.start(machines),
        }
        world.pass(Duration::from_millis(draw() % 400)).await;
        if wipes <= 1 {
            world.write(any()).await;
        }
    }
    world.network.heal();
    world.network.set_conditions(Conditions::default());
    world.start(machines);
}

#[test]
#[ignore = "slow"]
fn random_faults_with_a_minority_of_wipes_end_in_one_complete_cluster() {
    for seed in 0..40 {
        let seeds = if seed % 4 == 0 { 5 } else { 3 };
        scenario(seed, seeds, async |world| {
            let all: Vec<u64> = (1..=seeds).collect();
            disturb(world, &all, seeds / 2).await;
            world.settle(&all, &[]).await;
            assert_eq!(world.clusters.len(), 1, "seed {seed}");
        });
    }
}

#[test]
#[ignore = "slow"]
fn random_faults_with_any_wipes_end_in_one_cluster_or_say_what_to_do() {
    for seed in 1000..1040 {
        scenario(seed, 3, async |world| {
            disturb(world, &SEEDS, u64::MAX).await;
            world.pass(10 * SECOND).await;
            let is_explained = |world: &World, machine| world.waits_for(machine).contains(RECOVERY);
            let has_ended = |world: &World| {
                world.has_members(&SEEDS, &[]) || SEEDS.iter().any(|it| is_explained(world, *it))
            };
            world.until("a cluster or advice", has_ended).await;
        });
    }
}

#[test]
#[ignore = "slow"]
fn founding_waits_for_every_seed_and_names_the_missing_one() {
    scenario(1, 3, async |world| {
        world.start(&[1, 2, 4]);
        assert_waiting(world, &[1, 2, 4], "m3:7201 (connection refused)").await;
        world.start(&[3]);
        world.settle(&SEEDS, &[4]).await;
    });
}

#[test]
#[ignore = "slow"]
fn seeds_may_be_spelled_differently_and_repeated() {
    scenario(1, 3, async |world| {
        set_seeds(world, 2, &["m3.alias:7201", "m2.alias:7201", "m1:7201", "m1:7201"]);
        world.start(&SEEDS);
        world.settle(&SEEDS, &[]).await;
        set_seeds(world, 2, &["m3:7201", "m2:7201", "m1:7201"]);
        world.wipe(&[2]);
        world.settle(&SEEDS, &[]).await;
    });
}

#[test]
#[ignore = "slow"]
fn mistakes_in_the_configuration_found_nothing_and_are_named() {
    type Mistake = fn(&mut World);
    let mistakes: [(Mistake, &str); 4] = [
        (|world| set_seeds(world, 3, &["m2:7201", "m3:7201"]), "the same list"),
        (|world| world.config(3).cluster.name = Name::new("x").unwrap(), "name is \"x\""),
        (|world| world.config(3).advertise.peer = Some(address(2)), "advertised address"),
        (
            |world| set_seeds(world, 1, &["m1:7201", "m1.b:7201", "m1.c:7201"]),
            "are the same coordinator",
        ),
    ];
    for (mistake, reason) in mistakes {
        scenario(1, 3, async |world| {
            mistake(world);
            world.start(&SEEDS);
            assert_waiting(world, &[1], reason).await;
            assert!(SEEDS.iter().all(|machine| world.coordinator(*machine).is_none()), "{reason}");
        });
    }
}

#[test]
#[ignore = "slow"]
fn wiped_seeds_do_not_found_a_second_cluster_while_another_member_lives() {
    for seed in 0..5 {
        scenario(seed, 3, async |world| {
            world.start(&[1, 2, 3, 4]);
            world.settle(&SEEDS, &[4]).await;
            world.pass(Duration::from_millis(draw() % 400)).await;
            world.wipe(&SEEDS);
            assert_waiting(world, &SEEDS, "member 4 at m4:7201").await;
            world.crash(&[4]);
            assert_waiting(world, &SEEDS, RECOVERY).await;
            world.wipe(&[4]);
            world.until("a new cluster", |world| world.has_members(&SEEDS, &[4])).await;
        });
    }
}

/// The member's last probe is lost on a dead connection, so its next one comes a timeout later.
#[test]
#[ignore = "slow"]
fn wiped_seeds_wait_for_a_member_whose_probe_timed_out() {
    scenario(1, 3, async |world| {
        world.start(&[1, 2, 3, 4]);
        world.settle(&SEEDS, &[4]).await;
        world.wipe(&SEEDS);
        let probe_cycle = world.config(4).raft.election_max() + SECOND * 2 / 5;
        let next_probe = tokio::time::Instant::now() + probe_cycle;
        for seed in SEEDS {
            let hold = Hold { percent: 100, until: next_probe..=next_probe };
            world.network.hold(MemberId(4), MemberId(seed), hold);
        }
        assert_waiting(world, &SEEDS, "member 4 at m4:7201").await;
        assert_eq!(world.clusters.len(), 1);
    });
}
