//! Links obey accounts and roles. Most tests speak the protocol directly, since a `Caller` checks its own permissions first.

use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use hyper_util::client::legacy::connect::HttpConnector;
use quorate_client::{Client, Code, access::security::Security, dataflow::senders};
use quorate_core::{Epoch, SessionId};
use quorate_proto::v1::{self, link_service_client::LinkServiceClient};
use quorate_testkit::internal::{DEADLINE, soon, until};
use quorate_tls::{Connector, Expected};
use quorate_worker::{
    Caller, CallerError, CallerOptions, RequestError, WorkerError, WorkerEvent,
    flow::{RunId, Sender},
};
use tokio::{sync::mpsc, time::sleep};
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::{
    Request, Status, Streaming,
    metadata::MetadataValue,
    transport::{self, Channel, Endpoint},
};

use crate::{
    name,
    rig::Rig,
    secured::{DAY, SENDER, account_name},
};

const LACKS: &str = "lacks the permission \"write networks:net\"";

/// The worker that runs the network `net`, which is `pass -> sink`.
struct Target {
    rig: Rig,
    address: String,
    cluster_id: u64,
    session: SessionId,
    epoch: Epoch,
}

/// What a sender presents to a worker.
struct Credentials {
    security: Security,
    ticket: Bytes,
}

struct Link {
    _frames: mpsc::UnboundedSender<v1::LinkFrame>,
    incoming: Streaming<v1::LinkFrame>,
}

/// Every kind of link, from the RPCs that workers serve. `send`, `request` and `failed --retry` are all callers.
fn kinds() -> Vec<Sender> {
    let interface = include_str!("../../../../proto/quorate/v1/dataplane.proto").lines();
    let rpcs = interface.filter_map(|line| line.trim().strip_prefix("rpc ")?.split('(').next());
    let rows = rpcs.map(|rpc| match rpc {
        "Link" => [Sender::Caller(RunId(rand::random())), Sender::Process(name("pass"))],
        other => panic!("who may call {other} on a worker? Add a row"),
    });
    let kinds: Vec<_> = rows.flatten().collect();
    assert!(!kinds.is_empty());
    kinds
}

impl Target {
    async fn start() -> Self {
        Self::of(Rig::start().await).await
    }

    async fn of(rig: Rig) -> Self {
        rig.apply("", &["pass", "sink"]).await;
        let caller = rig.caller("pass").await;
        let sent = caller.send("", "first").await.unwrap();
        soon("the message finishes", sent.finished()).await.unwrap();
        let client = &rig.cluster.client;
        let workers = client.list_workers().await.unwrap();
        let worker = &workers.value[0].worker.value;
        let partitions = client.list_partitions(None).await.unwrap().value;
        Self {
            address: worker.address.replace("https:", "http:"),
            cluster_id: workers.header.cluster_id.get(),
            session: worker.session.unwrap(),
            epoch: partitions[0].1.value.epoch.unwrap(),
            rig,
        }
    }

    fn by_certificate(&self, account: &str) -> Credentials {
        Credentials { security: self.rig.cluster.pki.certificate(account), ticket: Bytes::new() }
    }

    async fn by_token(&self, account: &str, valid: Duration, worker: SessionId) -> Credentials {
        let security = self.rig.cluster.token(account, valid).await;
        let client = self.rig.cluster.client_with(security.clone());
        let ticket = senders::issue_ticket(&client, worker).unwrap().await.unwrap().value;
        Credentials { security, ticket }
    }

    async fn connect(&self, own: &Security, to: Expected) -> Result<Channel, transport::Error> {
        let certificates = own.certificates().unwrap().clone();
        let connector = Connector::secured(HttpConnector::new(), certificates, &to, DEADLINE);
        Endpoint::from_shared(self.address.clone())?
            .connect_with_connector(connector.unwrap())
            .await
    }

    fn opening(&self, handle: u32, from: &Sender) -> v1::LinkFrame {
        let (from, run) = match from {
            Sender::Caller(run) => (String::new(), run.0),
            Sender::Process(process) => (process.to_string(), rand::random()),
        };
        let (network, to, epoch) = ("net".into(), "sink".into(), Some(self.epoch.into()));
        let (from_epoch, to_epoch) = (epoch, epoch);
        let opening =
            v1::EdgeOpening { handle, network, from, to, from_epoch, to_epoch, run, first: 1 };
        v1::LinkFrame { opening: vec![opening], ..Default::default() }
    }

