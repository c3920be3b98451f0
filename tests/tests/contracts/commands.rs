//! Commands that tests propose directly to a coordinator, and waits for what the controllers do next.

use std::{collections::BTreeMap, panic::Location};

use quorate_control::{activity::ControllerName, coordinator::Coordinator};
use quorate_core::{
    ApplyNetwork, Command, Key, NetworkSpec, Operation, Partition, PartitionId, PartitionPolicy,
    Process, Record, RegisterWorker, Rejection, Reply, Resources, SessionId, State, Transaction,
    fixtures::name,
};
use quorate_replica::outcome::Freshness;
use quorate_testkit::{SimCluster, internal::until};

use crate::common::deadline;

/// Proposes a command, and waits until this coordinator, which may be a follower, has applied it.
pub(crate) async fn propose(
    coordinator: &Coordinator,
    command: Command,
) -> Result<Reply, Rejection> {
    let outcome = coordinator.propose(command, deadline()).await.unwrap().outcome;
    coordinator.read(Freshness::AtLeast(outcome.revision), deadline()).await.unwrap();
    outcome.result
}

/// [`propose`] for a command that must succeed.
pub(crate) async fn done(coordinator: &Coordinator, command: Command) -> Reply {
    propose(coordinator, command).await.unwrap()
}

/// [`until`] for a condition on a coordinator's local state.
#[track_caller]
pub(crate) fn until_state(
    coordinator: &Coordinator,
    wanted: impl Fn(&State) -> bool,
) -> impl Future<Output = ()> {
    let what = format!("the state that {} expects", Location::caller());
    async move { until(&what, async || wanted(&coordinator.view().state)).await }
}

/// Changes a setting.
pub(crate) async fn set(coordinator: &Coordinator, setting: &str, value: u64) {
    let record = Record::Setting(value.to_string().into());
    let put = Operation::Put { key: Key::setting(&name(setting)), record, return_previous: false };
    let success = vec![put];
    done(coordinator, Command::Transaction(Transaction { success, ..Default::default() })).await;
}

/// A partition of the network `net`.
pub(crate) fn id(index: u32) -> PartitionId {
    PartitionId::new(name("net"), index)
}

pub(crate) fn partition(state: &State, index: u32) -> Partition {
    state.partition(&id(index)).unwrap().as_ref().clone()
}

/// Opens a session that outlasts the test without keep-alives.
pub(crate) async fn open(coordinator: &Coordinator) -> SessionId {
    let open = Command::OpenSession { ttl_ms: 600_000, label: "test".into() };
    match done(coordinator, open).await {
        Reply::OpenSession { id, .. } => id,
        reply => panic!("{reply:?}"),
    }
}

pub(crate) async fn register(
    coordinator: &Coordinator,
    worker: &str,
    session: SessionId,
) -> Result<Reply, Rejection> {
    let command = RegisterWorker {
        name: name(worker),
        session,
        address: "127.0.0.1:1".into(),
        capacity: Resources::default(),
        labels: BTreeMap::new(),
    };
    propose(coordinator, Command::RegisterWorker(command)).await
}

/// Registers a worker in a new session.
pub(crate) async fn worker(coordinator: &Coordinator, worker: &str) -> SessionId {
    let session = open(coordinator).await;
    assert_eq!(register(coordinator, worker, session).await, Ok(Reply::Done));
    session
}

/// Creates the network `net`, with one process in each partition.
pub(crate) async fn network(coordinator: &Coordinator, partitions: u32) {
    let process = |number| Process::new(name(&format!("p{number:03}")), "test");
    let spec = NetworkSpec {
        processes: (0..partitions).map(process).collect(),
        connections: Vec::new(),
        policy: PartitionPolicy {
            partitions,
            strategy: name("round-robin"),
            ..PartitionPolicy::default()
        },
        connection: Default::default(),
    };
    let assignment = (0..partitions).collect();
    let command = ApplyNetwork { name: name("net"), spec, assignment, basis: None };
    done(coordinator, Command::ApplyNetwork(command)).await;
}

/// Waits until a controller has made `passes` more reconcile passes.
pub(crate) async fn reconciled(coordinator: &Coordinator, controller: ControllerName, passes: u64) {
    let counts = || coordinator.activity().counts(controller);
    let since = counts().looks;
    until("the controller makes its passes", async || counts().looks >= since + passes).await;
}

/// Makes each member the leader in turn, ten times in all. Under each leader, `controller` makes at least two
/// reconcile passes, is not paused, and waits on `waiting` records.
pub(crate) async fn change_leaders(
    cluster: &SimCluster,
    controller: ControllerName,
    waiting: usize,
) {
    for round in 0..10 {
        let leader = cluster.node(round % 3 + 1).coordinator();
        let target = leader.member_id();
        let transferred = cluster.node(1).coordinator().transfer_leader(Some(target), deadline());
        assert_eq!(transferred.await, Ok(target));
        reconciled(leader, controller, 2).await;
        until("the controller is not paused", async || {
            let counts = leader.activity().counts(controller);
            counts.held.is_none() && counts.waiting == waiting
        })
        .await;
    }
}
