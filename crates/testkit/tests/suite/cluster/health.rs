//! Health checks over changes of leader, in simulated time.

use std::{
    collections::BTreeMap,
    path::Path,
    sync::{Arc, Mutex},
};

use quorate_control::coordinator::Coordinator;
use quorate_core::{
    Command, Key, Kind, MemberId, Name, NoticeKind, Operation, Record, RegisterWorker, Reply,
    Resources, Revision, Severity, State, Transaction, streams::notice,
};
use quorate_grpc::service::is_serving;
use quorate_node::health::{Checks, Finding, Findings, HealthCheck, HealthContext};
use quorate_proto::v1::{self, watch_service_client::WatchServiceClient};
use quorate_replica::store::STATE_DIFFERS;
use quorate_storage::Mark;
use quorate_testkit::{SimCluster, SimOptions, internal::simulated, put};
use tokio::time::{Instant, sleep, timeout};

use crate::cluster::SECOND;

fn name(text: &str) -> Name {
    Name::new(text).unwrap()
}

async fn done(coordinator: &Coordinator, command: Command) -> Reply {
    let committed = coordinator.propose(command, Instant::now() + 10 * SECOND).await.unwrap();
    committed.outcome.result.unwrap()
}

/// A worker whose session ends for want of keep-alives.
async fn lost_worker(coordinator: &Coordinator) {
    let open = Command::OpenSession { ttl_ms: 1_000, label: "test".into() };
    let Reply::OpenSession { id: session, .. } = done(coordinator, open).await else {
        panic!("no session")
    };
    let register = RegisterWorker {
        name: name("lost"),
        session,
        address: "w:1".into(),
        capacity: Resources::default(),
        labels: Default::default(),
    };
    done(coordinator, Command::RegisterWorker(register)).await;
}

/// The alerts that are raised, each with when it was raised and changed last.
fn alerts(state: &State) -> Vec<(String, Revision, Revision)> {
    let alerts = state.records_of(Kind::Alert);
    let alert =
        alerts.map(|(key, record)| (key.text().into_owned(), record.created, record.modified));
    alert.collect()
}

/// How often the checks of this coordinator ran, the one that ran least.
fn runs(coordinator: &Coordinator) -> u64 {
    let told = coordinator.health_activity().counts();
    told.checks.values().map(|it| it.passed + it.found + it.failed).min().unwrap()
}

/// An alert that stands is left as it is by ten leaders, each of which checks often enough to raise and to
/// clear.
#[tokio::test(start_paused = true)]
async fn changes_of_leader_raise_clear_and_change_no_alert() {
    let checks = Checks::builtin(Path::new("/"));
    let cluster = SimCluster::start(SimOptions { checks, ..SimOptions::default() }).await.unwrap();
    let first = cluster.leader(10 * SECOND).await.unwrap();
    let coordinator = cluster.coordinator(first).unwrap();
    // How full the disk of this machine is does not matter here.
    let (key, record) =
        (Key::setting(&name("health_disk_free_bytes_min")), Record::Setting("0".into()));
    let success = vec![Operation::Put { key, record, return_previous: false }];
    done(coordinator, Command::Transaction(Transaction { success, ..Default::default() })).await;
    lost_worker(coordinator).await;
    let mut applied = coordinator.applied();
    let raised = applied.wait_for(|_| !alerts(&coordinator.view().state).is_empty());
    timeout(120 * SECOND, raised).await.expect("it is raised in time").unwrap();
    let (before, since) = (alerts(&coordinator.view().state), coordinator.view().state.revision());
    assert_eq!(before.len(), 1);
    assert_eq!(before[0].0, "worker_down/lost");

    let view = coordinator.view();
    let settings = view.state.settings();
    let often = settings.health_failures_min.max(settings.health_successes_min) + 1;
    let mut leader = first;
    for _ in 0..10 {
        let next =
            cluster.members().find(|id| *id > leader).unwrap_or(cluster.members().next().unwrap());
        let deadline = Instant::now() + 10 * SECOND;
        let moved =
            cluster.coordinator(leader).unwrap().transfer_leader(Some(next), deadline).await;
        assert_eq!(moved, Ok(next));
        leader = next;
        let leads = cluster.coordinator(leader).unwrap();
        let ran = runs(leads);
        timeout(120 * SECOND, async {
            while runs(leads) < ran + often {
                sleep(SECOND).await;
            }
        })
        .await
        .expect("it checks in time");
        assert_eq!(cluster.leader(SECOND).await, Ok(leader));
        assert_eq!(alerts(&leads.view().state), before);
    }
    cluster.converge(10 * SECOND).await.unwrap();
    let view = cluster.coordinator(leader).unwrap().view();
    let events = view.state.history().from(since.next());
    let told = events.flat_map(|event| notice::of_event(event));
    let of_alerts =
        told.filter(|it| [NoticeKind::AlertRaised, NoticeKind::AlertCleared].contains(&it.kind));
    assert_eq!(of_alerts.count(), 0);
    assert_eq!(view.state.revision(), since, "nothing else has changed either");
    cluster.shutdown().await;
}

/// What the leader was told of the members' states, at its last check.
#[derive(Clone, Default)]
struct Told(Arc<Mutex<BTreeMap<MemberId, Vec<Mark>>>>);

