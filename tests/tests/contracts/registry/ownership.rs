//! Ownership of partitions (guarantees 19, 20 and 22): grants, releases and fencing.

use std::collections::BTreeMap;

use quorate_control::{activity::ControllerName, coordinator::Coordinator};
use quorate_core::{
    Command, Entry, Epoch, Guard, Key, KeyRange, Kind, MemberId, Operation, PartitionState, Reason,
    Record, Reply, State, Transaction, WorkerState, fixtures::name,
};
use quorate_proto::v1::{self, partition_service_client::PartitionServiceClient};
use quorate_replica::outcome::Freshness;
use quorate_testkit::{SimCluster, internal::simulated};

use crate::{
    commands::{
        change_leaders, done, id, network, open, partition, propose, register, set, until_state,
        worker,
    },
    common::deadline,
};

/// How many partitions each worker owns, including those it must release. "-" counts the unowned.
fn owners(state: &State) -> BTreeMap<String, usize> {
    let mut owners = BTreeMap::new();
    for (_, record) in state.range(&KeyRange::all(Kind::Partition)) {
        let Record::Partition(partition) = &record.value else { panic!("{record:?}") };
        let owner = partition.owner.as_ref().map_or("-", |owner| owner.worker.as_str());
        *owners.entry(owner.to_owned()).or_default() += 1;
    }
    owners
}

fn owned<const N: usize>(state: &State, expected: [(&str, usize); N]) -> bool {
    owners(state) == expected.into_iter().map(|(name, count)| (name.to_owned(), count)).collect()
}

fn epoch(state: &State, index: u32) -> Epoch {
    partition(state, index).epoch.unwrap()
}

async fn release_all(coordinator: &Coordinator) {
    let view = coordinator.view();
    for (key, record) in view.state.range(&KeyRange::all(Kind::Partition)) {
        let Record::Partition(partition) = &record.value else { panic!("{record:?}") };
        if matches!(partition.state, PartitionState::Releasing | PartitionState::Deleted) {
            let id = key.as_partition().unwrap();
            let epoch = partition.epoch.unwrap();
            done(coordinator, Command::ReleasePartition { id, epoch }).await;
        }
    }
}

/// Guarantees 19 and 20.
#[tokio::test(crate = "simulated")]
async fn partitions_move_to_other_workers_when_a_session_ends() {
    let cluster = SimCluster::serving(3).await;
    let one = cluster.node(1).coordinator();
    network(one, 6).await;
    assert!(owned(&one.view().state, [("-", 6)]), "there is no worker yet");
    let first = worker(one, "a").await;
    until_state(one, |state| owned(state, [("a", 6)])).await;
    let before = epoch(&one.view().state, 0);
    // A worker's name is refused while another session holds it.
    let second = open(one).await;
    let taken = register(one, "a", second).await.unwrap_err();
    assert_eq!(taken.reason, Reason::AlreadyExists);
    assert_eq!(register(one, "b", second).await, Ok(Reply::Done));
    let third = worker(one, "c").await;
    assert!(owned(&one.view().state, [("a", 6)]), "registering revokes no partition");
    // When the session is closed, its partitions go to the other workers.
    done(one, Command::CloseSession { id: first }).await;
    until_state(one, |state| owned(state, [("b", 3), ("c", 3)])).await;
    assert!(epoch(&one.view().state, 0) > before);
    assert_eq!(one.view().state.worker(&name("a")).unwrap().state, WorkerState::Down);
    // An expiry in the leader's term has the same effect.
    let term = one.status().term;
    done(one, Command::ExpireSession { id: third, term }).await;
    until_state(one, |state| owned(state, [("b", 6)])).await;
    // The same name in a new session gets new epochs.
    let before = epoch(&one.view().state, 0);
    done(one, Command::CloseSession { id: second }).await;
    let again = worker(one, "b").await;
    until_state(one, |state| owned(state, [("b", 6)])).await;
    let now = partition(&one.view().state, 0);
    assert_eq!(now.owner.unwrap().session, again);
    assert!(now.epoch.unwrap() > before);
    cluster.shutdown().await;
}

