//! Ownership policies: their commands, options and records, which a checkpoint keeps.

use quorate_core::{
    Command, Key, Kind, Term,
    dataflow::definition::{OwnershipOptions, Spread},
    fixtures::{accept, name, partition},
    internal::policy::PolicyCommand::{
        Advance, Cordon, Enforce, Pin, Ready, Resume, Uncordon, Unpin,
    },
};

use super::{Golden, level_9};
use crate::store::checkpoint::Pieces;

pub(super) fn add(golden: &mut Golden) {
    let (mut state, id) = (level_9::state(), partition("n/0"));
    let session = state.worker(&name("a")).unwrap().session.unwrap();
    let ids = vec![id.clone()];
    let commands = [
        Cordon(name("gone")),
        Pin(ids.clone(), None),
        Uncordon(name("gone")),
        Unpin(ids.clone()),
        Resume(ids.clone()),
        Ready(id.clone(), session),
        Advance(ids),
        Enforce(id),
    ];
    let commands = commands.map(Command::Policy);
    golden.add("policy.commands", &commands);
    commands[..2].iter().for_each(|command| _ = accept(&mut state, command));
    accept(&mut state, &Command::ExpireSession { id: session, term: Term(0) });
    let first = Key { kind: Kind::Policy, bytes: "".into() };
    golden.add("policy.records", &state.records_from(&first).collect::<Vec<_>>());
    assert_eq!(Pieces::of(&state).stored().build_at(state.level()).unwrap().hash(), state.hash());

    let mut options = OwnershipOptions::default();
    (options.restart_grace_ms, options.warm_up_ms) = (Some(1), Some(2));
    (options.release_deadline_ms, options.spread) = (Some(3), Spread::Required);
    golden.add("policy.options", &options);
}
