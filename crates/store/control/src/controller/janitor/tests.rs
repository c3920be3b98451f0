//! What the janitor removes, look by look, on states in memory.

use quorate_core::{
    ApplyNetwork, Level, NetworkSpec, PartitionPolicy, Process, Reply, SessionId, SetCommand,
    Stamp, apply,
    fixtures::{create_named_set, empty_state, name, register_member, register_worker},
};

use super::*;

const DAY_MS: u64 = 86_400_000;

fn run_at(state: &mut State, time_ms: u64, command: &Command) -> Reply {
    let applied = apply(state, Stamp::at(time_ms), command);
    assert_eq!(state.check(), Ok(()));
    applied.outcome.result.unwrap()
}

fn run(state: &mut State, command: &Command) -> Reply {
    run_at(state, 1, command)
}

fn newest_state() -> State {
    let mut state = empty_state();
    run(&mut state, &Command::RaiseLevel { to: Level::NEWEST });
    state
}

fn worker(state: &mut State, text: &str) -> SessionId {
    register_worker(state, text).session
}

/// Runs the first pass of a new leader, and counts its commands.
fn pass(state: &mut State, unix_ms: u64) -> usize {
    let now = Now { elapsed_ms: 0, unix_ms };
    let acts = Janitor.plan(state, &Strategies::builtin(), now).unwrap();
    acts.into_iter().map(|act| run(state, &act.command)).count()
}

#[test]
fn a_worker_is_removed_a_day_after_its_death_whoever_leads() {
    let mut state = newest_state();
    let lost = worker(&mut state, "lost");
    worker(&mut state, "alive");
    run_at(&mut state, 1_000, &Command::CloseSession { id: lost });
    assert_eq!(pass(&mut state, 999 + DAY_MS), 0);
    assert_eq!(pass(&mut state, 1_000 + DAY_MS), 1);
    assert!(state.worker(&name("lost")).is_none());
    assert_eq!(pass(&mut state, 3 * DAY_MS), 0);
    assert!(state.worker(&name("alive")).is_some());
}

#[test]
fn a_worker_that_came_back_counts_from_its_last_death() {
    let mut state = newest_state();
    let session = worker(&mut state, "w");
    run(&mut state, &Command::CloseSession { id: session });
    let session = worker(&mut state, "w");
    run_at(&mut state, DAY_MS, &Command::CloseSession { id: session });
    assert_eq!(pass(&mut state, 2 * DAY_MS - 1), 0);
    assert_eq!(pass(&mut state, 2 * DAY_MS), 1);
}

#[test]
fn a_worker_without_a_time_of_death_counts_from_the_start_of_the_coordinator() {
    let mut state = empty_state();
    let session = worker(&mut state, "w");
    run(&mut state, &Command::CloseSession { id: session });
    assert_eq!(pass(&mut state, 2 * DAY_MS), 0);
    let now = Now { elapsed_ms: DAY_MS, unix_ms: 2 * DAY_MS };
    assert_eq!(Janitor.plan(&state, &Strategies::builtin(), now).unwrap().len(), 1);
}

#[test]
fn a_worker_that_dies_after_its_set_was_deleted_is_removed_in_the_next_pass() {
    let mut state = newest_state();
    let sessions = ["kept", "deleted"].map(|set| {
        create_named_set(&mut state, set, 1);
        register_member(&mut state, set, "w", None).session
    });
    run(&mut state, &Command::Set(SetCommand::Delete(name("deleted"))));
    assert_eq!(pass(&mut state, 100), 0);
    for id in sessions {
        run(&mut state, &Command::CloseSession { id });
    }
    assert_eq!(pass(&mut state, 100), 1);
    assert!(state.worker(&name("deleted.w")).is_none());
}

#[test]
fn a_pass_removes_all_workers_that_are_due_however_many_have_died() {
    let mut state = newest_state();
    for at in 0..250 {
        let session = worker(&mut state, &format!("w{at:03}"));
        run(&mut state, &Command::CloseSession { id: session });
    }
    assert_eq!(pass(&mut state, 2 * DAY_MS), 250);
    assert_eq!(pass(&mut state, 2 * DAY_MS), 0);
}

#[test]
fn nobody_waits_for_a_worker_that_is_gone() {
    let mut state = empty_state();
    let session = worker(&mut state, "w");
    let spec = NetworkSpec {
        processes: vec![Process::new(name("p"), "c")],
        connections: Vec::new(),
        policy: PartitionPolicy {
            partitions: 1,
            strategy: name("any"),
            ..PartitionPolicy::default()
        },
        connection: quorate_core::ConnectionPolicy::default(),
    };
    let network = ApplyNetwork { name: name("net"), spec, assignment: vec![0], basis: None };
    run(&mut state, &Command::ApplyNetwork(network));
    let id = PartitionId::new(name("net"), 0);
    let moves = vec![(id.clone(), Some(name("w")))];
    run(&mut state, &Command::MovePartitions { moves, basis: Basis::default() });
    assert_eq!(pass(&mut state, 0), 0);
    run(&mut state, &Command::LeaveWorker { name: name("w"), session: Some(session) });
    assert_eq!(state.partition(&id).unwrap().target, Some(name("w")));
    assert_eq!(pass(&mut state, 1), 1);
    assert_eq!(state.partition(&id).unwrap().target, None);
    assert_eq!(pass(&mut state, 2), 0);
}

#[test]
fn settings_hold_it_back() {
    assert_eq!(Janitor::held(&Settings::default()), None);
    let disabled = Settings { janitor_enabled: 0, ..Settings::default() };
    assert_eq!(Janitor::held(&disabled), Some(HoldReason::Disabled));
}
