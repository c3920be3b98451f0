//! The needs of sets, the units of workers, and what owners hold.

use std::collections::BTreeMap;

use quorate_core::{
    AllocationId, Command, Epoch, Holding, PartitionNeeds, Record, RegisterWorker, RestoreEpoch,
    Revision, SessionId, Set, SetCommand, ShardSetOptions,
    fixtures::{name, partition, resources},
    internal::{
        lease::{PoolCommand, Units},
        policy::{Drain, PolicyCommand, PolicyRecord},
    },
};

use super::Golden;

pub(super) fn add(golden: &mut Golden) {
    let labels = BTreeMap::from([("disk".to_owned(), "ssd".to_owned())]);
    let units = |unit: &str| Units::from([(name("gpu"), vec![unit.to_owned()])]);

    let mut options = ShardSetOptions::default();
    options.needs = [(name("gpu"), 2)].into();
    options.requires = labels.clone();
    options.pool = Some(name("p"));
    options.tenant = Some(name("t"));
    options.drops_pool = true;
    let mut own = PartitionNeeds::default();
    own.needs = [(name("gpu"), 0)].into();
    own.requires = labels.clone();
    let registration = RegisterWorker {
        name: name("w"),
        session: SessionId { restore: RestoreEpoch(1), revision: Revision(2) },
        address: "w:1".into(),
        capacity: resources([]),
        labels: BTreeMap::new(),
    };
    let allocation = AllocationId { pool: name("p"), number: 3, part: 1 };
    let epoch = Epoch { restore: RestoreEpoch(1), revision: Revision(4) };
    let drain = |how| Command::Policy(PolicyCommand::DrainAll(vec![name("w")], how));
    let commands = [
        Command::Policy(PolicyCommand::Configure(name("s"), options)),
        Command::Set(SetCommand::Add {
            name: name("s"),
            names: vec!["a".into()],
            needs: own.clone(),
        }),
        registration.with_units(units("0")),
        Command::Pool(PoolCommand::Return(vec![(allocation, epoch)])),
        Command::Policy(PolicyCommand::PinAlone(partition("s/a"), name("w"))),
        drain(Drain::Serving),
        drain(Drain::Forced),
        drain(Drain::Ended),
    ];
    golden.add("needs.commands", &commands);

    let mut set = Set::default();
    set.needs = resources([("gpu", 2)]);
    set.requires = labels;
    set.pool = Some(name("p"));
    set.tenant = Some(name("t"));
    let mut holding = Holding::default();
    holding.worker = Some(name("w"));
    holding.pool_units = units("0");
    holding.worker_units = units("1");
    holding.is_outdated = true;
    holding.revoked_until_ms = Some(5);
    let mut policy = PolicyRecord::default();
    policy.units = units("0");
    policy.partition.is_alone = true;
    let records = [
        Record::Set(set.into()),
        Record::PartitionNeeds(own.into()),
        Record::Holding(holding.into()),
        Record::Policy(policy.into()),
    ];
    golden.add("needs.records", &records);
}
