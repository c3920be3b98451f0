//! Shard sets as records, and the ids of named partitions.

use quorate_core::{
    Command, Epoch, Key, Record, Set, SetCommand, ShardSetOptions,
    fixtures::{name, partition},
    internal::{policy::PolicyRecord, shard_set::Members, status::Report},
};

use super::Golden;

pub(super) fn add(golden: &mut Golden) {
    let mut options = ShardSetOptions::default();
    options.standbys = Some(1);
    let commands = [
        SetCommand::Create { name: name("s"), count: Some(300), options: options.clone() },
        SetCommand::Create { name: name("s"), count: None, options: options.clone() },
        SetCommand::Change { name: name("s"), add: vec!["a".into()], remove: vec!["7".into()] },
        SetCommand::Delete(name("s")),
        SetCommand::Convert(name("s")),
    ];
    golden.add("sets.commands", &commands.map(Command::Set));
    let mut basis = Members::default();
    basis.toggle(&partition("s/7"));
    basis.toggle(&partition("s/acme"));
    let sync = SetCommand::Sync { name: name("s"), add: vec!["a".into()], remove: vec![], basis };
    golden.add("sets.sync", &Command::Set(sync));
    let mut policy = PolicyRecord::default();
    policy.declared = Some(Box::new(options.clone()));
    let declare = Command::Set(SetCommand::Declare { name: name("s"), options });
    golden.add("sets.declared", &(declare, Record::Policy(policy.into())));

    let mut set = Set::default();
    set.is_named = true;
    set.initial_count = 2;
    set.count = 8;
    set.is_resized = true;
    set.ownership.warm_up_ms = Some(5);
    let mut policy = PolicyRecord::default();
    policy.partition.must_release = true;
    let records = [Record::Set(set.into()), Record::Policy(policy.into())];
    golden.add("sets.records", &(Key::set(&name("s")), records));
    golden.add("sets.stopped", &Report::Stopped(Epoch::default()));
    golden.add("sets.ids", &["s/7", "s/07", "s/eu/größe"].map(partition));
}
