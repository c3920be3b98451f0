//! The definitions of settings, and the life of one that was added after the first release.

use super::*;
use crate::{
    Command, Key, KeyRange, Operation, Reason, Stamp, State, Transaction, apply,
    fixtures::{accept, empty_state, name, put},
    internal::setting_table,
    store::checkpoint::Builder,
};

const ADDED: &str = "example_items_max";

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
    let settings = SettingTable::default();
    for definition in SETTINGS {
        let name = Name::new(definition.name).unwrap();
        assert_eq!(settings.get(&name), Some(definition.default));
        assert!((definition.min..=definition.max).contains(&definition.default), "{name}");
        assert!(!definition.description.is_empty() && definition.description.ends_with('.'));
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
fn added_settings_have_a_known_level_and_section() {
    for (added, section) in ADDED_SECTIONS {
        assert!(definition(&name(added)).unwrap().since <= Level::NEWEST, "{added}");
        assert!(SECTIONS.iter().any(|(_, known)| known == section), "{added}");
    }
}

#[test]
fn an_added_setting_is_listed_and_has_its_section() {
    let listed = SETTINGS.iter().find(|setting| setting.name == ADDED).unwrap();
    assert_eq!((listed.default, listed.min, listed.max), (20, 1, 100));
    assert_eq!(section_of(ADDED), Some("resources"));
}

#[test]
fn an_added_setting_needs_its_level_and_a_valid_value() {
    assert_eq!(put_added("7").since(), Level::new(9));
    assert_eq!(rejection(&mut empty_state(), &put_added("7")), Reason::LevelTooLow);
    for text in ["0", "101", "07", "many"] {
        assert_eq!(rejection(&mut newest_state(), &put_added(text)), Reason::InvalidField);
    }
}

#[test]
fn an_added_setting_changes_the_table_but_not_the_released_view() {
    let mut state = newest_state();
    assert_eq!(setting_table(&state).example_items_max, 20);
    accept(&mut state, &put_added("7"));
    let table = setting_table(&state);
    assert_eq!((table.example_items_max, table.get(&name(ADDED))), (7, Some(7)));
    assert_ne!(*table, SettingTable::default());
    assert_eq!(*state.settings(), Settings::default());
    assert_eq!(state.check(), Ok(()));

    let range = KeyRange::Single(Key::setting(&name(ADDED)));
    let success = vec![Operation::Delete { range, return_previous: false }];
    accept(&mut state, &Command::Transaction(Transaction { success, ..Transaction::default() }));
    assert_eq!(*setting_table(&state), SettingTable::default());
}

#[test]
fn an_added_setting_survives_a_checkpoint() {
    let mut state = newest_state();
    accept(&mut state, &put_added("7"));
    let mut builder = Builder::new(state.summary()).at_level(state.level());
    for (key, record) in state.clone().into_records() {
        builder.record(key, record).unwrap();
    }
    for event in state.history().from(state.history().oldest()) {
        builder.event(event.clone()).unwrap();
    }
    assert_eq!(setting_table(&builder.finish().unwrap()).example_items_max, 7);
}

#[test]
fn the_released_struct_has_no_added_field() {
    assert_eq!(size_of::<Settings>(), 76 * size_of::<u64>());
}
