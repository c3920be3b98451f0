//! A restore from a backup file into data directories: guarantees 10 and 41.

use std::time::Duration;

use quorate_control::coordinator::Coordinator;
use quorate_core::{
    ApplyNetwork, Command, Entry, Epoch, Grant, Key, MemberId, NetworkSpec, Operation, Owner,
    PartitionId, PartitionPolicy, Process, Record, RegisterWorker, Reply, Resources, SessionId,
    Transaction, fixtures::name,
};
use quorate_node::config::Config;
use quorate_proto::{
    Reason,
    convert::{Start, WatchSpec},
    v1::{self, snapshot_service_client::SnapshotServiceClient},
};
use quorate_replica::restore::{self, Choice};
use tonic::{Code, Status};

use crate::{
    clients::{Clients, assert_error, entry, put_request},
    common::deadline,
    sockets::cluster::{connect, restart_all, start_cluster},
};

/// What somebody held before the restore.
struct Held {
    session: SessionId,
    epoch: Epoch,
}

fn partition() -> PartitionId {
    PartitionId::new(name("net"), 0)
}

async fn commit(coordinator: &Coordinator, command: Command) -> Reply {
    coordinator.propose(command, deadline()).await.unwrap().outcome.result.unwrap()
}

async fn open_session(coordinator: &Coordinator) -> SessionId {
    let command = Command::OpenSession { ttl_ms: 60_000, label: "test".into() };
    match commit(coordinator, command).await {
        Reply::OpenSession { id, .. } => id,
        other => panic!("{other:?}"),
    }
}

/// A worker registers and is granted the partition; its epoch.
async fn own(coordinator: &Coordinator, session: SessionId) -> Epoch {
    let register = RegisterWorker {
        name: name("w"),
        session,
        address: "127.0.0.1:1".into(),
        capacity: Resources::default(),
        labels: std::collections::BTreeMap::new(),
    };
    commit(coordinator, Command::RegisterWorker(register)).await;
    let owner = Owner { worker: name("w"), session };
    let grants = vec![Grant { partition: partition(), owner }];
    // Whoever grants partitions may have been faster.
    commit(coordinator, Command::AssignPartitions { grants }).await;
    let view = coordinator
        .read(quorate_replica::outcome::Freshness::Linearizable, deadline())
        .await
        .unwrap();
    view.state.partition(&partition()).unwrap().epoch.expect("it is granted")
}

/// A session with an entry that is bound to it, and a worker that owns a partition.
async fn hold(coordinator: &Coordinator) -> Held {
    let process = Process::new(name("p"), "c");
    let spec = NetworkSpec {
        processes: vec![process],
        connections: Vec::new(),
        policy: PartitionPolicy {
            partitions: 1,
            strategy: name("any"),
            ..PartitionPolicy::default()
        },
        connection: Default::default(),
    };
    let network = ApplyNetwork { name: name("net"), spec, assignment: vec![0], basis: None };
    commit(coordinator, Command::ApplyNetwork(network)).await;
    let session = open_session(coordinator).await;
    let lock = Operation::Put {
        key: Key::entry("lock"),
        record: Record::Entry(Entry { value: "mine".into(), session: Some(session) }),
        return_previous: false,
    };
    let transaction = Transaction { success: vec![lock], ..Transaction::default() };
    commit(coordinator, Command::Transaction(transaction)).await;
    Held { session, epoch: own(coordinator, session).await }
}

/// A whole backup through one coordinator.
async fn save(clients: &Clients) -> Vec<u8> {
    let mut service = SnapshotServiceClient::new(clients.channel.clone());
    let mut stream = service.save(v1::SaveSnapshotRequest::default()).await.unwrap().into_inner();
    let first = stream.message().await.unwrap().unwrap();
    assert!(first.header.is_some() && first.chunk.is_empty());
    let mut bytes = Vec::new();
    loop {
        let message = stream.message().await.unwrap().expect("it ends with the last part");
        assert!(message.header.is_none() && message.chunk.len() <= 512 << 10);
        bytes.extend_from_slice(&message.chunk);
        if message.last {
            assert_eq!(message.records_sent, first.records_total);
            return bytes;
        }
    }
}