#[async_trait::async_trait]
impl HealthCheck for Told {
    fn name(&self) -> Name {
        name("told")
    }

    async fn check(&self, context: &HealthContext) -> Result<Findings, String> {
        *self.0.lock().unwrap() = context.marks().await;
        Ok(Findings::new())
    }
}

/// The leader compares the states of all members after the same entries, also of one that is behind.
#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn states_are_compared_after_the_same_entries() {
    let told = Told::default();
    let checks = Checks::builtin(Path::new("/")).with(told.clone());
    let cluster = SimCluster::start(SimOptions { checks, ..SimOptions::default() }).await.unwrap();
    let leader = cluster.leader(10 * SECOND).await.unwrap();
    let coordinator = cluster.coordinator(leader).unwrap();
    let behind = cluster.members().find(|id| *id != leader).unwrap();
    while coordinator.view().index.get() < 2 * Mark::EVERY + 10 {
        done(coordinator, put("k", "v")).await;
    }
    let others: Vec<_> = cluster.members().filter(|id| *id != behind).collect();
    cluster.converge(10 * SECOND).await.unwrap();
    cluster.network().partition(&[behind], &others);
    while coordinator.view().index.get() < 3 * Mark::EVERY + 10 {
        done(coordinator, put("k", "v")).await;
    }
    let compared = |members: &[MemberId], entries: u64| {
        let told = told.0.lock().unwrap().clone();
        let at =
            |id: &MemberId| told.get(id)?.iter().find(|mark| mark.index.get() == entries).copied();
        let marks: Vec<Option<Mark>> = members.iter().map(at).collect();
        let there = marks.iter().all(|mark| mark.is_some() && *mark == marks[0]);
        there.then_some(told.len())
    };
    let until = async |members: &[MemberId], entries: u64, answer: usize| {
        timeout(60 * SECOND, async {
            while compared(members, entries) != Some(answer) {
                sleep(SECOND).await;
            }
        })
        .await
        .expect("compared in time");
    };
    until(&others, 3 * Mark::EVERY, 2).await;
    cluster.network().heal();
    let all: Vec<_> = cluster.members().collect();
    for entries in [Mark::EVERY, 2 * Mark::EVERY, 3 * Mark::EVERY] {
        until(&all, entries, 3).await;
    }
    let seen = coordinator.health_activity().counts().checks;
    assert!(seen[&name("state_differs")].passed > 0 && seen[&name("state_differs")].found == 0);
    cluster.shutdown().await;
}

/// Stands for the comparison of states, since no member can be made to diverge.
#[derive(Clone, Default)]
struct Accuses(Arc<Mutex<Option<MemberId>>>);

#[async_trait::async_trait]
impl HealthCheck for Accuses {
    fn name(&self) -> Name {
        name(STATE_DIFFERS)
    }

    async fn check(&self, _: &HealthContext) -> Result<Findings, String> {
        let finding = |id: MemberId| (id.to_string(), Finding::new(Severity::Critical, "differs"));
        Ok(self.0.lock().unwrap().map(finding).into_iter().collect())
    }
}

#[tokio::test(crate = "simulated")]
async fn a_diverged_leader_hands_over_and_serves_no_reads_or_streams_until_the_alert_clears() {
    let accused = Accuses::default();
    let checks = Checks::none().with(accused.clone());
    let cluster = SimCluster::start(SimOptions { checks, ..SimOptions::default() }).await.unwrap();
    let diverged = cluster.leader(10 * SECOND).await.unwrap();
    let coordinator = cluster.coordinator(diverged).unwrap();
    let (alone, of_all) = (cluster.client_through(diverged), cluster.client());
    of_all.put("k", "v").await.unwrap();
    let mut channel = WatchServiceClient::new(cluster.channel(diverged));
    let mut stream = channel.watch(v1::WatchRequest::default()).await.unwrap().into_inner();

    *accused.0.lock().unwrap() = Some(diverged);
    let ended = loop {
        match timeout(60 * SECOND, stream.message()).await.unwrap() {
            Ok(message) => assert!(message.is_some()),
            Err(status) => break status,
        }
    };
    assert!(ended.message().contains("state differs"), "{ended}");
    sleep(5 * SECOND).await;
    assert!(!is_serving(coordinator));
    assert_ne!(cluster.leader(SECOND).await.unwrap(), diverged);
    for read in [alone.get("k"), alone.get("k").local()] {
        let refused = read.await.unwrap_err();
        assert!(refused.to_string().contains("state differs"), "{refused}");
    }
    assert!(of_all.get("k").await.unwrap().value.is_some());

    // It still counts for the quorum.
    let leader = cluster.leader(SECOND).await.unwrap();
    let third = cluster.members().find(|id| ![leader, diverged].contains(id)).unwrap();
    cluster.network().partition(&[third], &[leader, diverged]);
    done(cluster.coordinator(leader).unwrap(), put("k", "w")).await;
    cluster.network().heal();

    *accused.0.lock().unwrap() = None;
    sleep(60 * SECOND).await;
    assert!(is_serving(coordinator));
    assert!(alone.get("k").await.unwrap().value.is_some());
    cluster.shutdown().await;
}
