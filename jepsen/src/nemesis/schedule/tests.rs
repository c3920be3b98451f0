//! Tests of the schedule.

use std::collections::BTreeSet;

use super::*;

fn schedule(seed: u64, nodes: u64, classes: &[FaultClass]) -> Schedule {
    let nodes = (1..=nodes).map(MemberId).collect();
    let spare = Some(MemberId(9));
    Schedule::new(seed, nodes, spare, classes, Duration::from_secs(60))
}

fn play(schedule: &mut Schedule, count: usize) -> Vec<Injection> {
    (0..count).filter_map(|_| schedule.next(Some(MemberId(2)), &[])).collect()
}

fn real_classes() -> Vec<FaultClass> {
    FaultClass::ALL.into_iter().filter(|class| !class.kinds(5).is_empty()).collect()
}

/// The first fault of this kind.
fn met(kind: FaultKind) -> Injection {
    let mut schedule = schedule(5, 5, &[kind.class()]);
    play(&mut schedule, 20).into_iter().find(|fault| fault.kind == kind).unwrap()
}

#[test]
fn equal_seeds_give_equal_faults() {
    let classes = [FaultClass::Partition, FaultClass::Kill];
    let one = play(&mut schedule(7, 5, &classes), 40);
    assert_eq!(one, play(&mut schedule(7, 5, &classes), 40));
    assert_ne!(one, play(&mut schedule(8, 5, &classes), 40));
}

#[test]
fn classes_take_turns_and_begin_with_the_leader() {
    let faults = play(&mut schedule(1, 5, &[FaultClass::Partition, FaultClass::Kill]), 4);
    let names: Vec<String> = faults.iter().map(|fault| fault.kind.to_string()).collect();
    assert_eq!(names[0], "partition:leader_minority");
    assert_eq!(names[1], "kill:leader");
    assert!(names[2].starts_with("partition:"));
    assert!(names[3].starts_with("kill:"));
    assert_eq!(
        (&faults[1].effect, faults[1].nodes.as_slice()),
        (&Effect::Kill, &[MemberId(2)][..])
    );
}

#[test]
fn the_first_wipe_follows_the_first_fault_of_every_other_class() {
    use FaultClass::{Kill, Pause, Wipe};
    let faults = play(&mut schedule(1, 3, &[Wipe, Pause, Kill]), 4);
    let classes: Vec<FaultClass> = faults.iter().map(|fault| fault.kind.class()).collect();
    assert_eq!(classes, [Pause, Kill, Wipe, Pause]);
}

#[test]
fn every_kind_comes_once_before_any_comes_again() {
    for nodes in [3, 5] {
        let classes = real_classes();
        let kinds: usize = classes.iter().map(|class| class.kinds(5).len()).sum();
        let faults = play(&mut schedule(3, nodes, &classes), 7 * kinds);
        for class in &classes {
            let expected = class.kinds(usize::try_from(nodes).unwrap());
            let met: BTreeSet<FaultKind> = faults
                .iter()
                .map(|fault| fault.kind)
                .filter(|kind| expected.contains(kind))
                .take(expected.len())
                .collect();
            assert_eq!(met.len(), expected.len(), "{}", class.name());
        }
    }
}

#[test]
fn a_cluster_grows_and_shrinks_before_anything_comes_again() {
    for (seed, nodes) in (0..40).flat_map(|seed| [(seed, 3), (seed, 5)]) {
        let faults = play(&mut schedule(seed, nodes, &[FaultClass::Membership]), 3);
        let kinds: Vec<String> = faults.iter().map(|fault| fault.kind.to_string()).collect();
        let expected = ["membership:replace_leader", "membership:grow", "membership:shrink"];
        assert_eq!(kinds, expected, "{nodes} nodes, seed {seed}");
    }
}

#[test]
fn targets_have_their_size() {
    let faults = play(&mut schedule(1, 5, &[FaultClass::Pause]), 4);
    for fault in faults {
        let expected = match fault.kind {
            FaultKind::Pause(Target::Majority) => 3,
            FaultKind::Pause(Target::All) => 5,
            _ => 1,
        };
        assert_eq!(fault.nodes.len(), expected, "{}", fault.kind);
    }
}

