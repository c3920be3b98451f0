//! Protected sessions, and the file locks that sessions declare.

use quorate_core::{
    Command, Key, Kind, Level, Reply,
    fixtures::{accept, empty_state},
    internal::{close_or_evict, policy::PolicyCommand, protected, status::Abilities},
};

use super::Golden;

pub(super) fn add(golden: &mut Golden) {
    let mut state = empty_state();
    accept(&mut state, &Command::RaiseLevel { to: Level::new(13) });
    let open = protected(&state, Command::OpenSession { ttl_ms: 5_000, label: "holder".into() });
    let Reply::OpenSession { id, .. } = accept(&mut state, &open) else { panic!("not opened") };
    let mut abilities = Abilities::default();
    abilities.run_lock = "lock".into();
    let declare = Command::Policy(PolicyCommand::Declare(id, abilities));
    accept(&mut state, &declare);

    let first = Key { kind: Kind::Policy, bytes: "".into() };
    let records = state.records_from(&first).filter(|(key, _)| key.kind == Kind::Policy);
    golden.add("protection.policies", &records.collect::<Vec<_>>());
    let died = Command::Policy(PolicyCommand::Died(id, "lock".into()));
    golden.add("protection.commands", &[open, declare, close_or_evict(&state, id), died]);
}
