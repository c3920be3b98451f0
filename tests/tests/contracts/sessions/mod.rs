//! Sessions and keep-alives: guarantees 13 to 18.

pub(crate) mod eviction;
mod queues;

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use quorate_core::{Command, MemberId, Name, Origin, Revision, SessionId, Settings};
use quorate_proto::{
    Reason,
    convert::{Start, WatchEvent, WatchSpec},
    v1,
};
use quorate_replica::outcome::Role;
use quorate_testkit::{
    SimCluster,
    internal::{simulated, soon, until},
};
use tokio::{
    sync::{mpsc, watch},
    task::JoinHandle,
    time::Instant,
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Status, Streaming};

use crate::{
    clients::{Clients, Watched, assert_error, entry, put_request},
    common::{assert_failed_in_time, deadline, restart},
};

/// The shortest time to live that the default settings allow.
const TTL: Duration = Duration::from_secs(1);

async fn open(clients: &Clients, ttl: Duration) -> Result<v1::SessionId, Status> {
    let ttl_ms = u64::try_from(ttl.as_millis()).unwrap();
    let request = v1::OpenSessionRequest { ttl_ms, label: "test".into(), ..Default::default() };
    let answer = clients.session.clone().open(request).await?.into_inner();
    assert_eq!(answer.ttl_ms, ttl_ms);
    let session = answer.session.unwrap();
    assert_eq!(session.revision, answer.header.unwrap().revision, "named after its revision");
    Ok(session)
}

async fn close(clients: &Clients, session: v1::SessionId) -> Result<(), Status> {
    let request = v1::CloseSessionRequest { session: Some(session), ..Default::default() };
    clients.session.clone().close(request).await.map(drop)
}

async fn list(clients: &Clients) -> Vec<v1::SessionSummary> {
    let request = v1::ListSessionsRequest::default();
    clients.session.clone().list(request).await.unwrap().into_inner().sessions
}

/// A stream of keep-alives.
struct KeepAlives {
    requests: mpsc::Sender<v1::KeepAliveRequest>,
    answers: Streaming<v1::KeepAliveResponse>,
}

impl KeepAlives {
    async fn start(clients: &Clients) -> Self {
        let (requests, sent) = mpsc::channel(64);
        let answers = clients.session.clone().keep_alive(ReceiverStream::new(sent)).await.unwrap();
        Self { requests, answers: answers.into_inner() }
    }

    async fn send(&self, sessions: &[v1::SessionId]) {
        // If the stream has ended, reading the response reports why.
        drop(self.requests.send(v1::KeepAliveRequest { sessions: sessions.to_vec() }).await);
    }

    async fn answer(&mut self) -> Result<Vec<v1::SessionId>, Status> {
        let response = soon("a keep-alive response", self.answers.message()).await?;
        Ok(response.ok_or_else(|| Status::aborted("it ended without a status"))?.ended)
    }

    /// Keeps these sessions alive. Returns those that have ended.
    async fn keep(&mut self, sessions: &[v1::SessionId]) -> Result<Vec<v1::SessionId>, Status> {
        self.send(sessions).await;
        self.answer().await
    }
}

#[tokio::test(crate = "simulated")]
async fn sessions_are_opened_renewed_listed_and_closed_through_any_coordinator() {
    let cluster = SimCluster::serving(3).await;
    let clients = Clients::all(&cluster);
    let mut sessions = Vec::new();
    for each in &clients {
        sessions.push(open(each, 60 * TTL).await.unwrap());
    }
    let nobody = v1::SessionId { restore: 0, revision: 1_000_000 };
    for each in &clients {
        let mut keeping = KeepAlives::start(each).await;
        assert_eq!(keeping.keep(&sessions).await.unwrap(), []);
        let asked = [sessions[0], nobody, sessions[2]];
        assert_eq!(keeping.keep(&asked).await.unwrap(), [nobody]);
        assert_eq!(keeping.keep(&[]).await.unwrap(), []);
        let listed: Vec<_> = list(each).await.into_iter().map(|one| one.id.unwrap()).collect();
        assert_eq!(listed, sessions, "in the order in which they were opened");
    }
    close(&clients[0], sessions[1]).await.unwrap();
    let mut keeping = KeepAlives::start(&clients[2]).await;
    assert_eq!(keeping.keep(&sessions).await.unwrap(), [sessions[1]]);
    let again = close(&clients[1], sessions[1]).await.unwrap_err();
    assert_error(&again, Code::FailedPrecondition, Reason::SessionExpired);
    cluster.shutdown().await;
}

