//! What becomes of workers that are down.

use super::*;
use crate::{
    Command, Level, Reason, RegisterWorker, Resources, SetCommand, Stamp, apply,
    fixtures::{
        accept, create_named_set, empty_state, name, open_session, put, register_member,
        register_worker,
    },
    store::work::visited,
};

fn state_with(level: Level, workers_max: &str) -> State {
    let mut state = empty_state();
    accept(&mut state, &Command::RaiseLevel { to: level });
    let setting = Key::setting(&name("workers_max"));
    accept(&mut state, &put(setting, Record::Setting(workers_max.into())));
    state
}

fn refusal(state: &mut State, worker: &str) -> Reason {
    let command = RegisterWorker {
        name: name(worker),
        session: open_session(state, worker),
        address: "w:1".into(),
        capacity: Resources::default(),
        labels: Default::default(),
    };
    let applied = apply(state, Stamp::at(1), &Command::RegisterWorker(command));
    applied.outcome.result.unwrap_err().reason
}

fn names(state: &State) -> Vec<String> {
    assert_eq!(state.check(), Ok(()));
    state.all::<Worker>().map(|(name, _)| name.to_string()).collect()
}

#[test]
fn a_new_worker_at_the_limit_replaces_the_one_that_is_down_the_longest() {
    let mut state = state_with(Level::NEWEST, "3");
    let [a, b, _] = ["a", "b", "c"].map(|worker| register_worker(&mut state, worker));
    assert_eq!(refusal(&mut state, "d"), Reason::LimitExceeded);
    accept(&mut state, &Command::CloseSession { id: b.session });
    accept(&mut state, &Command::CloseSession { id: a.session });

    register_worker(&mut state, "d");
    assert_eq!(names(&state), ["a", "c", "d"]);
    register_worker(&mut state, "a");
    assert_eq!(names(&state), ["a", "c", "d"]);
    assert_eq!(refusal(&mut state, "b"), Reason::LimitExceeded);
}

#[test]
fn a_log_of_level_12_replays_with_down_workers_counted() {
    let mut state = state_with(Level::new(12), "1");
    let a = register_worker(&mut state, "a");
    accept(&mut state, &Command::CloseSession { id: a.session });
    assert_eq!(refusal(&mut state, "b"), Reason::LimitExceeded);
}

#[test]
fn deleting_a_set_removes_only_its_own_down_workers() {
    let mut state = state_with(Level::NEWEST, "100");
    for set in ["s", "s.eu"] {
        create_named_set(&mut state, set, 1);
        register_member(&mut state, set, "live", None);
        let dead = register_member(&mut state, set, "dead", None);
        accept(&mut state, &Command::CloseSession { id: dead.session });
    }
    accept(&mut state, &Command::Set(SetCommand::Delete(name("s"))));
    assert_eq!(names(&state), ["s.eu.dead", "s.eu.live", "s.live"]);
}

#[test]
fn down_workers_of_one_service_are_read_as_one() {
    let mut state = state_with(Level::NEWEST, "100");
    create_named_set(&mut state, "s", 1);
    register_member(&mut state, "s", "live", None);
    for run in 0..50 {
        let dead = register_member(&mut state, "s", &format!("run-{run}"), None);
        accept(&mut state, &Command::CloseSession { id: dead.session });
    }

    let before = visited();
    assert_eq!(state.distinct_workers().count(), 2);
    assert_eq!(state.live_workers_of(&name("s")).count(), 1);
    assert!(visited() - before < 10);
    assert_eq!(state.down_workers_of(&name("s")).count(), 50);
}
