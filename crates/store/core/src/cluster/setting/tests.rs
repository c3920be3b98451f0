//! The definitions of settings, and the life of one that was added after the first release.

use super::*;
use crate::{
    Command, Key, KeyRange, Operation, Reason, Stamp, State, Transaction, apply,
    fixtures::{accept, empty_state, name, put},
    store::checkpoint::Builder,
};

const ADDED: &str = "partition_link_avoidance";

fn put_added(value: &str) -> Command {
    put(Key::setting(&name(ADDED)), Record::Setting(value.into()))
}

fn rejection(state: &mut State, command: &Command) -> Reason {
    apply(state, Stamp::at(1), command).outcome.result.unwrap_err().reason
}

fn newest_state() -> State {
    let mut state = empty_state();
    accept(&mut state, &Command::RaiseLevel { to: Level::NEWEST });
    state
}

#[test]
fn definitions_are_sorted_and_consistent() {
    assert!(SETTINGS.is_sorted_by(|a, b| a.name < b.name));
    let settings = Settings::default();
    for definition in SETTINGS {
        let name = Name::new(definition.name).unwrap();
        assert_eq!(settings.get(&name), Some(definition.default));
        assert!((definition.min..=definition.max).contains(&definition.default), "{name}");
        assert!(!definition.description.is_empty() && definition.description.ends_with('.'));
    }
}

#[test]
fn every_setting_takes_the_unit_that_its_name_promises_and_no_other() {
    for SettingDefinition { name, unit, max, .. } in SETTINGS {
        let parse = |text| unit.parse(text).ok();
        assert_eq!(parse("1"), Some(1));
        assert_eq!(parse("true"), (*max <= 2).then_some(1), "{name}");
        assert_eq!(parse("2 MiB"), name.contains("bytes").then_some(2 << 20), "{name}");
        assert_eq!(parse("2s"), name.contains("_ms").then_some(2_000), "{name}");
    }
}

#[test]
fn text_has_one_form() {
    let definition = definition(&Name::new("value_bytes_max").unwrap()).unwrap();
    assert_eq!(definition.parse("1024"), Ok(1024));
    for text in ["", "+1024", "01024", " 1024", "1_024", "-1", "1k", "१"] {
        assert_eq!(definition.parse(text), Err(InvalidSetting::NotANumber), "{text}");
    }
    for text in ["0", "16777217", "99999999999999999999999"] {
        let bounds = InvalidSetting::OutOfBounds { min: 1, max: 16 * MIB };
        assert_eq!(definition.parse(text), Err(bounds), "{text}");
    }
}

#[test]
fn every_setting_has_a_known_level() {
    for setting in SETTINGS {
        assert!(setting.since <= Level::NEWEST, "{}", setting.name);
    }
}

#[test]
fn an_added_setting_needs_its_level_and_a_valid_value() {
    assert_eq!(put_added("0").since(), Level::new(10));
    assert_eq!(rejection(&mut empty_state(), &put_added("0")), Reason::LevelTooLow);
    for text in ["2", "01", "many"] {
        assert_eq!(rejection(&mut newest_state(), &put_added(text)), Reason::InvalidField);
    }
}

#[test]
fn an_added_setting_is_in_effect_until_it_is_deleted() {
    let mut state = newest_state();
    assert_eq!(state.settings().partition_link_avoidance, 1);
    accept(&mut state, &put_added("0"));
    let table = state.settings();
    assert_eq!((table.partition_link_avoidance, table.get(&name(ADDED))), (0, Some(0)));
    assert_eq!(state.check(), Ok(()));

    let range = KeyRange::Single(Key::setting(&name(ADDED)));
    let success = vec![Operation::Delete { range, return_previous: false }];
    accept(&mut state, &Command::Transaction(Transaction { success, ..Transaction::default() }));
    assert_eq!(*state.settings(), Settings::default());
}

#[test]
fn an_added_setting_survives_a_checkpoint() {
    let mut state = newest_state();
    accept(&mut state, &put_added("0"));
    let mut builder = Builder::new(state.summary()).at_level(state.level());
    for (key, record) in state.clone().into_records() {
        builder.record(key, record).unwrap();
    }
    for event in state.history().from(state.history().oldest()) {
        builder.event(event.clone()).unwrap();
    }
    assert_eq!(builder.finish().unwrap().settings().partition_link_avoidance, 0);
}

#[test]
fn an_upgraded_cluster_gets_the_defaults_of_a_new_one_and_keeps_what_was_chosen() {
    let chosen = Key::setting(&name("split_enabled"));
    let mut state = empty_state();
    accept(&mut state, &put(chosen.clone(), Record::Setting("0".into())));
    accept(&mut state, &Command::RaiseLevel { to: Level::new(12) });
    let before = state.settings();
    assert_eq!((before.balance_interval_ms, before.partition_crash_backoff), (10_000, 2));

    accept(&mut state, &Command::RaiseLevel { to: Level::NEWEST });
    assert_eq!(*state.settings(), Settings { split_enabled: 0, ..Settings::default() });
    assert_eq!(state.check(), Ok(()));

    let range = KeyRange::Single(chosen);
    let success = vec![Operation::Delete { range, return_previous: false }];
    accept(&mut state, &Command::Transaction(Transaction { success, ..Transaction::default() }));
    assert_eq!(state.settings(), newest_state().settings());
}