/// Guarantees 15 and 17.
#[tokio::test(crate = "simulated")]
async fn an_idle_cluster_expires_a_session_on_time_and_deletes_its_keys() {
    let cluster = SimCluster::serving(3).await;
    let clients = Clients::all(&cluster);
    let session = open(&clients[0], TTL).await.unwrap();
    let put = v1::PutRequest { session: Some(session), ..put_request(entry("held"), "x") };
    clients[1].store.clone().put(put).await.unwrap();
    assert_eq!(list(&clients[2]).await[0].held, 1);
    let mut keeping = KeepAlives::start(&clients[2]).await;
    for _ in 0..8 {
        tokio::time::sleep(TTL / 4).await;
        assert_eq!(keeping.keep(&[session]).await.unwrap(), [], "kept past its time to live");
    }
    let sent = Instant::now();
    assert_eq!(keeping.keep(&[session]).await.unwrap(), []);
    // Reads the local state, so that the cluster stays idle.
    let coordinator = cluster.node(1).coordinator();
    let mut applied = coordinator.applied();
    let ended = applied.wait_for(|_| coordinator.view().state.sessions().len() == 0);
    soon("the session expires", ended).await.unwrap();
    let after = sent.elapsed();
    // The upper bound allows for the delivery of the keep-alive and the commit of the expiry.
    let earliest = TTL * 101 / 100;
    assert!((earliest..earliest + TTL / 4).contains(&after), "expired after {after:?}");
    assert_eq!(clients[0].get("held", None).await.unwrap().0, None, "gone with its session");
    assert_eq!(keeping.keep(&[session]).await.unwrap(), [session]);
    cluster.shutdown().await;
}

fn leader(cluster: &SimCluster) -> u64 {
    let leads = cluster.nodes().find(|node| node.coordinator().status().role == Role::Leader);
    leads.expect("somebody leads").coordinator().member_id().get()
}

/// Guarantee 25.
#[tokio::test(crate = "simulated")]
async fn invalid_or_excess_sessions_are_refused_with_the_field_and_rule() {
    let cluster = SimCluster::serving(1).await;
    let clients = Clients::of(&cluster, 1);
    for ttl in [TTL - Duration::from_millis(1), Duration::from_millis(3_600_001)] {
        let refused = open(&clients, ttl).await.unwrap_err();
        let details = assert_error(&refused, Code::InvalidArgument, Reason::InvalidField);
        assert_eq!(details.field, "ttl_ms");
        assert!(details.rule.contains("1000") && details.rule.contains("3600000"), "{details:?}");
    }
    let request =
        v1::OpenSessionRequest { ttl_ms: 1_000, label: "x".repeat(129), ..Default::default() };
    let refused = clients.session.clone().open(request).await.unwrap_err();
    assert_eq!(assert_error(&refused, Code::InvalidArgument, Reason::InvalidField).field, "label");
    // The default would take 100,000 sessions to reach.
    clients.set("sessions_max", 1).await;
    let session = open(&clients, 60 * TTL).await.unwrap();
    let refused = open(&clients, 60 * TTL).await.unwrap_err();
    let details = assert_error(&refused, Code::InvalidArgument, Reason::LimitExceeded);
    assert!(details.rule.contains("sessions_max"), "{details:?}");

    let mut keeping = KeepAlives::start(&clients).await;
    let refused = keeping.keep(&vec![session; 1_001]).await.unwrap_err();
    let details = assert_error(&refused, Code::InvalidArgument, Reason::LimitExceeded);
    assert_eq!(details.field, "sessions");
    let request = v1::CloseSessionRequest::default();
    let refused = clients.session.clone().close(request).await.unwrap_err();
    assert_eq!(
        assert_error(&refused, Code::InvalidArgument, Reason::InvalidField).field,
        "session"
    );
    assert_eq!(list(&clients).await.len(), 1, "nothing was changed");
    cluster.shutdown().await;
}

/// The next revision, its number of changes, and its origin.
async fn next_changes(watched: &mut Watched) -> (Revision, usize, Origin) {
    loop {
        match watched.next().await.unwrap() {
            WatchEvent::Changes { revision, changes, origin, .. } => {
                return (revision, changes.len(), origin);
            }
            WatchEvent::Progress { .. } => {}
            other => panic!("{other:?}"),
        }
    }
}