    /// Opens an edge, and returns once the worker has accepted it.
    async fn open(&self, credentials: &Credentials, kind: &Sender) -> Result<Link, Status> {
        let greeting = v1::LinkGreeting {
            cluster_id: self.cluster_id,
            to_worker: "w1".into(),
            to_session: Some(self.session.into()),
            ..Default::default()
        };
        let (frames, outgoing) = mpsc::unbounded_channel();
        frames.send(v1::LinkFrame { greeting: Some(greeting), ..Default::default() }).unwrap();
        frames.send(self.opening(1, kind)).unwrap();
        let mut request = Request::new(UnboundedReceiverStream::new(outgoing));
        let ticket = MetadataValue::from_bytes(&credentials.ticket);
        request.metadata_mut().insert_bin("quorate-ticket-bin", ticket);
        let channel = self.connect(&credentials.security, Expected::Host).await.unwrap();
        let mut incoming = LinkServiceClient::new(channel).link(request).await?.into_inner();
        loop {
            let frame = soon("a frame", incoming.message()).await?.unwrap();
            if !frame.accepted.is_empty() {
                return Ok(Link { _frames: frames, incoming });
            }
        }
    }

    async fn caller(&self, client: &Client) -> Result<Caller, CallerError> {
        Caller::new(client, &name("net"), &name("pass"), CallerOptions::default()).await
    }
}

