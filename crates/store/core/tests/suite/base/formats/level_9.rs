//! The state from which the stored values of feature level 9 were taken. Their bytes contain its revisions and times, so
//! it must never change.

use std::sync::Arc;

use quorate_core::{
    AccessChange, AccountName, AlertContent, AlertId, ApplyNetwork, Command, DescribedPartitions,
    Grant, Holder, Key, Level, Load, LoadId, MemberId, PartitionId, Pool, PoolPolicy, Record,
    RequestAllocation, ReshapeNetwork, Role, Severity, State, Tenant,
    fixtures::{accept, chain, empty_state, name, partition, put, register_worker, resources},
};

/// Workers `a` and `b` own the first two partitions of networks `n` and `m`.
pub(super) fn state() -> State {
    let mut state = empty_state();
    accept(&mut state, &put(Key::entry("n/0"), Record::Entry("value".into())));
    accept(&mut state, &put(Key::setting(&name("maintenance")), Record::Setting("1".into())));
    let owners = ["a", "b"].map(|worker| register_worker(&mut state, worker));
    for network in ["n", "m"] {
        accept(&mut state, &Command::ApplyNetwork(chain(network, 3)));
        let grants = owners.iter().zip(0..).map(|(owner, index)| Grant {
            partition: PartitionId::new(name(network), index),
            owner: owner.clone(),
        });
        accept(&mut state, &Command::AssignPartitions { grants: grants.collect() });
    }
    let tenant = Tenant { weight: 1, ..Tenant::default() };
    let pool = Pool {
        capacity: resources([("gpu", 4)]),
        tenants: [(name("t"), tenant)].into(),
        policy: PoolPolicy::default(),
    };
    let request = RequestAllocation {
        pool: name("n"),
        tenant: name("t"),
        amount: resources([("gpu", 1)]),
        priority: 0,
        holder: Holder::Session(owners[0].session),
        epoch: None,
    };
    let load = |of| (of, Load { load_ppm: 7 });
    let alert = AlertId { check: name("worker_load"), subject: "a".into() };
    let raised = AlertContent { severity: Severity::Warning, message: "busy".into(), value: 1 };
    for command in [
        Command::PutPool { name: name("n"), pool },
        Command::RequestAllocation(request),
        Command::ReportLoads {
            loads: vec![load(LoadId::Worker(name("a"))), load(LoadId::Partition(partition("n/0")))],
        },
        Command::AddMember { id: MemberId(4), peer: "p:1".into(), client: "c:1".into() },
        Command::SetAlerts { raise: vec![(alert, raised)], clear: vec![] },
        Command::RaiseLevel { to: Level::new(9) },
        Command::ReportThroughput { seen: vec![(partition("n/0"), Arc::default())] },
        Command::SetAccess(AccessChange::PutRole { name: name("n"), role: Role::default() }),
        Command::SetAccess(AccessChange::PutAccount {
            name: AccountName::anonymous(),
            roles: [name("n")].into(),
        }),
    ] {
        accept(&mut state, &command);
    }
    let basis = state.get(&Key::network(&name("m"))).map(|network| network.modified);
    let network = ApplyNetwork { basis, ..chain("m", 3) };
    let described = DescribedPartitions { count: 2, shares: vec![] };
    accept(&mut state, &Command::ReshapeNetwork(ReshapeNetwork { network, described }));
    state
}
