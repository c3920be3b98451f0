//! The level in force, whatever else happens.

use proptest::prelude::*;
use quorate_core::{
    Command, Kind, Level, Stamp, State, apply,
    base::{codec, level::LEVELS},
};

use crate::{
    generate::{IDENTITY, Step, run, steps},
    store::checkpoint::Pieces,
};

/// Applies a command that raises the level. Its only changes are the links of existing connections.
fn raise(state: &mut State, to: Level) {
    let before = state.clone();
    let applied = apply(state, Stamp::at(0), &Command::RaiseLevel { to });
    assert!(applied.outcome.result.is_ok());
    let mut changes = applied.event.iter().flat_map(|it| &it.changes);
    assert!(changes.all(|it| it.key.kind == Kind::Link && it.previous.is_none()));
    assert_eq!(state.level(), before.level().max(to), "it never falls");
    assert_eq!(state.revision() == before.revision(), applied.event.is_none());
    assert!(
        state
            .changed_since(&before)
            .iter()
            .all(|key| key.kind == Kind::Link || key.text() == "upgraded:")
    );
    assert_eq!(state.hash() == before.hash(), state.level() == before.level());
}

fn level() -> impl Strategy<Value = Level> {
    prop::sample::select(LEVELS).prop_map(|(level, _)| level)
}

/// Applies steps, and some of the raises in between.
fn run_with(steps: &[Step], raises: &[(usize, Level)]) -> State {
    let mut state = State::new(IDENTITY);
    for (at, step) in steps.iter().enumerate() {
        for (_, to) in raises.iter().filter(|(before, _)| *before == at) {
            raise(&mut state, *to);
        }
        step.run(&mut state);
    }
    state
}

proptest! {
    #![proptest_config(crate::cases(64))]

    /// Members of both kinds agree as long as the level is the released one: nothing but the level
    /// tells a state of this build from one that knows no levels. What follows is applied by newer rules.
    #[test]
    fn the_level_alone_changes_the_hash(steps in steps(30), to in level()) {
        let (plain, _) = run(&steps);
        prop_assert_eq!(plain.level(), Level::OLDEST);
        let mut raised = plain.clone();
        raise(&mut raised, to);
        prop_assert_eq!(plain.len() + raised.records_of(Kind::Link).count(), raised.len());
        prop_assert_eq!(plain.hash() == raised.hash(), to == Level::OLDEST);
    }

    #[test]
    fn a_checkpoint_has_the_level(steps in steps(20), raises in prop::collection::vec((0..20_usize, level()), 0..4)) {
        let state = run_with(&steps, &raises);
        let pieces = Pieces::of(&state).stored();
        let again = pieces.clone().build_at(state.level()).unwrap();
        prop_assert_eq!((again.level(), again.hash()), (state.level(), state.hash()));
        // Taken for one of the released level it is refused, unless it is.
        prop_assert_eq!(pieces.build().is_ok(), state.level() == Level::OLDEST);
        let restored = again.restored(IDENTITY);
        prop_assert_eq!(restored.level(), state.level());
    }

    #[test]
    fn what_the_first_release_knows_is_written_as_it_wrote_it(steps in steps(20)) {
        for logged in run(&steps).1 {
            let command = &logged.request.command;
            prop_assert_eq!(command.since(), Level::OLDEST);
            let bytes = codec::encode_at(command.since(), &logged.request);
            prop_assert_eq!(&bytes, &codec::encode(&logged.request));
            prop_assert_eq!(codec::level(&bytes), Some(Level::OLDEST));
        }
    }
}

#[test]
fn bytes_of_an_unknown_level_are_refused_by_name() {
    let next = Level::new(Level::NEWEST.get() + 1);
    let error = codec::decode::<u64>(&codec::encode_at(next, &7_u64)).unwrap_err().to_string();
    assert!(error.contains(&format!("written at feature level {next}")), "{error}");
}