#[test]
fn every_second_fault_of_a_class_can_outlast_a_session() {
    let mut schedule = schedule(1, 3, &FaultClass::OF_SERVICE).embedded(true);
    let long: Vec<_> = play(&mut schedule, 8).iter().map(|it| it.stays.as_secs() > 10).collect();
    assert_eq!(long, [false, false, true, false, true, true, false, true]);
}

#[test]
fn without_classes_there_are_no_faults() {
    assert_eq!(schedule(1, 3, &[]).next(None, &[]), None);
}

#[test]
fn every_first_fault_of_a_class_that_can_hits_the_leader() {
    for class in real_classes() {
        let fault = &play(&mut schedule(4, 5, &[class]), 1)[0];
        let spares_leader = class == FaultClass::SlowFollower;
        assert_ne!(
            fault.nodes.contains(&MemberId(2)),
            spares_leader,
            "{}: {}",
            fault.kind,
            fault.detail
        );
        assert!(!fault.detail.is_empty(), "{}", fault.kind);
    }
}

#[test]
fn what_excludes_each_other_does_not_meet() {
    let mut schedule = schedule(1, 5, &[FaultClass::Disk, FaultClass::Power, FaultClass::Kill]);
    for _ in 0..20 {
        let fault = schedule.next(None, &[FaultClass::Disk]).unwrap();
        assert_eq!(fault.kind.class(), FaultClass::Kill);
    }
    assert_eq!(schedule.next(None, &[FaultClass::Disk, FaultClass::Kill]), None);
}

#[test]
fn clocks_move_the_way_that_their_name_says() {
    let moved = |motion| met(FaultKind::Clock(motion)).effect;
    assert!(matches!(moved(Motion::Forward), Effect::Step(by) if by > 0));
    assert!(matches!(moved(Motion::Back), Effect::Step(by) if by < 0));
    assert!(matches!(moved(Motion::Strobe), Effect::Strobe(by) if by > 0));
    let step = met(FaultKind::Clock(Motion::LeaderStep));
    assert_eq!(step.nodes, [MemberId(2)]);
}

#[test]
fn barriers_fail_or_are_slow_for_as_many_as_their_name_says() {
    let hit = |barrier| {
        let fault = met(FaultKind::SlowDisk(barrier));
        (fault.effect, fault.nodes.len())
    };
    let slow = |ms| Effect::SlowBarriers(Duration::from_millis(ms));
    assert_eq!(hit(Barrier::SlowLeader), (slow(300), 1));
    assert_eq!(hit(Barrier::SlowMajority), (slow(100), 3));
    assert_eq!(hit(Barrier::FailLeader), (Effect::FailingBarriers, 1));
    assert_eq!(hit(Barrier::FailOne), (Effect::FailingBarriers, 1));
    assert_eq!(hit(Barrier::FailMajority), (Effect::FailingBarriers, 3));
}

#[test]
fn members_come_from_the_spare_host_and_go_one_at_a_time() {
    let changed = |change| {
        let fault = met(FaultKind::Membership(change));
        (fault.effect, fault.nodes.len())
    };
    let come = |hosts: &[u64]| Effect::Members(hosts.iter().copied().map(MemberId).collect());
    assert_eq!(changed(Change::Grow), (come(&[9]), 0));
    assert_eq!(changed(Change::Shrink), (come(&[]), 1));
    assert_eq!(changed(Change::Replace), (come(&[9]), 1));
    assert_eq!(met(FaultKind::Membership(Change::Grow)).hosts(), [MemberId(9)]);
    assert_eq!(met(FaultKind::Membership(Change::Replace)).hosts().len(), 2);
    assert_eq!(met(FaultKind::Membership(Change::ReplaceLeader)).nodes, [MemberId(2)]);
}

#[test]
fn everybody_is_restarted_once_and_leadership_plays_between_two() {
    let mut rolling = met(FaultKind::Restart(Order::Rolling)).nodes;
    rolling.sort_unstable();
    assert_eq!(rolling, (1..=5).map(MemberId).collect::<Vec<_>>());
    let two = met(FaultKind::Transfer(Storm::PingPong)).nodes;
    assert!(two.len() == 2 && two.contains(&MemberId(2)) && two[0] != two[1], "{two:?}");
    assert_eq!(met(FaultKind::Transfer(Storm::Random)).nodes.len(), 5);
}