impl Link {
    async fn end(mut self) -> Status {
        loop {
            match soon("the link ends", self.incoming.message()).await {
                Ok(frame) => assert!(frame.is_some(), "it ends with a reason"),
                Err(status) => return status,
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn every_kind_of_link_needs_write_on_its_network() {
    let target = Target::start().await;
    let cluster = &target.rig.cluster;
    let mut rows = Vec::new();
    for (account, permissions, refusal) in [
        ("owner", &SENDER[..], None),
        ("auditor", &["read all"], Some(LACKS)),
        ("tenant", &["admin networks:other", "write workers"], Some(LACKS)),
    ] {
        cluster.allow(account, permissions).await;
        rows.push((target.by_certificate(account), refusal));
        rows.push((target.by_token(account, DAY, target.session).await, refusal));
    }
    for account in ["deleted", "misled", "forged"] {
        cluster.allow(account, &SENDER).await;
    }
    rows.push((target.by_certificate("deleted"), Some(LACKS)));
    rows.push((target.by_token("deleted", DAY, target.session).await, Some("token")));
    cluster.client.delete_account(&account_name("deleted")).await.unwrap();
    let elsewhere = v1::SessionId { restore: 9, revision: 9 }.into();
    rows.push((target.by_token("misled", DAY, elsewhere).await, Some("another worker")));
    let mut forged = target.by_token("forged", DAY, target.session).await;
    let at = forged.ticket.windows(6).position(|it| it == b"forged").unwrap();
    forged.ticket = [&forged.ticket[..at], b"misled", &forged.ticket[at + 6..]].concat().into();
    rows.push((forged, Some("no trusted coordinator")));
    let security = Security::read(cluster.pki.ca_only()).unwrap();
    rows.push((Credentials { security, ticket: Bytes::new() }, Some("authentication required")));
    // As the client of an embedded node does.
    rows.push((target.by_certificate("node1"), None));

    for (row, (credentials, refusal)) in rows.iter().enumerate() {
        for kind in kinds() {
            match (target.open(credentials, &kind).await, refusal) {
                (Ok(_), None) => {}
                (Err(status), Some(why)) if status.message().contains(why) => {}
                (result, _) => panic!("row {row}, {kind:?}: {:?}", result.map(drop)),
            }
        }
    }
    target.rig.cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_worker_learns_nothing_about_other_tenants() {
    let target = Target::start().await;
    let cluster = &target.rig.cluster;
    cluster.allow("tenant", &["write networks:other", "read workers"]).await;
    let tenant = cluster.client_with(cluster.pki.certificate("tenant"));
    let mut sender = v1::LinkSender { network: "net".into(), ..Default::default() };
    cluster.allow("owner", &SENDER).await;
    sender.ticket = target.by_token("owner", DAY, target.session).await.ticket;
    let verdicts = senders::check(&tenant, target.session, vec![sender]).await.unwrap().value;
    assert!(verdicts[0].denied.is_empty() && verdicts[0].undecided.contains(LACKS), "{verdicts:?}");
    target.rig.cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn an_open_link_ends_with_its_permission_token_or_certificate() {
    let target = Target::start().await;
    let (cluster, short) = (&target.rig.cluster, Duration::from_secs(10));
    let accounts = ["narrowed", "deleted", "revoked", "old-token", "old-certificate"];
    join_all(accounts.map(|account| cluster.allow(account, &SENDER))).await;
    let open = async |credentials| {
        target.open(&credentials, &Sender::Caller(RunId(rand::random()))).await.unwrap()
    };
    let narrowed = open(target.by_certificate("narrowed")).await;
    let deleted = open(target.by_certificate("deleted")).await;
    let revoked = open(target.by_token("revoked", DAY, target.session).await).await;
    let old_token = open(target.by_token("old-token", short, target.session).await).await;
    let security = Security::read(cluster.pki.issue("old-certificate", "a", short)).unwrap();
    let old_certificate = open(Credentials { security, ticket: Bytes::new() }).await;

    cluster.allow("narrowed", &["read all"]).await;
    cluster.client.delete_account(&account_name("deleted")).await.unwrap();
    cluster.client.revoke_token(&account_name("revoked"), &name("default")).await.unwrap();
    for (link, why) in
        [(narrowed, LACKS), (deleted, LACKS), (revoked, "token"), (old_token, "token")]
    {
        let status = link.end().await;
        assert!(
            status.code() == Code::PermissionDenied && status.message().contains(why),
            "{status}"
        );
    }
    old_certificate.end().await;
    target.rig.cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_denied_caller_learns_the_missing_permission_and_recovers() {
    let target = Target::start().await;
    let (rig, cluster) = (&target.rig, &target.rig.cluster);
    cluster.allow("app", &[]).await;
    let client = cluster.client_with(cluster.token("app", DAY).await);
    for (has, lacks) in [(SENDER[0], SENDER[1]), ("read all", SENDER[0])] {
        cluster.allow("app", &[has]).await;
        let error = target.caller(&client).await.unwrap_err().to_string();
        assert!(error.contains(lacks), "{error}");
    }
    cluster.allow("app", &SENDER).await;
    let caller = target.caller(&client).await.unwrap();
    let send = async |data: &'static str| {
        soon("the message finishes", caller.send("", data).await.unwrap().finished()).await
    };
    rig.set_down(true);
    let in_flight = caller.send("", "in flight").await.unwrap();
    cluster.allow("app", &["read all"]).await;
    for result in [soon("the message fails", in_flight.finished()).await, send("denied").await] {
        assert!(
            matches!(&result, Err(RequestError::Denied(why)) if why.contains(LACKS)),
            "{result:?}"
        );
    }
    rig.set_down(false);
    cluster.allow("app", &SENDER).await;
    until("access is restored", async || send("restored").await.is_ok()).await;
    assert!(rig.controls.delivered.lock().iter().all(|it| it.data != "denied"));
    target.rig.cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn messages_flow_on_an_established_link_without_coordinators() {
    let mut rig = Rig::without_workers().await;
    // The session must outlast the part of the test that has no coordinator.
    rig.cluster.ttl = Duration::from_secs(60);
    rig.worker("w1");
    let Target { rig, .. } = Target::of(rig).await;
    let caller = rig.caller("pass").await;
    let send = async || {
        let sent = caller.send("", "x").await.unwrap();
        soon("the message finishes", sent.finished()).await.unwrap();
    };
    send().await;
    rig.cluster.node.shutdown().await;
    // Longer than a check takes to time out.
    for _ in 0..12 {
        sleep(Duration::from_millis(500)).await;
        send().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_worker_serves_a_renewed_certificate_without_dialling_out() {
    let target = Target::start().await;
    let own = target.by_certificate("sender").security;
    let is_renewed =
        async || target.connect(&own, Expected::AnyOf(vec!["new".into()])).await.is_ok();
    assert!(!is_renewed().await);
    target.rig.cluster.pki.issue("worker", "new", DAY);
    until("the new certificate is served", is_renewed).await;
    target.rig.cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_revoked_worker_stops_its_processes_and_says_why() {
    let Target { rig: Rig { mut cluster, .. }, .. } = Target::start().await;
    cluster.client.delete_account(&account_name("worker")).await.unwrap();
    let worker = cluster.workers.remove("w1").unwrap();
    let error = soon("the worker ends", worker.task).await.unwrap().unwrap_err();
    assert!(
        matches!(&error, WorkerError::Cluster(it) if it.code() == Code::PermissionDenied),
        "{error}"
    );
    let is_stop = |event: &WorkerEvent| matches!(event, WorkerEvent::Stopped { .. });
    assert_eq!(cluster.events.lock().iter().filter(|(_, event)| is_stop(event)).count(), 2);
    cluster.end().await;
}