/// Guarantee 20.
#[tokio::test(crate = "simulated")]
async fn a_move_and_a_drain_wait_only_for_the_release() {
    let cluster = SimCluster::serving(1).await;
    let one = cluster.node(1).coordinator();
    worker(one, "a").await;
    network(one, 3).await;
    until_state(one, |state| owned(state, [("a", 3)])).await;
    worker(one, "b").await;
    let before = epoch(&one.view().state, 1);
    let moves = vec![(id(1), Some(name("b")))];
    done(one, Command::MovePartitions { moves, basis: Default::default() }).await;
    let asked = partition(&one.view().state, 1);
    assert_eq!((asked.state, asked.target), (PartitionState::Releasing, Some(name("b"))));
    release_all(one).await;
    until_state(one, |state| owned(state, [("a", 2), ("b", 1)])).await;
    let moved = partition(&one.view().state, 1);
    assert_eq!((moved.state, moved.target), (PartitionState::Assigned, None));
    assert!(moved.epoch.unwrap() > before);
    // A move without a target picks another worker than the owner.
    done(one, Command::MovePartitions { moves: vec![(id(1), None)], basis: Default::default() })
        .await;
    release_all(one).await;
    until_state(one, |state| owned(state, [("a", 3)])).await;
    // A draining worker releases all partitions, and is granted none.
    let drain = |drain| Command::DrainWorker { name: name("a"), drain };
    assert_eq!(done(one, drain(true)).await, Reply::Changed { changed: 3 });
    release_all(one).await;
    until_state(one, |state| owned(state, [("b", 3)])).await;
    let leave = |session| Command::LeaveWorker { name: name("b"), session };
    let session = one.view().state.worker(&name("b")).unwrap().session;
    done(one, leave(session)).await;
    assert!(owned(&one.view().state, [("-", 3)]), "a worker that drains takes nothing");
    done(one, drain(false)).await;
    until_state(one, |state| owned(state, [("a", 3)])).await;
    cluster.shutdown().await;
}

/// Guarantee 19.
#[tokio::test(crate = "simulated")]
async fn a_deleted_partition_stays_until_it_is_released() {
    let cluster = SimCluster::serving(1).await;
    let one = cluster.node(1).coordinator();
    let first = worker(one, "a").await;
    network(one, 2).await;
    until_state(one, |state| owned(state, [("a", 2)])).await;
    done(one, Command::DeleteNetwork { name: name("net") }).await;
    assert_eq!(partition(&one.view().state, 0).state, PartitionState::Deleted);
    // If the network is created again, the owned partitions must still be released first.
    network(one, 2).await;
    worker(one, "b").await;
    assert_eq!(partition(&one.view().state, 0).state, PartitionState::Releasing);
    let epochs = [0, 1].map(|index| epoch(&one.view().state, index));
    done(one, Command::ReleasePartition { id: id(0), epoch: epochs[0] }).await;
    until_state(one, |state| partition(state, 0).epoch > Some(epochs[0])).await;
    // The end of the session releases the other one.
    assert_eq!(partition(&one.view().state, 1).epoch, Some(epochs[1]));
    done(one, Command::CloseSession { id: first }).await;
    until_state(one, |state| owned(state, [("b", 2)])).await;
    // A deleted partition disappears once it has no owner.
    done(one, Command::DeleteNetwork { name: name("net") }).await;
    release_all(one).await;
    assert!(owners(&one.view().state).is_empty());
    cluster.shutdown().await;
}

