//! A program as somebody wrote it against the released libraries: it compiles, runs, and does what it
//! did.
//!
//! It uses no helper of these tests. Where it does not compile, a caller's program does not either: give back
//! the old name as a `#[deprecated]` alias, or take what is new in a new type. Do not change the program.

mod worker;
mod world;

use std::{
    num::NonZeroUsize,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use quorate_client::{
    Client, ClientConfig, ErrorKind, FirstEndpoint, NotTaken, Previous, Reason, SessionOptions,
    Start, WatchEvent, WatchOptions, WorkerProfile, WriteOutcome, entries,
};
use quorate_node::{
    Environment, Node,
    config::{Cluster, Config, Limits, Listeners, Member, Raft, Storage},
    coordinator::{Fate, Freshness, Role, Unanswered},
    core::{
        Command, ConnectionPolicy, Filter, Key, Kind, MemberId, Name, NetworkSpec, Operation,
        Parallelism, PartitionPolicy, Precondition, Process, ProcessEdge, Record, Request,
        Resources, Test, Transaction,
    },
    health::Checks,
    plan::Strategies,
};
use quorate_testkit::TestCluster;
use tokio::time::Instant;

/// What every alias is; so the lint is expected also while there is none.
#[deprecated(note = "for the lint alone")]
const DEPRECATED: () = ();
const _: () = DEPRECATED;

type Outcome = Result<(), Box<dyn std::error::Error>>;

#[tokio::test]
#[ignore = "slow"]
async fn a_released_client_program_runs() -> Outcome {
    let cluster = TestCluster::start_with(1, |config| {
        config.raft = Raft { election_ms_min: 300, election_ms_max: 600, ..config.raft.clone() };
    })
    .await?;
    let config = ClientConfig {
        connections_per_endpoint: NonZeroUsize::MIN,
        ..ClientConfig::new(cluster.endpoints())
    };
    let config = config.with_label("program").with_first(FirstEndpoint::Random);
    let client = Client::new(config.with_timeout(Duration::from_secs(20)))?;
    records(&client).await?;
    held(&client).await?;
    network(&client).await?;
    assert_eq!(cluster.leader().await?, MemberId(1));
    cluster.converge().await?;
    cluster.shutdown().await;
    Ok(())
}

async fn records(client: &Client) -> Outcome {
    let written = client.put("colour", "blue").returning_previous().reason("first").await?;
    let found = client.get("colour").at_least(written.revision()).await?;
    let found = found.value.ok_or("it was written")?;
    assert!(matches!(&found.value, Record::Entry(entry) if entry.value == "blue"));
    let swapped = client
        .transaction()
        .when_value("colour", "blue")
        .when_absent("other")
        .put_with("colour", "red", Previous::Return)
        .or_else()
        .get("colour")
        .commit()
        .await?;
    assert!(swapped.value.succeeded);
    let page = client.range(entries("col")).limit(10).local().await?.value;
    assert_eq!((page.records.len(), page.more), (1, false));
    assert_eq!(client.count(entries("")).await?.value, 1);

    let mut watch = client.watch(WatchOptions {
        start: Start::From(written.revision()),
        filter: Filter { kinds: vec![Kind::Entry], ..Filter::default() },
        with_previous: true,
        ..WatchOptions::default()
    });
    loop {
        if let WatchEvent::Changes { revision, changes, .. } = watch.next().await? {
            assert_eq!((revision, changes.len()), (written.revision(), 1));
            assert_eq!(changes[0].key, Key::entry("colour"));
            break;
        }
    }
    client.delete("colour").await?;
    let error = client.get_network(&Name::new("none")?).await.err().ok_or("there is none")?;
    assert_eq!(error.kind(), ErrorKind::NotFound);
    assert_eq!(error.outcome(), WriteOutcome::NotApplied);
    assert_eq!(error.reason(), Some(Reason::NotFound));
    Ok(())
}

async fn held(client: &Client) -> Outcome {
    let options = SessionOptions {
        label: Some("worker".to_owned()),
        ..SessionOptions::new(Duration::from_secs(10))
    };
    let session = client.open_session(options).await?;
    let lock = session.lock("jobs").await?;
    assert!(lock.is_held() && session.is_valid());
    let other = client.open_session(SessionOptions::new(Duration::from_secs(10))).await?;
    let refused = other.lock_within("jobs", Duration::from_millis(10)).await;
    assert!(matches!(refused, Err(NotTaken::Timeout)));
    lock.release().await?;
    other.close().await?;
    let profile = WorkerProfile {
        address: "127.0.0.1:7400".to_owned(),
        capacity: [(Name::new("cpu_millis")?, 4_000)].into_iter().collect(),
        labels: [("zone".to_owned(), "a".to_owned())].into(),
    };
    client.register_worker(&Name::new("w1")?, &session, profile).await?;
    client.leave_worker(&Name::new("w1")?, Some(session.id())).await?;
    session.close().await?;
    Ok(())
}

async fn network(client: &Client) -> Outcome {
    let process = |id: &str| -> Result<Process, Box<dyn std::error::Error>> {
        Ok(Process {
            id: Name::new(id)?,
            component: "test".to_owned(),
            needs: Resources::default(),
            parallelism: Parallelism { min: 1, max: 2 },
            requires: [].into(),
            affinity: None,
            anti_affinity: None,
        })
    };
    let spec = NetworkSpec {
        processes: vec![process("a")?, process("b")?],
        connections: vec![ProcessEdge { from: Name::new("a")?, to: Name::new("b")?, rate: 1 }],
        policy: PartitionPolicy {
            partitions: 2,
            strategy: Name::new(PartitionPolicy::CHOOSE)?,
            shares: vec![],
            pool: None,
            tenant: None,
        },
        connection: ConnectionPolicy { attempts_max: 3, ..ConnectionPolicy::default() },
    };
    let name = Name::new("net")?;
    client.apply_network(&name, spec).await?;
    assert_eq!(client.list_partitions(Some(&name)).await?.value.len(), 2);
    client.delete_network(&name).await?;
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn a_released_embedder_runs() -> Outcome {
    let folder = tempfile::tempdir()?;
    let listeners = Listeners::local().await?;
    let members: Vec<Member> = vec![listeners.member(MemberId(1))?];
    let cluster = Cluster { name: Name::new("embedded")?, initial_members: members, join: vec![] };
    let config = Config {
        raft: Raft { heartbeat_ms: 50, election_ms_min: 200, ..Raft::default() },
        limits: Limits { proposals_max: 100, ..Limits::default() },
        storage: Storage { cache_bytes: 16 << 20, ..Storage::default() },
        ..Config::new(MemberId(1), folder.path(), cluster)
    };
    let clock = Arc::new(world::CountingClock::default());
    let mut strategies = Strategies::builtin();
    strategies.register(Arc::new(world::InOrder))?;
    let environment = Environment {
        clock: clock.clone(),
        transport: Arc::new(world::Alone),
        strategies,
        checks: Checks::none().with(world::Complaint),
        ..Environment::of_machine(&config)?
    };
    let node = Node::start_in(config, listeners, environment).await?;
    let coordinator = node.coordinator();
    let deadline = Instant::now() + Duration::from_secs(20);
    let put = Operation::Put {
        key: Key::entry("k"),
        record: Record::Entry("v".into()),
        return_previous: false,
    };
    let absent = Precondition {
        target: quorate_node::core::KeyRange::Single(Key::entry("k")),
        test: Test::Absent,
    };
    let transaction =
        Transaction { preconditions: vec![absent], success: vec![put], ..Transaction::default() };
    let request = Request::from(Command::Transaction(transaction));
    match coordinator.propose(request, deadline).await {
        Ok(committed) => assert!(committed.outcome.result.is_ok()),
        Err(Unanswered::Unavailable { fate: Fate::Unknown, message, .. }) => Err(message)?,
        Err(error) => Err(error)?,
    }
    let view = coordinator.read(Freshness::Linearizable, deadline).await?;
    assert!(view.state.get(&Key::entry("k")).is_some());
    assert!(clock.0.load(Ordering::Relaxed) > 0, "stamps come from the embedder's clock");
    assert_eq!(coordinator.status().role, Role::Leader);

    // Its health check is asked, and what it finds is an alert.
    let mut applied = coordinator.applied();
    let alerts = || coordinator.view().state.records().any(|(key, _)| key.kind == Kind::Alert);
    while !alerts() {
        tokio::time::timeout_at(deadline, applied.changed()).await??;
    }
    node.shutdown().await;
    Ok(())
}
