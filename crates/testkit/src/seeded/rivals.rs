//! The rule between two clusters, in the situations that `mistakes` draws rarely or cannot time.

use std::collections::BTreeMap;

use quorate_core::{ClusterId, Epoch};
use quorate_grpc::service::is_serving;
use tokio::time::Instant;

use quorate_replica::restore::internal::SilentRival::{IsStopped, MayServe};

use super::{
    holders::{self, Holders, Thing},
    offline::{self, Source},
    transport::address,
    world::{SECOND, World, scenario},
};

/// All lose power, and machine 3 is restored from a backup that lacks the last write. It serves.
async fn restore_third(world: &mut World) {
    world.start(&[1, 2, 3]);
    world.settle(&[1, 2, 3], &[]).await;
    let backup = Box::new(world.coordinator(1).unwrap().view().state.clone());
    // Machine 2 lacks that write too.
    world.crash(&[2]);
    world.check_data(&[1, 3]).await;
    world.crash(&[1, 3]);
    world.pass(SECOND).await;

    world.has_replaced = true;
    offline::replace(world, 3, Source::Backup(backup), false).await.unwrap();
    world.start(&[3]);
    world.until("the restored member", |world| serves(world, 3)).await;
}

fn serves(world: &World, machine: u64) -> bool {
    world.coordinator(machine).is_some_and(is_serving)
}

fn says(world: &World, machine: u64, text: &str) -> bool {
    world.suspension(machine).is_some_and(|reason| reason.contains(text))
}

#[test]
fn a_majority_that_returns_one_by_one_gets_its_data_back() {
    for (seed, [first, second]) in [(1, [1, 2]), (2, [2, 1])] {
        scenario(seed, 3, async |world| {
            restore_third(world).await;
            world.start(&[first]);
            world.pass(30 * SECOND).await;
            assert!(serves(world, 3) && says(world, first, "quorate choose"));

            world.start(&[second]);
            world.until("the majority", |world| serves(world, 1) && serves(world, 2)).await;
            world.check_data(&[1, 2]).await;

            // The restored member must not take its chance while they are down.
            world.crash(&[1, 2, 3]);
            world.start(&[3]);
            world.pass(30 * SECOND).await;
            assert!(!world.write(3).await && says(world, 3, "only cluster"));
        });
    }
}

#[test]
fn former_members_interrupt_neither_writes_nor_joins_nor_a_recovery() {
    scenario(3, 3, async |world| {
        restore_third(world).await;
        world.acknowledged.clear();
        world.check_data(&[3]).await;

        world.start(&[1, 2]);
        for _ in 0..50 {
            assert!(world.write(3).await && !serves(world, 1) && !serves(world, 2));
            world.pass(SECOND / 10).await;
        }
        assert!(says(world, 1, "both have data") && says(world, 2, "both have data"));
        assert!(world.rival_alerts(3).contains("both have data"));
        world.pass(2 * SECOND).await;
        assert!(says(world, 1, "1 write that the other") && says(world, 1, "51 writes that this"));
        assert!(world.rival_alerts(3).contains("51 writes that the other lacks"));

        world.crash(&[3]);
        world.pass(5 * SECOND).await;
        offline::replace(world, 3, Source::Survivor, false).await.unwrap();
        world.start(&[3]);
        world.wipe(&[2]);
        world.until("the wiped machine", |world| serves(world, 2)).await;
        world.check_data(&[2, 3]).await;
        assert!(
            offline::choose(world, 1, MayServe).await.unwrap_err().contains("no running quorum")
        );
    });
}

#[test]
fn a_first_write_that_races_with_the_verdict_is_refused_or_kept() {
    let outcomes = [0, 5, 10, 15, 20, 30, 50, 100, 2_000].map(|delay_ms: u32| {
        scenario(delay_ms.into(), 3, async |world| {
            restore_third(world).await;
            world.start(&[1, 2]);
            tokio::time::sleep(SECOND * delay_ms / 1_000).await;
            let is_written = world.write(3).await;

            world.pass(5 * SECOND).await;
            assert_ne!(serves(world, 1), serves(world, 3), "{}", world.describe());
            assert!(!is_written || serves(world, 3), "{}", world.describe());
            is_written
        })
    });
    assert!(outcomes.contains(&true) && outcomes.contains(&false));
}

#[test]
fn a_choice_reaches_a_cluster_that_was_down_and_can_be_undone() {
    scenario(4, 3, async |world| {
        restore_third(world).await;
        let former_keys = std::mem::take(&mut world.acknowledged);
        world.check_data(&[3]).await;
        let new_keys = std::mem::replace(&mut world.acknowledged, former_keys);
        world.start(&[1, 2]);
        world.pass(3 * SECOND).await;

        world.crash(&[1, 2, 3]);
        world.start(&[1, 2]);
        world.pass(30 * SECOND).await;
        assert!(!world.write(1).await);
        let refusal = offline::choose(world, 1, MayServe).await.unwrap_err();
        assert!(refusal.contains("may still accept writes"), "{refusal}");
        offline::choose(world, 1, IsStopped).await.unwrap();
        world.check_data(&[1, 2]).await;

        world.start(&[3]);
        world.until("the choice", |world| says(world, 3, "which was chosen")).await;
        assert!(world.write(1).await);

        offline::choose(world, 3, MayServe).await.unwrap();
        assert!(!world.write(1).await);
        world.acknowledged = new_keys;
        world.check_data(&[3]).await;
    });
}

