//! Joining, rejoining and replacement in a running cluster.

use std::time::Duration;

use quorate_control::coordinator::Coordinator;
use quorate_core::{Command, Key, MemberId, Origin};
use quorate_replica::{
    members::{
        self, MemberChange,
        Standing::{Joining, Learner, Voter},
    },
    outcome::Role,
};
use tokio::time::Instant;

use super::{
    transport::address,
    world::{SECOND, World, draw, scenario},
};
use crate::Conditions;

const SEEDS: [u64; 3] = [1, 2, 3];

async fn start(world: &mut World, learners: &[u64]) {
    world.start(&SEEDS);
    world.start(learners);
    world.settle(&SEEDS, learners).await;
    // A learner that is still starting would replace any voter that fails.
    world.pass(SECOND).await;
}

fn member_count(world: &World, machine: u64) -> usize {
    members::list(&world.coordinator(machine).unwrap().view()).len()
}

#[test]
fn every_machine_in_turn_rejoins_as_a_new_member_after_a_wipe() {
    scenario(1, 3, async |world| {
        start(world, &[4]).await;
        for (machine, id) in [1, 2, 3, 4, 1].into_iter().zip(5..) {
            world.wipe(&[machine]);
            world.settle(&SEEDS, &[4]).await;
            assert_eq!(world.id(machine), id);
        }
        assert_eq!(world.clusters.len(), 1);
    });
}

#[test]
fn two_of_five_voters_rejoin_together() {
    let all = [1, 2, 3, 4, 5];
    for seed in 0..3 {
        scenario(seed, 5, async |world| {
            world.start(&all);
            world.settle(&all, &[]).await;
            world.wipe(&[1, 2 + seed]);
            world.settle(&all, &[]).await;
        });
    }
}

#[test]
#[ignore = "slow"]
fn a_rejoin_survives_a_second_fault_at_any_moment() {
    for seed in 0..45 {
        scenario(seed, 3, async |world| {
            start(world, &[]).await;
            let conditions = Conditions { breaks_ppm: 30_000, ..Conditions::default() };
            world.network.set_conditions(conditions);
            world.wipe(&[3]);
            // While it enrolls, or while it takes its former self's place.
            if seed % 2 == 0 {
                world.pass(Duration::from_millis(draw() % 60)).await;
            } else {
                let has_begun = |world: &World| {
                    let view = world.coordinator(1).unwrap().view();
                    view.state.get(&Key::member(MemberId(3))).is_some()
                };
                world.until("the replacement", has_begun).await;
            }
            match seed % 3 {
                0 => world.wipe(&[3]),
                1 => world.crash(&[1, 3]),
                _ => world.isolate(&[1]),
            }
            world.pass(3 * SECOND).await;
            world.network.heal();
            world.network.set_conditions(Conditions::default());
            world.start(&SEEDS);
            world.settle(&SEEDS, &[]).await;
        });
    }
}

#[test]
fn a_founder_that_is_reverted_to_an_early_copy_does_not_vote() {
    scenario(1, 3, async |world| {
        start(world, &[]).await;
        world.pass(SECOND).await;
        // Only 1 and 3 have this write, so 2 must not win an election.
        world.isolate(&[2]);
        while !world.write(1).await {}
        world.crash(&[1]);
        world.revert(3);
        world.network.heal();
        world.pass(10 * SECOND).await;
        world.start(&[1]);
        world.settle(&SEEDS, &[]).await;
        assert_eq!(world.id(3), 4);
    });
}

#[test]
fn a_wiped_majority_waits_and_says_what_to_do() {
    scenario(1, 3, async |world| {
        start(world, &[]).await;
        world.wipe(&[2, 3]);
        world.pass(30 * SECOND).await;
        for machine in [2, 3] {
            let reason = world.waits_for(machine);
            assert!(
                reason.contains("member 1 at m1:7201") && reason.contains("recover"),
                "{reason}"
            );
        }
    });
}

#[test]
#[ignore = "slow"]
fn by_default_a_dead_voter_stays_and_a_dead_learner_goes() {
    scenario(1, 3, async |world| {
        start(world, &[4, 5]).await;
        world.crash(&[3, 5]);
        world.pass(590 * SECOND).await;
        assert_eq!(member_count(world, 1), 5);
        world.until("the learner's removal", |world| member_count(world, 1) == 4).await;
        world.start(&[3, 5]);
        world.settle(&SEEDS, &[4, 5]).await;
        assert_eq!([world.id(3), world.id(5)], [3, 6]);
    });
}

#[test]
#[ignore = "slow"]
fn a_dead_voter_is_replaced_after_the_delay_and_returns_as_a_new_member() {
    for gone in SEEDS {
        scenario(gone, 3, async |world| {
            world.replace_voters_after(20_000);
            start(world, &[4]).await;
            // Short outages do not add up.
            for _ in 0..2 {
                world.crash(&[gone]);
                world.pass(18 * SECOND).await;
                world.start(&[gone]);
                world.settle(&SEEDS, &[4]).await;
                world.pass(SECOND).await;
            }
            // One that is only cut off stops when it learns of its removal, and is restarted.
            if gone == 1 {
                world.isolate(&[gone]);
            } else {
                world.crash(&[gone]);
            }
            let voters: Vec<u64> = (1..=4).filter(|machine| *machine != gone).collect();
            world.settle(&voters, &[]).await;
            world.network.heal();
            world.start(&[gone]);
            world.settle(&SEEDS, &[4]).await;
            assert_eq!(world.id(gone), 5);
        });
    }
}

