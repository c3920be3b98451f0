//! A clock that was ahead of the time of day and is set back.

use proptest::prelude::*;
use quorate_core::{
    AlertContent, AlertId, AllocationId, AllocationState, Command, Key, Level, Preemption, Reason,
    Record, Revision, Revocation, Severity, Stamp, State, apply, apply_request,
    fixtures::{empty_state, every_kind, name, put},
};

use crate::{
    generate::{IDENTITY, Step, steps},
    store::checkpoint::Pieces,
};

const HOUR_MS: u64 = 3_600_000;
const NOW_MS: u64 = 1_700_000_000_000;

fn back(to_ms: u64) -> Command {
    Command::SetClockBack { to_ms }
}

fn run(state: &mut State, time_ms: u64, command: &Command) -> Revision {
    let applied = apply(state, Stamp::at(time_ms), command);
    applied.outcome.result.unwrap();
    assert_eq!(state.check(), Ok(()));
    applied.outcome.revision
}

/// A state with a record of every kind, at a level at which the clock can be set back.
fn raised() -> State {
    let mut state = every_kind();
    run(&mut state, NOW_MS, &Command::RaiseLevel { to: Level::NEWEST });
    state
}

#[test]
fn the_released_level_does_not_set_its_clock_back() {
    let mut state = empty_state();
    run(&mut state, 7, &Command::OpenSession { ttl_ms: 10_000, label: String::new() });
    let before = state.time_ms();
    let refused = apply(&mut state, Stamp::at(0), &back(1)).outcome.result.unwrap_err();
    assert_eq!((refused.reason, state.time_ms()), (Reason::LevelTooLow, before));
}

#[test]
fn a_clock_that_is_not_ahead_stays() {
    let mut state = raised();
    let before = (state.revision(), state.hash());
    run(&mut state, 0, &back(NOW_MS));
    run(&mut state, 0, &back(NOW_MS + 1));
    assert_eq!((state.revision(), state.hash()), before);
}

#[test]
fn what_began_in_the_future_begins_now_and_what_is_due_keeps_its_time() {
    let mut state = raised();
    let (id, _) = state.all::<quorate_core::Allocation>().next().unwrap();
    let ahead_ms = NOW_MS + 87_600 * HOUR_MS;
    run(&mut state, ahead_ms, &Command::GrantAllocations { ids: vec![id.clone()] });
    let epoch = state.allocation(&id).unwrap().grant().unwrap().epoch;
    let why = Preemption { request: id.clone(), tenant: name("t"), resource: name("gpu") };
    let revocation = Revocation { id: id.clone(), epoch, why };
    run(&mut state, ahead_ms, &Command::RevokeAllocations { revocations: vec![revocation] });
    let raised = AlertContent { severity: Severity::Warning, message: "m".into(), value: 1 };
    let alert = AlertId { check: name("late"), subject: "s".into() };
    let raise = vec![(alert.clone(), raised)];
    run(&mut state, ahead_ms, &Command::SetAlerts { raise, clear: vec![] });
    let times = |state: &State, id: &AllocationId| match &state.allocation(id).unwrap().state {
        AllocationState::Revoking { grant, until_ms, .. } => (grant.at_ms, *until_ms),
        other => panic!("{other:?}"),
    };
    let grace_ms = times(&state, &id).1 - ahead_ms;

    run(&mut state, NOW_MS + 7, &back(NOW_MS + 5));
    assert_eq!(state.time_ms(), NOW_MS + 5);
    assert_eq!(times(&state, &id), (NOW_MS + 5, NOW_MS + 5 + grace_ms));
    assert_eq!(state.alerts().find(|(it, _)| *it == alert).unwrap().1.since_ms, NOW_MS + 5);
}

/// Changes from the time when the clock was ahead are not kept until that time has come.
#[test]
fn the_history_forgets_by_the_clock_that_is_right() {
    let mut state = raised();
    let entry = |value: &'static str| put(Key::entry("k"), Record::Entry(value.into()));
    let ahead = run(&mut state, NOW_MS + 2 * HOUR_MS, &entry("ahead"));
    run(&mut state, NOW_MS, &back(NOW_MS));
    let first = run(&mut state, NOW_MS + 1, &entry("right"));
    assert!(state.history().get(ahead).is_some(), "it is not too old");
    run(&mut state, NOW_MS + 1 + HOUR_MS, &entry("last in time"));
    assert!(state.history().get(ahead).is_some());
    run(&mut state, NOW_MS + 2 + HOUR_MS, &entry("later"));
    assert_eq!(state.history().get(ahead), None);
    assert_eq!(state.history().get(first), None);
}

proptest! {
    #![proptest_config(crate::cases(64))]

    /// Whoever starts from a checkpoint has the same state and the same history as the others.
    #[test]
    fn all_members_agree_after_their_clock_was_set_back(
        steps in steps(40),
        backs in prop::collection::vec((0..40_usize, 0..2_000_u64), 1..5),
        split in 0..40_usize,
    ) {
        let mut state = State::new(IDENTITY);
        apply(&mut state, Stamp::at(0), &Command::RaiseLevel { to: Level::NEWEST });
        let mut restarted = state.clone();
        for (at, step) in steps.iter().enumerate() {
            if at == split {
                restarted = Pieces::of(&state).stored().build_at(state.level()).unwrap();
            }
            for (_, to_ms) in backs.iter().filter(|(before, _)| *before == at) {
                for state in [&mut state, &mut restarted] {
                    apply(state, Stamp::at(0), &back(*to_ms)).outcome.result.unwrap();
                    prop_assert!(state.time_ms() <= *to_ms);
                    prop_assert_eq!(state.check(), Ok(()));
                }
            }
            let (logged, _) = Step::run(step, &mut state);
            apply_request(&mut restarted, logged.at, &logged.request);
            prop_assert_eq!(state.check(), Ok(()), "after {:?}", logged.request);
            prop_assert_eq!(state.summary(), restarted.summary());
        }
    }
}
