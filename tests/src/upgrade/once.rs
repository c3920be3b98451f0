//! Clients with sessions that send every write twice, to two members: it is applied once, and both answers
//! are the same. Their sessions must outlive the whole upgrade.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use quorate_core::Revision;
use quorate_proto::v1::{
    KeepAliveRequest, Key, Kind, OpenSessionRequest, PutRequest, SessionId, WriteContext,
    session_service_client::SessionServiceClient, store_service_client::StoreServiceClient,
};
use tokio::{sync::watch, task::JoinSet, time::timeout};

use crate::{
    calls::{CALL_TIMEOUT, Coordinator, Failure, timed},
    cluster::Cluster,
    wait::POLL,
};

/// Longer than a cluster is ever without a leader while members are restarted.
const TTL: Duration = Duration::from_secs(30);
/// Between two keep-alives.
const KEEP_ALIVE_EVERY: Duration = Duration::from_secs(3);

/// See the module. Ends with [`Once::end`].
pub(super) struct Once {
    stop: watch::Sender<bool>,
    clients: JoinSet<Result<u64>>,
}

impl Once {
    /// Opens so many sessions and begins to write.
    pub(super) async fn start(cluster: &Cluster, clients: u32) -> Result<Self> {
        let (stop, stopped) = watch::channel(false);
        let mut once = Self { stop, clients: JoinSet::new() };
        for number in 0..clients {
            let members = cluster.coordinators();
            let ttl_ms = u64::try_from(TTL.as_millis())?;
            let open = OpenSessionRequest { ttl_ms, ..OpenSessionRequest::default() };
            let mut sessions = SessionServiceClient::new(members[0].channel());
            let opened = sessions.open(timed(open)).await?.into_inner();
            let session = opened.session.context("an opened session has an id")?;
            let client = Client { number, session, members };
            once.clients.spawn(client.run(stopped.clone()));
        }
        Ok(once)
    }

    /// Stops the clients. Says how much they wrote.
    pub(super) async fn end(self) -> Result<String> {
        self.stop.send_replace(true);
        let mut requests = 0;
        for client in self.clients.join_all().await {
            requests += client?;
        }
        ensure!(requests > 0, "no request with a session was answered");
        Ok(format!("requests_with_sessions={requests}, each sent twice and applied once"))
    }
}

struct Client {
    number: u32,
    session: SessionId,
    members: Vec<Coordinator>,
}

impl Client {
    async fn run(self, stopped: watch::Receiver<bool>) -> Result<u64> {
        let mut kept = tokio::time::Instant::now();
        let mut serial = 0;
        while !*stopped.borrow() {
            serial += 1;
            let first = self.put(serial, serial).await?;
            let again = self.put(serial, serial + 1).await?;
            ensure!(first == again, "request {serial} was applied at {first} and at {again}");
            if kept.elapsed() >= KEEP_ALIVE_EVERY {
                self.keep_alive().await?;
                kept = tokio::time::Instant::now();
            }
        }
        Ok(serial)
    }

    /// Sends a request until it is answered, to one member after the other.
    async fn put(&self, serial: u64, mut at: u64) -> Result<Revision> {
        let request = PutRequest {
            key: Some(Key {
                kind: Kind::Entry.into(),
                key: format!("once/{}/{serial:08}", self.number).into(),
            }),
            value: format!("{serial}").into(),
            context: Some(WriteContext {
                session: Some(self.session),
                serial,
                acknowledged: serial - 1,
                ..WriteContext::default()
            }),
            ..PutRequest::default()
        };
        loop {
            let member = &self.members[usize::try_from(at)? % self.members.len()];
            let mut store = StoreServiceClient::new(member.channel());
            match store.put(timed(request.clone())).await.map_err(Failure::from) {
                Ok(answer) => {
                    let header = answer.into_inner().header.context("an answer has a header")?;
                    return Ok(Revision(header.revision));
                }
                Err(failure) => retryable(&failure)?,
            }
            at += 1;
            tokio::time::sleep(POLL).await;
        }
    }

    async fn keep_alive(&self) -> Result<()> {
        for member in self.members.iter().cycle() {
            let request = KeepAliveRequest { sessions: vec![self.session] };
            let mut sessions = SessionServiceClient::new(member.channel());
            let asked = async {
                let once = tokio_stream::once(request);
                let mut answers = sessions.keep_alive(once).await?.into_inner();
                answers.message().await
            };
            if let Ok(Ok(Some(answer))) = timeout(CALL_TIMEOUT, asked).await {
                ensure!(answer.ended.is_empty(), "session {:?} has ended", self.session);
                return Ok(());
            }
            tokio::time::sleep(POLL).await;
        }
        Ok(())
    }
}

/// Down, or without a leader: the next one. Anything else is an answer that must not be.
fn retryable(failure: &Failure) -> Result<()> {
    let expected = failure.reason.is_empty() || failure.reason == "NO_QUORUM";
    ensure!(expected, "a write with a session was refused: {failure}");
    Ok(())
}