#[test]
fn no_voter_is_removed_without_a_successor_or_by_a_minority() {
    scenario(1, 3, async |world| {
        world.replace_voters_after(3_000);
        start(world, &[]).await;
        world.crash(&[3]);
        world.pass(20 * SECOND).await;
        world.start(&[3]);
        world.settle(&SEEDS, &[]).await;
        world.start(&[4, 5]);
        world.until("member 3", |world| member_count(world, 1) == 5).await;
        world.settle(&SEEDS, &[4, 5]).await;
        world.crash(&[2, 3]);
        world.pass(20 * SECOND).await;
        world.start(&[2, 3]);
        world.settle(&SEEDS, &[4, 5]).await;
        assert_eq!(SEEDS.map(|machine| world.id(machine)), SEEDS);
    });
}

#[test]
fn empty_seeds_join_a_cluster_whose_voters_are_all_elsewhere() {
    scenario(1, 3, async |world| {
        world.replace_voters_after(3_000);
        for machine in 4..=6 {
            world.start(&SEEDS);
            world.start(&[machine]);
            world.until("a learner", |world| world.coordinator(machine).is_some()).await;
        }
        world.settle(&SEEDS, &[4, 5, 6]).await;
        for (gone, voters, learners) in
            [(1, [2, 3, 4], &[5, 6][..]), (2, [3, 4, 5], &[6]), (3, [4, 5, 6], &[])]
        {
            world.crash(&[gone]);
            world.settle(&voters, learners).await;
        }
        world.wipe(&SEEDS);
        world.settle(&SEEDS, &[4, 5, 6]).await;
        assert_eq!(world.clusters.len(), 1);
    });
}

#[test]
fn a_member_that_restarts_at_a_new_address_keeps_its_id() {
    scenario(1, 3, async |world| {
        start(world, &[]).await;
        world.move_disk(3, 7);
        world.start(&[7]);
        let has_moved = |world: &World| {
            let members = members::list(&world.coordinator(1).unwrap().view());
            members.iter().any(|member| member.peer == address(7))
        };
        world.until("the new address", has_moved).await;
        world.start(&[3]);
        world.pass(10 * SECOND).await;
        world.settle(&SEEDS, &[7]).await;
        assert_eq!([world.id(7), world.id(3)], [3, 4]);
    });
}

/// The leader loses its quorum at each of the entries that follow a move, of which one records the new address. Only
/// its log is long enough to be elected, so it must keep looking for the follower while that entry is uncommitted.
#[test]
fn a_quorum_that_is_lost_while_an_address_is_recorded_is_regained() {
    for (entries, moves_again) in (1..=4).flat_map(|it| [(it, false), (it, true)]) {
        scenario(entries, 3, async |world| {
            start(world, &[]).await;
            world.crash(&[3]);
            world.move_disk(1, 7);
            world.start(&[7]);
            let status = |world: &World, it| world.coordinator(it).map(Coordinator::status);
            let leads =
                |world: &World, it| status(world, it).is_some_and(|it| it.role == Role::Leader);
            world.until("a leader", |world| leads(world, 2) || leads(world, 7)).await;
            let (leader, follower) = if leads(world, 2) { (2, 7) } else { (7, 2) };
            let last_log = |world: &World| status(world, leader).unwrap().last_log_index.get();
            let (last, end) = (last_log(world) + entries, Instant::now() + 3 * SECOND);
            world.until("the entry", |world| last_log(world) >= last || Instant::now() > end).await;
            world.crash(&[follower]);
            world.pass(3 * SECOND).await;
            let follower = if moves_again {
                world.move_disk(follower, 8);
                world.config(8).seeds.as_mut().unwrap().addresses =
                    [leader, 8, 3].map(address).into();
                8
            } else {
                follower
            };
            world.start(&[follower]);
            world.until("the follower", |world| world.coordinator(follower).is_some()).await;
            world.check_data(&[leader, follower]).await;
        });
    }
}

#[test]
fn a_cluster_of_one_grows_with_its_list_of_seeds() {
    scenario(1, 3, async |world| {
        let three = world.config(1).seeds.clone();
        world.config(1).seeds.as_mut().unwrap().addresses = vec![address(1)];
        world.start(&[1]);
        world.settle(&[1], &[]).await;
        world.crash(&[1]);
        world.config(1).seeds = three;
        world.start(&[1, 2]);
        world.pass(10 * SECOND).await;
        world.settle(&[1], &[2]).await;
        world.start(&[3]);
        world.settle(&SEEDS, &[]).await;
    });
}

#[test]
#[ignore = "slow"]
fn members_that_an_operator_added_are_neither_promoted_nor_removed() {
    scenario(1, 3, async |world| {
        world.replace_voters_after(3_000);
        start(world, &[]).await;
        let add = MemberChange::Add { id: None, peer: address(7), client: "m7:7101".into() };
        let (origin, deadline) = (Origin::new("operator", ""), Instant::now() + 5 * SECOND);
        let added = world.coordinator(1).unwrap().change_members(&add, &origin, deadline).await;
        assert_eq!(added.unwrap().unwrap().id, MemberId(4));
        world.start(&[4]);
        world.pass(10 * SECOND).await;
        assert_eq!(world.id(4), 5, "4 is reserved");

        // The record that `member add` leaves.
        let (peer, client) = (address(4), "m4:7101".to_owned());
        let record = Command::AddMember { id: MemberId(5), peer, client };
        world.coordinator(1).unwrap().propose(record, Instant::now() + SECOND).await.unwrap();
        world.crash(&[3]);
        world.pass(20 * SECOND).await;
        world.crash(&[4]);
        world.pass(620 * SECOND).await;
        let members = members::list(&world.coordinator(1).unwrap().view());
        let standings: Vec<_> = members.iter().map(|member| member.standing).collect();
        assert_eq!(standings, [Voter, Voter, Voter, Joining, Learner]);
    });
}
