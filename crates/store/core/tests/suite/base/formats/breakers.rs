//! The commands and policy records of shares, circuit breakers, failing tasks and lost state.

use quorate_core::{
    Command, Grant, Key, Kind, Level, Owner, State,
    fixtures::{accept, chain, empty_state, name, partition, register_worker},
    internal::{
        policy::{PolicyCommand, breaker},
        status::{Abilities, Report},
    },
    registry::plan::Basis,
};

use super::Golden;

const IDS: [&str; 3] = ["n/0", "n/1", "n/2"];

fn join(state: &mut State) -> (Owner, PolicyCommand) {
    let owner = register_worker(state, "a");
    let mut abilities = Abilities::new(true, false);
    abilities.keeps_state = true;
    let declare = PolicyCommand::Declare(owner.session, abilities);
    accept(state, &Command::Policy(declare.clone()));
    let grants = IDS.map(|id| Grant { partition: partition(id), owner: owner.clone() });
    accept(state, &Command::AssignPartitions { grants: grants.into() });
    (owner, declare)
}

pub(super) fn add(golden: &mut Golden) {
    let mut state = empty_state();
    accept(&mut state, &Command::RaiseLevel { to: Level::new(12) });
    accept(&mut state, &Command::ApplyNetwork(chain("n", 3)));
    let (first, _) = join(&mut state);
    accept(&mut state, &Command::Policy(PolicyCommand::Crashed(first.session)));
    let (owner, declare) = join(&mut state);
    let moves = vec![(partition("n/1"), None), (partition("n/2"), None)];
    accept(&mut state, &Command::MovePartitions { moves, basis: Basis::default() });

    let epoch = state.partition(&partition("n/0")).unwrap().epoch.unwrap();
    let reports = vec![
        (partition("n/0"), Report::Kept(epoch)),
        (partition("n/0"), Report::TaskFailed(epoch, "task".into())),
        (partition("n/1"), Report::SaveFailed(epoch, "save".into())),
        (partition("n/2"), Report::SaveFailed(epoch, "save".into())),
        (partition("n/2"), Report::StateLost("lost".into())),
    ];
    let commands = [
        declare,
        PolicyCommand::Report(owner.session, reports),
        PolicyCommand::Settle(vec![(name("a"), owner.session)]),
    ];
    let commands = commands.map(Command::Policy);
    golden.add("breakers.commands", &commands);
    for command in &commands {
        accept(&mut state, command);
    }

    assert!(breaker(&state, &name("n"), state.time_ms()).is_some());
    let first = Key { kind: Kind::Policy, bytes: "".into() };
    let records = state.records_from(&first).filter(|(key, _)| key.kind == Kind::Policy);
    golden.add("breakers.policies", &records.collect::<Vec<_>>());
}