async fn guarded(clients: &Clients, guard: v1::guard::Guard) -> Status {
    let request = v1::TransactionRequest {
        guards: vec![v1::Guard { guard: Some(guard) }],
        ..v1::TransactionRequest::default()
    };
    clients.store.clone().transaction(request).await.expect_err("the guard does not hold")
}

/// Sessions and epochs of the old cluster are refused.
async fn old_claims_are_refused(clients: &Clients, held: &Held) {
    let session = guarded(clients, v1::guard::Guard::Session(held.session.into())).await;
    assert_error(&session, Code::FailedPrecondition, Reason::SessionExpired);
    let guard =
        v1::PartitionGuard { partition: partition().to_string(), epoch: Some(held.epoch.into()) };
    let epoch = guarded(clients, v1::guard::Guard::Partition(guard)).await;
    assert_error(&epoch, Code::FailedPrecondition, Reason::StaleEpoch);
    let context = v1::WriteContext {
        session: Some(held.session.into()),
        serial: 1,
        ..v1::WriteContext::default()
    };
    let put = v1::PutRequest { context: Some(context), ..put_request(entry("k"), "v") };
    let put = clients.store.clone().put(put).await.unwrap_err();
    assert_error(&put, Code::FailedPrecondition, Reason::SessionExpired);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_restored_cluster_refuses_old_tokens_sessions_and_epochs() {
    let mut cluster = start_cluster(3).await;
    let clients = connect(cluster.node(2)).await;
    let held = hold(cluster.node(1).coordinator()).await;
    let last = clients.put("kept", "value").await.unwrap();
    let mut watched = clients.watch_from(last).await.unwrap();
    watched.next().await.unwrap();
    let token = watched.resume.expect("a token");
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), save(&clients).await).unwrap();
    // Changed after the backup: not restored.
    clients.put("later", "value").await.unwrap();
    drop((watched, clients));

    let ids = [1, 2, 3];
    for id in ids {
        cluster.stop(MemberId(id)).await.unwrap();
    }
    let configs: Vec<Config> = ids.map(|id| cluster.config(id)).into();
    let restored = restore::restore(file.path(), &configs, Choice::default()).await.unwrap();
    assert_eq!(restored.members, ids.map(MemberId));
    assert!(restored.missing.is_empty() && restored.identity.cluster_id != token.cluster_id);
    assert!(restored.identity.restore_epoch > token.restore_epoch);
    assert!(restored.revision > token.revision.next(), "it skips the lost revisions");
    restart_all(&mut cluster).await;

    let clients = connect(cluster.node(3)).await;
    assert_eq!(clients.get("kept", None).await.unwrap(), (Some("value".into()), restored.revision));
    assert_eq!(clients.get("later", None).await.unwrap().0, None);
    assert!(clients.get("lock", None).await.unwrap().0.is_some(), "its holder may still act");
    let resume = WatchSpec { start: Start::Resume(token), ..WatchSpec::default() };
    let resumed = clients.watch(resume).await.err().expect("an old token");
    assert_error(&resumed, Code::FailedPrecondition, Reason::WrongCluster);
    old_claims_are_refused(&clients, &held).await;

    let coordinator = cluster.node(1).coordinator();
    let session = open_session(coordinator).await;
    assert_eq!(session.restore, restored.identity.restore_epoch);
    assert!(session.restore > held.epoch.restore, "epochs grow over restores");
    let grants =
        vec![Grant { partition: partition(), owner: Owner { worker: name("w"), session } }];
    let soon = tokio::time::Instant::now() + Duration::from_millis(200);
    let held_back = coordinator.propose(Command::AssignPartitions { grants }, soon).await;
    assert!(held_back.unwrap_err().to_string().contains("former holders"));
    old_claims_are_refused(&clients, &held).await;
    cluster.shutdown().await;
}
