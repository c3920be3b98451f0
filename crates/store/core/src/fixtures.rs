//! Test fixtures for all crates.
//!
//! Always compiled, and hidden from the documentation: behind a feature, every dependent crate
//! would be compiled twice. Must not be used outside of tests, because invalid input panics.

use std::{collections::BTreeMap, sync::Arc};

use crate::{
    access::{AccessChange, AccountName, Role},
    allocations::{
        grant::{Acquire, PoolChange, PoolCommand},
        needs::PartitionNeeds,
        pool::{Holder, Pool, PoolPolicy, Tenant},
    },
    base::{
        id::{ClusterId, MemberId, RestoreEpoch, SessionId},
        key::{ConnectionId, Key, LoadId, PartitionId},
        level::Level,
        name::Name,
        resources::Resources,
    },
    cluster::alert::{AlertContent, AlertId, Severity},
    connections::{
        connection::ConnectionPolicy,
        edge::{EdgeEnd, EdgeId},
        link::LinkCommand,
    },
    dataflow::{definition::NetworkOptions, network::described::DescribedPartitions},
    internal::define_network,
    registry::{
        policy::PolicyCommand,
        set::{SetCommand, ShardSet, ShardSetOptions, workers::WorkerOptions},
        standbys::ReplicaStep,
        status::{Abilities, Report},
    },
    store::{
        apply::{Stamp, apply},
        command::{
            ApplyNetwork, Command, Grant, Operation, RegisterWorker, RequestAllocation,
            ReshapeNetwork, Transaction,
        },
        kind::Record,
        record::{Load, NetworkSpec, Owner, PartitionPolicy, Process, ProcessEdge},
        reply::Reply,
        state::{Identity, State},
    },
};

/// Parses a name.
#[must_use]
pub fn name(text: &str) -> Name {
    text.parse().expect("a name in a test is valid")
}

/// Parses a partition id such as `net/0`.
#[must_use]
pub fn partition(text: &str) -> PartitionId {
    PartitionId::parse(text).expect("a partition's id in a test is valid")
}

/// Parses a connection id such as `net/0->net/1`.
#[must_use]
pub fn connection(text: &str) -> ConnectionId {
    ConnectionId::parse(text).expect("a connection's id in a test is valid")
}

/// Builds resources from pairs of name and amount.
#[must_use]
pub fn resources<const N: usize>(amounts: [(&str, u64); N]) -> Resources {
    amounts.into_iter().map(|(resource, amount)| (name(resource), amount)).collect()
}

/// Builds a command that puts one record unconditionally.
#[must_use]
pub fn put(key: Key, record: Record) -> Command {
    let put = Operation::Put { key, record, return_previous: false };
    Command::Transaction(Transaction { success: vec![put], ..Transaction::default() })
}

/// An empty state of cluster 1.
#[must_use]
pub fn empty_state() -> State {
    State::new(Identity { cluster_id: ClusterId(1), restore_epoch: RestoreEpoch(1) })
}

/// Applies a command that must be accepted.
pub fn accept(state: &mut State, command: &Command) -> Reply {
    let applied = apply(state, Stamp::at(state.time_ms() + 1), command);
    applied.outcome.result.expect("a command in a test is accepted")
}

/// Opens a session with this label.
pub fn open_session(state: &mut State, label: &str) -> SessionId {
    match accept(state, &Command::OpenSession { ttl_ms: 5_000, label: label.into() }) {
        Reply::OpenSession { id, .. } => id,
        other => panic!("{other:?}"),
    }
}

/// Registers a worker that declares no capacity, with a session of its own.
pub fn register_worker(state: &mut State, worker: &str) -> Owner {
    let owner = Owner { worker: name(worker), session: open_session(state, worker) };
    let command = RegisterWorker {
        name: owner.worker.clone(),
        session: owner.session,
        address: "127.0.0.1:1".into(),
        capacity: Resources::default(),
        labels: BTreeMap::new(),
    };
    accept(state, &Command::RegisterWorker(command));
    owner
}

/// Registers the worker `SET.IDENTITY` of an existing set, with a session of its own.
pub fn register_member(
    state: &mut State,
    set: &str,
    identity: &str,
    capacity: Option<u32>,
) -> Owner {
    let identity = Some(identity.to_owned());
    let options =
        WorkerOptions { identity, capacity, is_resizable: true, ..WorkerOptions::default() };
    register_member_with(state, set, "127.0.0.1:1", &options)
}

/// Like [`register_member`], with an address and all options.
pub fn register_member_with(
    state: &mut State,
    set: &str,
    address: &str,
    options: &WorkerOptions,
) -> Owner {
    let set = ShardSet::find(state, &name(set)).expect("the set exists");
    let session = open_session(state, options.identity.as_deref().unwrap_or_default());
    let command = set.registration(address, options, session).expect("the options are valid");
    let owner = Owner { worker: command.name.clone(), session };
    accept(state, &command.with_units(options.units.clone()));
    owner
}

