//! The commands of etcd's API, their replies, a lease and the floor.

use quorate_core::{
    Command, Key, KeyRange, Kind, Revision,
    fixtures::accept,
    internal::etcd::{
        Compare, EtcdCommand, Op, Operand, Relation, Selection, SortField, Txn, session_of_lease,
    },
};

use super::{Golden, level_9};

pub(super) fn add(golden: &mut Golden) {
    let (mut state, keys) = (level_9::state(), KeyRange::Single(Key::entry("etcd")));
    let operands = [
        Operand::Version(1),
        Operand::Created(2),
        Operand::Modified(3),
        Operand::Value("v".into()),
        Operand::Lease(-4),
    ];
    let relations = [Relation::Equal, Relation::NotEqual, Relation::Less, Relation::Greater];
    let compares = operands.into_iter().zip(relations.into_iter().cycle());
    let compares = compares.map(|(operand, it)| Compare::new(keys.clone(), it, operand)).collect();
    let mut selection = Selection::default();
    (selection.limit, selection.sort, selection.descends) = (5, SortField::Value, true);
    (selection.modified, selection.created) = ([1, 0], [2, 1 << 40]);
    let failure = vec![
        Op::Put {
            key: "etcd".into(),
            value: Some("v".into()),
            lease: Some(-7),
            return_previous: true,
        },
        Op::Txn(Txn::new(vec![], vec![Op::Range(keys.clone(), selection)], vec![])),
    ];
    let delete = Txn::new(vec![], vec![Op::Delete { keys, return_previous: true }], vec![]);
    let commands = [
        EtcdCommand::Grant { id: -7, ttl_seconds: 60 },
        EtcdCommand::Grant { id: 0, ttl_seconds: 0 },
        EtcdCommand::Txn(Txn::new(compares, vec![], failure)),
        EtcdCommand::Txn(delete),
        EtcdCommand::Compact(Revision(3)),
    ]
    .map(Command::Etcd);
    golden.add("etcd.commands", &commands);
    golden.add("etcd.replies", &commands.each_ref().map(|it| accept(&mut state, it)));
    let lease = Key::session(session_of_lease(&state, -7).unwrap());
    golden.add("etcd.lease", state.get(&lease).unwrap().as_ref());
    let floor = Key { kind: Kind::Quota, bytes: "floor:".into() };
    golden.add("etcd.floor", &state.records_from(&floor).next().unwrap());
}