#[test]
fn the_first_write_after_each_choice_has_a_higher_revision_although_nobody_held_anything() {
    scenario(7, 3, async |world| {
        restore_third(world).await;
        world.acknowledged.clear();
        world.check_data(&[3]).await;
        world.start(&[1, 2]);
        world.pass(3 * SECOND).await;

        let revision =
            |world: &World, machine| world.coordinator(machine).unwrap().view().state.revision();
        for (chosen, other) in [(1, 3), (3, 1), (1, 3)] {
            let before = revision(world, other);
            offline::choose(world, chosen, MayServe).await.unwrap();
            let deadline = Instant::now() + 30 * SECOND;
            while !world.write(chosen).await {
                assert!(Instant::now() < deadline, "{}", world.describe());
                world.pass(SECOND / 100).await;
            }
            // The member that forwarded the write may apply it later.
            world.pass(SECOND / 4).await;
            let state = &world.coordinator(chosen).unwrap().view().state.clone();
            let written = quorate_core::internal::restore::last_write(state).revision;
            assert!(written > before.get(), "revision {written} follows {before}");
        }
    });
}

/// Lets the holders of a machine's cluster run until they have all three things. Returns their tokens.
async fn hold_all(
    world: &mut World,
    holders: &mut Holders,
    machine: u64,
) -> BTreeMap<Thing, Epoch> {
    let deadline = Instant::now() + 40 * SECOND;
    loop {
        assert!(Instant::now() < deadline, "{holders:?}\n{}", world.describe());
        world.pass(SECOND / 4).await;
        let Some(coordinator) = world.coordinator(machine) else { continue };
        holders.step(coordinator).await.unwrap();
        let held = holders.held(coordinator.cluster_id());
        if held.len() == Thing::ALL.len() {
            return held;
        }
    }
}

fn cluster_of(world: &World, machine: u64) -> ClusterId {
    world.coordinator(machine).unwrap().cluster_id()
}

/// Starts a cluster whose holders have all three things, and which has a write that the returned backup lacks.
async fn start_with_holders(world: &mut World, holders: &mut Holders) -> Source {
    world.start(&[1, 2, 3]);
    world.settle(&[1, 2, 3], &[]).await;
    holders::set_up(world.coordinator(1).unwrap()).await;
    hold_all(world, holders, 1).await;
    let backup = Box::new(world.coordinator(1).unwrap().view().state.clone());
    world.check_data(&[1, 2, 3]).await;
    world.has_replaced = true;
    Source::Backup(backup)
}

#[test]
fn tokens_and_revisions_rise_and_holders_take_turns_through_every_switch() {
    scenario(5, 3, async |world| {
        let mut holders = Holders::default();
        let backup = start_with_holders(world, &mut holders).await;
        let original = cluster_of(world, 1);
        world.crash(&[1, 2, 3]);
        let restored = offline::replace(world, 3, backup, false).await.unwrap();
        holders.note_made(restored);
        world.start(&[3]);
        let mut tokens = vec![hold_all(world, &mut holders, 3).await[&Thing::Lock]];

        // The majority has more data, and returns. It loses power while it waits, and the restored member is gone by then.
        world.start(&[1, 2]);
        holders.note_meeting(original, restored);
        world.until("the majority", |world| serves(world, 1)).await;
        world.crash(&[1, 2, 3]);
        world.start(&[1, 2]);
        tokens.push(hold_all(world, &mut holders, 1).await[&Thing::Lock]);

        world.start(&[3]);
        world.until("the restored member", |world| says(world, 3, "only cluster")).await;
        for (machine, chosen, other) in [(3, restored, original), (1, original, restored)] {
            offline::choose(world, machine, MayServe).await.unwrap();
            holders.note_meeting(chosen, other);
            tokens.push(hold_all(world, &mut holders, machine).await[&Thing::Lock]);
        }
        // A client of etcd's API sees only the revision.
        assert!(tokens.is_sorted_by_key(|token| token.revision), "{tokens:?}");
        assert!(tokens.is_sorted_by(|one, next| one.token() < next.token()), "{tokens:?}");
        world.check_data(&[1, 2]).await;
    });
}

#[test]
fn a_cluster_that_was_not_used_or_is_a_drill_disturbs_no_holder() {
    scenario(6, 3, async |world| {
        let mut holders = Holders::default();
        let backup = start_with_holders(world, &mut holders).await;
        let held = hold_all(world, &mut holders, 1).await;
        world.isolate(&[3]);
        world.crash(&[3]);
        offline::replace(world, 3, backup, false).await.unwrap();
        world.start(&[3]);
        while !serves(world, 3) {
            hold_all(world, &mut holders, 1).await;
        }
        world.network.heal();
        for _ in 0..40 {
            assert_eq!(hold_all(world, &mut holders, 1).await, held);
        }
        assert!(says(world, 3, "has no write that the other lacks"), "{}", world.describe());

        // The cluster is recovered on machine 1, and gives up machine 3, which then hosts a drill.
        let live_backup = Box::new(world.coordinator(1).unwrap().view().state.clone());
        world.crash(&[1, 2, 3]);
        offline::replace(world, 1, Source::Survivor, false).await.unwrap();
        world.start(&[1]);
        let held = hold_all(world, &mut holders, 1).await;
        let own_backup = Box::new(world.coordinator(1).unwrap().view().state.clone());
        world.config(3).seeds.as_mut().unwrap().addresses = vec![address(3)];
        for backup in [own_backup, live_backup] {
            world.crash(&[3]);
            offline::replace(world, 3, Source::Backup(backup), false).await.unwrap();
            world.start(&[3]);
            for _ in 0..40 {
                assert_eq!(hold_all(world, &mut holders, 1).await, held);
                world.write(3).await;
            }
            assert!(world.write(3).await && world.write(1).await, "{}", world.describe());
        }
    });
}