/// Guarantee 22.
#[tokio::test(crate = "simulated")]
async fn a_fenced_write_with_an_old_epoch_is_refused() {
    let cluster = SimCluster::serving(1).await;
    let one = cluster.node(1).coordinator();
    let session = worker(one, "a").await;
    network(one, 1).await;
    until_state(one, |state| owned(state, [("a", 1)])).await;
    let guarded = |epoch| {
        let record = Record::Entry(Entry { value: "v".into(), session: None });
        let key = Key::entry("guarded");
        let put = Operation::Put { key, record, return_previous: false };
        let guards = vec![Guard::Partition { id: id(0), epoch }];
        let transaction = Transaction { success: vec![put], guards, ..Transaction::default() };
        propose(one, Command::Transaction(transaction))
    };
    let first = epoch(&one.view().state, 0);
    guarded(first).await.unwrap();
    // A new grant, even to the same worker and session, fences the old epoch.
    done(one, Command::ReleasePartition { id: id(0), epoch: first }).await;
    until_state(one, |state| owned(state, [("a", 1)])).await;
    let second = epoch(&one.view().state, 0);
    assert!(second > first);
    assert_eq!(guarded(first).await.unwrap_err().reason, Reason::StaleEpoch);
    guarded(second).await.unwrap();
    // A retried release is fenced too, so it cannot release the new grant.
    let release = Command::ReleasePartition { id: id(0), epoch: first };
    assert_eq!(propose(one, release).await.unwrap_err().reason, Reason::StaleEpoch);
    done(one, Command::CloseSession { id: session }).await;
    assert_eq!(guarded(second).await.unwrap_err().reason, Reason::StaleEpoch);
    cluster.shutdown().await;
}

#[tokio::test(crate = "simulated")]
async fn a_new_leader_keeps_all_grants_and_makes_new_ones() {
    let cluster = SimCluster::serving(3).await;
    let one = cluster.node(1).coordinator();
    worker(one, "a").await;
    worker(one, "b").await;
    network(one, 8).await;
    until_state(one, |state| owned(state, [("a", 4), ("b", 4)])).await;
    let settled = one.view().state.revision();
    for _ in 0..3 {
        let target = one.status().leader.map(|leader| leader.get() % 3 + 1).unwrap();
        let target = MemberId(target);
        one.transfer_leader(Some(target), deadline()).await.unwrap();
        let read = Freshness::Linearizable;
        let view = one.read(read, deadline()).await.unwrap();
        assert_eq!(view.state.revision(), settled, "a new leader changes nothing");
    }
    // The new leader still grants. Any action of an earlier leader would be counted below.
    let session = one.view().state.worker(&name("a")).unwrap().session.unwrap();
    done(one, Command::CloseSession { id: session }).await;
    until_state(one, |state| owned(state, [("b", 8)])).await;
    let history = one.view();
    let changed = history.state.history().from(settled.next());
    assert_eq!(changed.count(), 2, "the end of the session, and one grant");
    cluster.shutdown().await;
}

#[tokio::test(crate = "simulated")]
async fn leader_changes_move_nothing_in_a_balanced_cluster() {
    let cluster = SimCluster::serving(3).await;
    let one = cluster.node(1).coordinator();
    // Otherwise the cooldown alone would prevent every move.
    set(one, "balance_cooldown_ms", 0).await;
    for text in ["a", "b", "c"] {
        worker(one, text).await;
    }
    network(one, 12).await;
    until_state(one, |state| owned(state, [("a", 4), ("b", 4), ("c", 4)])).await;
    let epochs = |state: &State| (0..12).map(|index| epoch(state, index)).collect::<Vec<_>>();
    let before = epochs(&one.view().state);
    change_leaders(&cluster, ControllerName::Balancer, 0).await;
    let view = one.read(Freshness::Linearizable, deadline()).await.unwrap();
    assert_eq!(epochs(&view.state), before, "no partition was granted again");
    cluster.shutdown().await;
}

#[tokio::test(crate = "simulated")]
async fn explain_names_the_old_and_the_new_worker_during_a_move() {
    let cluster = SimCluster::serving(1).await;
    let one = cluster.node(1).coordinator();
    worker(one, "old").await;
    network(one, 1).await;
    until_state(one, |state| partition(state, 0).state == PartitionState::Assigned).await;
    worker(one, "new").await;
    let explain = async || {
        let mut service = PartitionServiceClient::new(cluster.channel(MemberId(1)));
        let request =
            v1::ExplainPartitionRequest { partition: "net/0".into(), ..Default::default() };
        let answer = service.explain(request).await.unwrap().into_inner();
        (answer.worker, answer.leaving)
    };
    assert_eq!(explain().await, ("old".into(), String::new()));
    let moves = vec![(id(0), Some(name("new")))];
    done(one, Command::MovePartitions { moves, basis: Default::default() }).await;
    assert_eq!(explain().await, ("new".into(), "old".into()));
    cluster.shutdown().await;
}
