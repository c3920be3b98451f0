//! Network definitions, with every option set.

use quorate_core::{
    Command, Level, Stamp, apply,
    fixtures::{accept, chain, empty_state},
    internal::{define_network, parse_options},
};

use super::{Golden, described};

const OPTIONS: &str = r#"{
    "scale_target_ppm": 6, "wait_for_grant": true, "dead_letter_overflow": "block",
    "processes": {"p0": {"config": [0.1], "attempts": 5, "scale_target_ppm": 4, "timeout_ms": 7}},
    "connections": {"p0": {"p1": {"port": "x", "share": "key"}}}
}"#;

pub(super) fn add(golden: &mut Golden) {
    let mut options = parse_options(OPTIONS).expect("valid options");
    golden.add("definition.options", &options);
    golden.add_text("definition.entry", &options.encode());
    options.wait_for_grant = false;
    let command = define_network(chain("net", 2), Some(described()), options);
    golden.add("definition.command", &command);
    let mut state = empty_state();
    accept(&mut state, &Command::RaiseLevel { to: Level::new(8) });
    golden.add("definition.outcome", &apply(&mut state, Stamp::at(1), &command).outcome);
    let sharded =
        r#"{"processes": {"p0": {"shards": "auto"}, "p1": {"shards": 4, "state_ttl_ms": 9}}}"#;
    golden.add("definition.shards", &parse_options(sharded).expect("valid options"));
    golden.add_text("definition.hash", &state.hash().to_string());
}
