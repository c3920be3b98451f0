//! Definitions against the state: atomicity, validation and feature levels.

use super::*;
use crate::{
    ApplyNetwork, ApplyOutcome, Command, DescribedPartitions, Generation, Key, Reason, Record,
    Rejection, Reply, Stamp, State, apply,
    base::codec,
    fixtures::{accept, chain, empty_state, name, put},
    internal::{define_network, parse_options},
};

const OPTIONS: &str = r#"{"scale_target_ppm":6,"processes":{"p0":{"config":{"a":[0.1,"é"]},"attempts":5,"timeout_ms":7,"shards":"auto","state_ttl_ms":8}},"connections":{"p0":{"p1":{"port":"x","share":"key"}}},"dead_letter_overflow":"block"}"#;

fn at_level(level: u8) -> State {
    let mut state = empty_state();
    accept(&mut state, &Command::RaiseLevel { to: Level::new(level) });
    state
}

fn key() -> Key {
    Key::entry("networks/n/options")
}

fn define(state: &mut State, processes: u32, options: &str) -> Result<Reply, Rejection> {
    let basis = state.get(&Key::network(&name("n"))).map(|record| record.modified);
    let network = ApplyNetwork { basis, ..chain("n", processes) };
    let command = define_network(network, None, parse_options(options)?);
    let command = codec::decode(&codec::encode(&command)).unwrap();
    apply(state, Stamp::at(state.time_ms()), &command).outcome.result
}

fn set(state: &mut State, setting: &str, value: &str) {
    accept(state, &put(Key::setting(&name(setting)), Record::Setting(value.into())));
}

#[test]
fn spec_and_options_change_at_one_revision() {
    let mut state = at_level(8);
    let reply = |outcome, options_changed| {
        Ok(Reply::DefineNetwork { outcome, generation: Generation(1), options_changed })
    };
    assert_eq!(define(&mut state, 2, OPTIONS), reply(ApplyOutcome::Created, true));
    assert_eq!(state.get(&key()).unwrap().value, Record::Entry(OPTIONS.into()));
    assert_eq!(define(&mut state, 2, OPTIONS), reply(ApplyOutcome::Unchanged, false));
    assert_eq!(state.revision().get(), 1);
    assert_eq!(define(&mut state, 2, "{}"), reply(ApplyOutcome::Unchanged, true));
    assert!(state.get(&key()).is_none());
    assert_eq!(state.check(), Ok(()));
}

#[test]
fn the_choice_to_drop_failed_messages_is_stored_from_level_13() {
    let drops = r#"{"dead_letter_overflow":"drop"}"#;
    assert_eq!(define(&mut at_level(12), 2, drops).unwrap_err().reason, Reason::LevelTooLow);
    let mut state = at_level(13);
    define(&mut state, 2, drops).unwrap();
    assert_eq!(state.get(&key()).unwrap().value, Record::Entry(drops.into()));
    assert!(parse_options(r#"{"dead_letter_overflow":"unset"}"#).is_err());
}

#[test]
fn a_rejected_definition_changes_nothing() {
    let mut state = at_level(8);
    define(&mut state, 2, OPTIONS).unwrap();
    set(&mut state, "value_bytes_max", "100");
    let before = state.hash();
    let process = |fields: &str| format!(r#"{{"processes":{{"p0":{{{fields}}}}}}}"#);
    let config = |bytes| process(&format!(r#""config":"{}""#, "x".repeat(bytes)));
    for (options, message) in [
        (r#"{"processes":{"p9":{}}}"#, "options.processes.p9: the network has no such process"),
        (r#"{"connections":{"p1":{"p0":{}}}}"#, "options.connections.p1.p0: the network has no"),
        (r#"{"connections":{"p0":{"p1":{"prot":"x"}}}}"#, "p0.p1.prot: unknown field"),
        (r#"{"wait_for_grant":true}"#, "requires policy.pool"),
        (r#"{"scale_target_ppm":1000001}"#, "must be 1 to 1000000"),
        (r#"{"dead_letter_overflow":"wait"}"#, "dead_letter_overflow: unknown variant `wait`"),
        (r#"{"newer":1}"#, "options.newer: unknown field"),
        ("[]", "expected an object"),
        (&process(r#""timeout":1"#), "options.processes.p0.timeout: unknown field"),
        (&process(r#""timeout_ms":0"#), "options.processes.p0.timeout_ms: must be 1 to"),
        (&process(r#""state_ttl_ms":0"#), "p0.state_ttl_ms: must be 1 to"),
        (&process(r#""shards":65"#), "p0.shards: must be 1 to 64"),
        (&process(r#""shards":"many""#), "shards: must be a whole number or \"auto\""),
        (&process(r#""attempts":0"#), "attempts: must be 1 to 1000"),
        (&process(r#""config":"\u0000""#), "no zero byte"),
        (&config(70_000), "at most 65536 bytes"),
        (&config(100), "value_bytes_max"),
    ] {
        let rejection = define(&mut state, 3, options).unwrap_err();
        assert!(rejection.message.contains(message), "{rejection}");
    }
    assert_eq!(define(&mut state, 0, "{}").unwrap_err().field, "processes");
    assert_eq!(state.hash(), before);
    define(&mut state, 3, OPTIONS).expect("unchanged options may exceed a lowered limit");
}

#[test]
fn a_config_is_valid_only_if_workers_can_parse_the_entry() {
    let mut config = serde_json::json!(1);
    for _ in 0..140 {
        config = serde_json::json!([config]);
        let mut options = NetworkOptions::default();
        options.processes.entry(name("p0")).or_default().config = (&config).into();
        let is_valid = validate::validate_options(&options, &chain("n", 1).spec).is_ok();
        assert_eq!(is_valid, NetworkOptions::decode(options.encode().as_bytes()).is_ok());
    }
}

#[test]
fn delete_removes_options_of_any_size_from_level_8() {
    for (level, entry_stays) in [(7, true), (8, false)] {
        let mut state = at_level(level);
        accept(
            &mut state,
            &put(
                key(),
                Record::Entry(crate::Entry { value: vec![0; 9_000].into(), session: None }),
            ),
        );
        set(&mut state, "command_bytes_max", "4096");
        accept(&mut state, &Command::ApplyNetwork(chain("n", 1)));
        assert!(state.get(&key()).is_some(), "applying a spec alone keeps the options");
        accept(&mut state, &Command::DeleteNetwork { name: name("n") });
        assert_eq!(state.get(&key()).is_some(), entry_stays);
    }
    assert_eq!(define(&mut at_level(7), 2, "{}").unwrap_err().reason, Reason::LevelTooLow);
}

#[test]
fn a_definition_remembers_the_partitions_that_its_author_asked_for() {
    let mut state = at_level(8);
    let described = DescribedPartitions { count: 1, shares: vec![] };
    let options = NetworkOptions::default();
    accept(&mut state, &define_network(chain("n", 2), Some(described.clone()), options));
    assert_eq!(state.value(&Key::of::<DescribedPartitions>(&name("n"))), Some(&described));
}