/// Guarantee 25: a session ends at one revision, however much it holds, and watchers receive that revision.
#[tokio::test(crate = "simulated")]
async fn a_session_at_its_size_limit_ends_in_one_revision() {
    let cluster = SimCluster::serving(3).await;
    let clients = Clients::all(&cluster);
    let value = "x".repeat(1 << 20);
    for end in ["close", "expiry"] {
        let session = open(&clients[0], 60 * TTL).await.unwrap();
        let mut held = 0;
        let refused = loop {
            let request = put_request(entry(&format!("{end}/{held}")), &value);
            let request = v1::PutRequest { session: Some(session), ..request };
            match clients[1].store.clone().put(request).await {
                Ok(_) => held += 1,
                Err(status) => break status,
            }
        };
        let details = assert_error(&refused, Code::InvalidArgument, Reason::LimitExceeded);
        assert_eq!(details.field, "session");
        assert!(details.rule.contains("session_record_bytes_max"), "{details:?}");
        assert_eq!(held, 31);
        // Limits that are lowered later must not prevent the end of the session.
        for (setting, value) in [
            ("session_record_bytes_max", 1_024),
            ("session_records_max", 1),
            ("command_changes_max", 1),
            ("command_bytes_max", 1_024),
        ] {
            clients[0].set(setting, value).await;
        }
        let from = clients[2].revision().await.next();
        let spec = WatchSpec { start: Start::From(from), with_previous: true, ..<_>::default() };
        let mut watched = clients[2].watch(spec).await.unwrap();
        if end == "close" {
            close(&clients[0], session).await.unwrap();
        } else {
            // The command that the leader proposes when the TTL is over.
            let leader = cluster.node(leader(&cluster)).coordinator();
            let id = SessionId::from(session);
            let expire = Command::ExpireSession { id, term: leader.status().term };
            leader.propose(expire, deadline()).await.unwrap().outcome.result.unwrap();
        }
        assert_eq!(next_changes(&mut watched).await.1, held + 1);
        assert!(list(&clients[0]).await.is_empty());
        for setting in [
            "command_bytes_max",
            "command_changes_max",
            "session_records_max",
            "session_record_bytes_max",
        ] {
            let defaults = Settings::default();
            let value = defaults.get(&Name::new(setting).unwrap()).unwrap();
            clients[0].set(setting, value).await;
        }
    }
    cluster.shutdown().await;
}

/// Every revision says who asked for it, and why.
#[tokio::test(crate = "simulated")]
async fn opening_and_closing_a_session_record_the_label_and_reason() {
    let cluster = SimCluster::serving(3).await;
    let clients = Clients::all(&cluster);
    let context = |reason: &str| {
        let (label, reason) = ("ops".to_owned(), reason.to_owned());
        Some(v1::WriteContext { label, reason, ..v1::WriteContext::default() })
    };
    let request = v1::OpenSessionRequest {
        ttl_ms: 60_000,
        label: "holder".into(),
        protect: true,
        job: None,
        context: context("maintenance"),
    };
    let opened = clients[0].session.clone().open(request).await.unwrap().into_inner();
    let request = v1::CloseSessionRequest {
        session: opened.session,
        holder_stopped: true,
        context: context("done"),
    };
    let closed = clients[1].session.clone().close(request).await.unwrap().into_inner();
    for (header, reason) in [(opened.header, "maintenance"), (closed.header, "done")] {
        let revision = Revision(header.unwrap().revision);
        let mut watched = clients[2].watch_from(revision).await.unwrap();
        let (at, _, origin) = next_changes(&mut watched).await;
        assert_eq!((at, &*origin.label, &*origin.reason), (revision, "ops", reason));
    }
    let request = v1::OpenSessionRequest {
        ttl_ms: 60_000,
        label: String::new(),
        protect: false,
        job: None,
        context: context(&"x".repeat(1_025)),
    };
    let refused = clients[0].session.clone().open(request).await.unwrap_err();
    let details = assert_error(&refused, Code::InvalidArgument, Reason::InvalidField);
    assert!(details.field.contains("reason"), "{details:?}");
    cluster.shutdown().await;
}

/// Guarantee 17, with keep-alives through every coordinator.
#[tokio::test(crate = "simulated")]
async fn renewed_sessions_survive_leader_changes() {
    let mut cluster = SimCluster::serving(3).await;
    let clients = Clients::all(&cluster);
    let ttl = 3 * TTL;
    let mut held = Vec::new();
    for each in &clients {
        held.push((open(each, ttl).await.unwrap(), KeepAlives::start(each).await));
    }
    for round in 0..12_u64 {
        if round % 3 == 2 {
            let target = MemberId(leader(&cluster) % 3 + 1);
            let node = cluster.node(1).coordinator();
            node.transfer_leader(Some(target), deadline()).await.unwrap();
        }
        for (session, keeping) in &mut held {
            assert_eq!(keeping.keep(&[*session]).await.unwrap(), [], "round {round}");
        }
        tokio::time::sleep(ttl / 8).await;
    }
    // The leader stops, which ends its stream. Its session is kept alive through the others.
    let gone = leader(&cluster);
    cluster.stop(MemberId(gone)).await;
    let rest: Vec<_> = held.iter().map(|(session, _)| *session).collect();
    let index = usize::try_from(gone).unwrap() - 1;
    let (_, mut ended) = held.remove(index);
    let status = ended.keep(&rest).await.unwrap_err();
    assert_eq!(status.code(), Code::Unavailable, "{status:?}");
    for _ in 0..12 {
        for (_, keeping) in &mut held {
            assert_eq!(keeping.keep(&rest).await.unwrap(), []);
        }
        tokio::time::sleep(ttl / 8).await;
    }
    cluster.shutdown().await;
}