#[test]
fn what_is_full_cut_off_late_or_under_stress_has_its_size() {
    let size = |kind| met(kind).nodes.len();
    assert_eq!(size(FaultKind::Disk(Target::Majority)), 3);
    assert_eq!(size(FaultKind::Power(Target::All)), 5);
    assert_eq!(size(FaultKind::Delay(Lag::Leader)), 1);
    assert_eq!(size(FaultKind::Delay(Lag::Jitter)), 5);
    assert_eq!(size(FaultKind::Compact(Stress::LagOne)), 1);
    assert_eq!(size(FaultKind::Compact(Stress::KillAll)), 5);
}

#[test]
fn faults_that_test_liveness_outlast_its_bound() {
    let classes = [FaultClass::Links, FaultClass::HungDisk, FaultClass::Dns];
    for fault in play(&mut schedule(1, 5, &classes), 20) {
        assert!(fault.stays > crate::check::liveness::BOUND, "{}", fault.kind);
    }
}

#[test]
fn only_a_member_that_restarts_without_lookups_need_not_serve() {
    for outage in [Outage::Fail, Outage::Missing, Outage::Hang] {
        let fault = met(FaultKind::Dns(outage));
        assert_eq!((fault.effect.impairs(5), fault.nodes), (None, vec![MemberId(2)]));
    }
    assert_eq!(met(FaultKind::Dns(Outage::Slow)).effect.impairs(5), Some(Impairment::default()));
}

#[test]
fn a_service_without_pauses_still_begins_with_a_fault_that_outlasts_a_session() {
    let mut schedule = schedule(1, 3, &[FaultClass::Kill]).embedded(true);
    assert!(play(&mut schedule, 1)[0].stays.as_secs() > 10);
}

fn of_program(seed: u64) -> Schedule {
    let classes = [FaultClass::Partition, FaultClass::Kill, FaultClass::Pause];
    let mut schedule = schedule(seed, 3, &classes).with_workers(&[4, 5, 6].map(MemberId));
    schedule.require_opening();
    schedule
}

#[test]
fn a_program_meets_lost_responses_before_any_fault_leaves_unknown_outcomes() {
    let mut schedule = of_program(1);
    let mut opening = Vec::new();
    while schedule.has_required() {
        opening.extend(play(&mut schedule, 1));
    }
    let kinds: Vec<String> = opening.iter().map(|it| it.kind.to_string()).collect();
    assert_eq!(
        kinds,
        [
            "partition:lost_response",
            "partition:lost_peer_response",
            "partition:worker",
            "kill:worker",
            "pause:worker",
            "kill:outage",
            "kill:worker",
            "partition:with_coordinator",
            "kill:held_write"
        ]
    );
    assert_eq!(opening[5].nodes, [1, 2, 3].map(MemberId));
    assert!(opening[5].stays > Duration::from_secs(10));
    assert_eq!(opening[6].aim.as_ref().unwrap().moment, workers::Moment::Release);

    schedule.require(FaultClass::Pause);
    assert!(play(&mut schedule, 1)[0].aim.as_ref().unwrap().outlasts_session);
    assert!(!schedule.has_required());
}

#[test]
fn no_scenario_kills_a_copy_unless_the_run_has_that_class() {
    let mut schedule =
        schedule(1, 3, &[FaultClass::Partition]).with_workers(&[4, 5, 6].map(MemberId));
    schedule.require_opening();
    let kinds: Vec<String> = play(&mut schedule, 15).iter().map(|it| it.kind.to_string()).collect();
    assert!(kinds.iter().all(|kind| kind.starts_with("partition:")), "{kinds:?}");
    assert_eq!(kinds.iter().filter(|kind| kind.ends_with(":lost_response")).count(), 2);
}

#[test]
fn a_seed_repeats_the_aims() {
    assert_eq!(play(&mut of_program(1), 40), play(&mut of_program(1), 40));
    assert_ne!(play(&mut of_program(1), 40), play(&mut of_program(2), 40));
}

#[test]
fn an_embedded_leader_keeps_no_voter_in_its_minority() {
    let mut schedule = schedule(5, 5, &[FaultClass::Partition]).embedded(true);
    let first = play(&mut schedule, 1).remove(0);
    assert_eq!(first.kind, FaultKind::Partition(Shape::LeaderMinority));
    assert_eq!(first.detail, "{2} | {1,3,4,5}");
}