/// Creates a named set with the partitions `t0`, `t1`, and so on.
pub fn create_named_set(state: &mut State, set: &str, partitions: u32) {
    let options = ShardSetOptions::default();
    accept(state, &Command::Set(SetCommand::Create { name: name(set), count: None, options }));
    let add = (0..partitions).map(|number| format!("t{number}")).collect();
    accept(state, &Command::Set(SetCommand::Change { name: name(set), add, remove: Vec::new() }));
}

/// A network of processes `p0`, `p1`, ..., each connected to the next and each in a partition of its own.
#[must_use]
pub fn chain(network: &str, partitions: u32) -> ApplyNetwork {
    let id = |at: u32| name(&format!("p{at}"));
    let edge = |at| ProcessEdge { from: id(at), to: id(at + 1), rate: 1 };
    let policy =
        PartitionPolicy { partitions, strategy: name("any"), ..PartitionPolicy::default() };
    let spec = NetworkSpec {
        processes: (0..partitions).map(|at| Process::new(id(at), "component")).collect(),
        connections: (0..partitions.saturating_sub(1)).map(edge).collect(),
        policy,
        connection: ConnectionPolicy::default(),
    };
    ApplyNetwork { name: name(network), spec, assignment: (0..partitions).collect(), basis: None }
}

/// Builds a state with at least one record of every kind: networks `n` and `m` with three
/// partitions each, of which workers `a` and `b` own the first two, an entry, a setting, and so on.
#[must_use]
pub fn every_kind() -> State {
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
        Command::RaiseLevel { to: Level::NEWEST },
        Command::ReportThroughput { seen: vec![(partition("n/0"), Arc::default())] },
        Command::SetAccess(AccessChange::PutRole { name: name("n"), role: Role::default() }),
        Command::SetAccess(AccessChange::PutAccount {
            name: AccountName::anonymous(),
            roles: [name("n")].into(),
        }),
    ] {
        accept(&mut state, &command);
    }
    let units = [(name("gpu"), ["0", "1", "2", "3"].map(String::from).into())].into();
    let change = Box::new(PoolChange { units, ..PoolChange::default() });
    accept(&mut state, &Command::Pool(PoolCommand::Set(name("n"), change)));
    let (amount, session) = (resources([("gpu", 1)]), owners[1].session);
    let lease = Acquire { pool: name("n"), tenant: name("t"), amount, priority: 0, session };
    accept(&mut state, &Command::Pool(PoolCommand::Acquire(lease)));
    let unsaved = state.partition(&partition("n/1")).and_then(|it| it.owner.clone().zip(it.epoch));
    let (owner, epoch) = unsaved.expect("the partition was granted");
    let moves = vec![(partition("n/1"), None)];
    accept(&mut state, &Command::MovePartitions { moves, basis: Default::default() });
    let reports = vec![(partition("n/1"), Report::SaveFailed(epoch, "disk full".into()))];
    accept(&mut state, &Command::Policy(PolicyCommand::Report(owner.session, reports)));
    let basis = state.get(&Key::network(&name("m"))).map(|network| network.modified);
    let network = ApplyNetwork { basis, ..chain("m", 3) };
    let described = DescribedPartitions { count: 2, shares: vec![] };
    accept(&mut state, &Command::ReshapeNetwork(ReshapeNetwork { network, described }));
    add_standby(&mut state, &owners[1]);
    add_set(&mut state);
    state
}

/// Creates the named set `s`, which sends to itself. Its shard `s/x` holds a GPU of its worker.
fn add_set(state: &mut State) {
    create_named_set(state, "s", 0);
    let needs = PartitionNeeds { needs: [(name("gpu"), 1)].into(), ..PartitionNeeds::default() };
    accept(
        state,
        &Command::Set(SetCommand::Add { name: name("s"), names: vec!["x".into()], needs }),
    );
    let set = EdgeEnd::Set(name("s"));
    accept(state, &Command::Link(LinkCommand::Connect(EdgeId::new(set.clone(), set))));

    let units = [(name("gpu"), vec!["0".to_owned()])].into();
    let options = WorkerOptions { identity: Some("w".into()), units, ..WorkerOptions::default() };
    let owner = register_member_with(state, "s", "127.0.0.1:1", &options);
    let grants = vec![Grant { partition: partition("s/x"), owner }];
    accept(state, &Command::AssignPartitions { grants });
}

/// Makes a worker the standby of `n/0`.
fn add_standby(state: &mut State, standby: &Owner) {
    let (mut options, basis) =
        (NetworkOptions::default(), state.get(&Key::network(&name("n"))).map(|it| it.modified));
    options.ownership.standbys = 1;
    accept(state, &define_network(ApplyNetwork { basis, ..chain("n", 3) }, None, options));
    accept(
        state,
        &Command::Policy(PolicyCommand::Declare(standby.session, Abilities::new(false, true))),
    );
    let steps = vec![(partition("n/0"), ReplicaStep::Add(standby.worker.clone()))];
    accept(state, &Command::Policy(PolicyCommand::Replicate(steps)));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_kind_is_there() {
        let state = every_kind();
        assert_eq!(state.check(), Ok(()));
        for kind in crate::Kind::ALL {
            assert!(state.records_of(kind).next().is_some(), "no record of kind {kind}");
        }
    }
}