/// Guarantees 2 and 14.
#[tokio::test(crate = "simulated")]
async fn keep_alive_streams_end_when_the_quorum_is_lost() {
    let mut cluster = SimCluster::serving(3).await;
    let clients = Clients::of(&cluster, 1);
    let session = open(&clients, 60 * TTL).await.unwrap();
    let (mut idle, mut asking) =
        (KeepAlives::start(&clients).await, KeepAlives::start(&clients).await);
    assert_eq!(asking.keep(&[session]).await.unwrap(), []);
    cluster.stop(MemberId(2)).await;
    cluster.stop(MemberId(3)).await;
    let began = Instant::now();
    let status = loop {
        match asking.keep(&[session]).await {
            Ok(ended) => assert_eq!(ended, [], "no expiry is reported without a quorum"),
            Err(status) => break status,
        }
    };
    assert_error(&status, Code::Unavailable, Reason::NoQuorum);
    let status = idle.answer().await.unwrap_err();
    assert_error(&status, Code::Unavailable, Reason::NoQuorum);
    assert_failed_in_time(began);
    restart(&mut cluster, 2).await;
    assert_eq!(KeepAlives::start(&clients).await.keep(&[session]).await.unwrap(), []);
    cluster.shutdown().await;
}

/// Sends a keep-alive for these sessions every second until `stop`. `asked` counts each request before
/// it is sent.
fn keep_all(
    clients: &Clients,
    sessions: Vec<v1::SessionId>,
    stop: watch::Receiver<bool>,
    asked: Arc<AtomicU64>,
) -> JoinHandle<()> {
    let clients = clients.clone();
    tokio::spawn(async move {
        let mut keeping = KeepAlives::start(&clients).await;
        while !*stop.borrow() {
            asked.fetch_add(1, Ordering::SeqCst);
            assert_eq!(keeping.keep(&sessions).await.unwrap(), [], "all are alive");
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    })
}

/// How many keep-alive batches the leaders have confirmed, and how many sessions they have expired.
fn counted(cluster: &SimCluster) -> (u64, u64) {
    let each = cluster.nodes().map(|node| node.coordinator());
    each.fold((0, 0), |(batches, expired), coordinator| {
        (batches + coordinator.keep_alive_batches(), expired + coordinator.sessions_expired())
    })
}

/// Guarantee 18. `QUORATE_TEST_SESSIONS` sets their number, which is 2,000 by default.
#[tokio::test(crate = "simulated")]
async fn many_sessions_cost_a_batch_of_keep_alives_and_expire_without_delaying_writes() {
    let many = std::env::var("QUORATE_TEST_SESSIONS").map_or(2_000, |many| many.parse().unwrap());
    let cluster = SimCluster::serving(3).await;
    let clients = Clients::all(&cluster);
    let ttl = 8 * TTL;
    let (stop, stopping) = watch::channel(false);
    let (mut keeping, asked) = (Vec::new(), Arc::new(AtomicU64::new(0)));
    for each in clients.iter().cycle().take(many / 500) {
        let opened = (0..500).map(|_| open(each, ttl));
        let opened: Result<Vec<_>, _> =
            futures::future::join_all(opened).await.into_iter().collect();
        keeping.push(keep_all(each, opened.unwrap(), stopping.clone(), asked.clone()));
    }
    let (answered, requests) = (counted(&cluster).0, asked.load(Ordering::SeqCst));
    tokio::time::sleep(Duration::from_secs(4)).await;
    let answered = counted(&cluster).0 - answered;
    let requests = asked.load(Ordering::SeqCst) - requests;
    // Each request that was in flight when counting began may add a batch.
    let most = requests + many as u64 / 500;
    assert!(answered >= 3 && answered <= most, "{answered} batches for {requests} requests");
    let target = MemberId(leader(&cluster) % 3 + 1);
    let node = cluster.node(1).coordinator();
    node.transfer_leader(Some(target), deadline()).await.unwrap();
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert_eq!(list(&clients[0]).await.len(), many);

    stop.send(true).unwrap();
    futures::future::try_join_all(keeping).await.unwrap();
    assert_eq!(counted(&cluster).1, 0, "none expired while it was kept alive");
    let silent = Instant::now();
    until("all sessions expire", async || {
        let sent = Instant::now();
        clients[2].put("probe", "x").await.unwrap();
        assert!(sent.elapsed() < TTL / 4, "a write took {:?}", sent.elapsed());
        cluster.node(1).coordinator().view().state.sessions().len() == 0
    })
    .await;
    assert!(silent.elapsed() < ttl + TTL, "the last one expired after {:?}", silent.elapsed());
    cluster.shutdown().await;
}
