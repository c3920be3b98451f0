//! The reports of holders: their commands, status records and policy records, which a checkpoint keeps.

use quorate_core::{
    Command, Grant, Key, Kind, Level, Owner, OwnerState, PartitionStatus, State, Term,
    fixtures::{accept, chain, empty_state, name, partition, register_worker},
    internal::{
        policy::{PolicyCommand, PolicyRecord, Standing, of_partition},
        status::{Abilities, Report},
    },
    registry::plan::Basis,
};

use super::Golden;
use crate::store::checkpoint::Pieces;

fn grant(state: &mut State, ids: &[&str], owner: &Owner) {
    let grants = ids.iter().map(|id| Grant { partition: partition(id), owner: owner.clone() });
    accept(state, &Command::AssignPartitions { grants: grants.collect() });
}

pub(super) fn add(golden: &mut Golden) {
    let mut state = empty_state();
    accept(&mut state, &Command::RaiseLevel { to: Level::new(10) });
    accept(&mut state, &Command::ApplyNetwork(chain("n", 5)));
    for _ in 0..4 {
        let owner = register_worker(&mut state, "dying");
        grant(&mut state, &["n/4"], &owner);
        accept(&mut state, &Command::Policy(PolicyCommand::Crashed(owner.session)));
    }
    assert_eq!(of_partition(&state, &partition("n/4")).unwrap().evidence.deaths_alone, 1);
    let [owner, expired] = ["a", "b"].map(|worker| register_worker(&mut state, worker));
    accept(&mut state, &Command::ExpireSession { id: expired.session, term: Term(0) });
    let (declare, session) =
        (PolicyCommand::Declare(owner.session, Abilities::new(true, false)), owner.session);
    accept(&mut state, &Command::Policy(declare.clone()));
    grant(&mut state, &["n/0", "n/1", "n/2", "n/3"], &owner);
    let moves = vec![(partition("n/2"), None)];
    accept(&mut state, &Command::MovePartitions { moves, basis: Basis::default() });
    let epoch = state.partition(&partition("n/0")).unwrap().epoch.unwrap();
    let reports = vec![
        (partition("n/0"), Report::Serving(epoch)),
        (partition("n/1"), Report::Failed(epoch, "load".into())),
        (partition("n/2"), Report::SaveFailed(epoch, "save".into())),
        (partition("n/3"), Report::PreloadFailed("preload".into())),
    ];
    let commands = [
        declare,
        PolicyCommand::Report(session, reports),
        PolicyCommand::Stop { worker: name("a"), session, warms_up: true },
        PolicyCommand::Crashed(session),
    ];
    let commands = commands.map(Command::Policy);
    golden.add("reports.commands", &commands);
    commands[..3].iter().for_each(|command| _ = accept(&mut state, command));

    let states: Vec<_> = state.all::<PartitionStatus>().map(|(_, it)| it.state).collect();
    assert!(OwnerState::ALL.iter().all(|it| states.contains(it)), "{states:?}");
    for (name, kind) in [("statuses", Kind::PartitionStatus), ("policies", Kind::Policy)] {
        let first = Key { kind, bytes: "".into() };
        let records = state.records_from(&first).filter(|(key, _)| key.kind == kind);
        golden.add(&format!("reports.{name}"), &records.collect::<Vec<_>>());
    }
    assert_eq!(Pieces::of(&state).stored().build_at(state.level()).unwrap().hash(), state.hash());

    let mut shared = PolicyRecord::default();
    shared.partition.evidence.standing = Standing::Shared;
    golden.add("reports.shared", &shared);
}
