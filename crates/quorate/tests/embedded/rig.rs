//! Copies of a service in this process.

use std::{net::SocketAddr, path::PathBuf, time::Duration};

use futures::future::try_join_all;
use quorate::{Client, Node, NodeBuilder, ShardEvent, Shards, config::ReservedPort};
use quorate_proto::v1::{self, session_service_client::SessionServiceClient};
use tempfile::TempDir;

/// Long enough for a loaded machine.
pub(crate) const PATIENCE: Duration = Duration::from_secs(60);
pub(crate) const TTL: Duration = Duration::from_secs(3);

/// Data directories and peer addresses that outlive restarts.
pub(crate) struct Rig {
    data: TempDir,
    ports: Vec<ReservedPort>,
    seeds: usize,
}

impl Rig {
    /// With room for one copy that is not a seed.
    pub(crate) fn new(seeds: usize) -> Self {
        let ports = (0..=seeds).map(|_| ReservedPort::new().unwrap()).collect();
        Self { data: tempfile::tempdir().unwrap(), ports, seeds }
    }

    pub(crate) fn dir(&self, copy: usize) -> PathBuf {
        self.data.path().join(copy.to_string())
    }

    pub(crate) fn peer(&self, copy: usize) -> SocketAddr {
        self.ports[copy].address()
    }

    pub(crate) fn builder(&self, copy: usize) -> NodeBuilder {
        let seeds = (0..self.seeds).map(|seed| self.peer(seed));
        let builder = Node::builder("shop", self.dir(copy)).listen(self.peer(copy)).seeds(seeds);
        builder.start_timeout(PATIENCE).configure(|server| {
            // Tests share the cores.
            (server.config.raft.election_ms_min, server.config.raft.election_ms_max) =
                (2_000, 3_000);
        })
    }

    pub(crate) async fn start(&self) -> Vec<Node> {
        try_join_all((0..self.seeds).map(|copy| self.builder(copy).start())).await.unwrap()
    }
}

/// A cluster of one, with a client address.
pub(crate) async fn single() -> (Rig, Node) {
    let rig = Rig::new(1);
    let node = rig.builder(0).listen_clients("127.0.0.1:0").start().await.unwrap();
    (rig, node)
}

/// A client in what could be another process.
pub(crate) fn remote(node: &Node) -> Client {
    Client::connect([node.client_address().unwrap().to_string()]).unwrap()
}

pub(crate) async fn serve(client: &Client, count: u32, copy: usize) -> Shards {
    client.shards("carts", count).serve_at(format!("copy{copy}:80")).await.unwrap()
}

/// Ends the session of a worker that waits for its name, as an outage does, and waits until it has another.
pub(crate) async fn end_waiting_session(node: &Node) {
    let waiting = async || loop {
        let sessions = node.client().list_sessions().await.unwrap().value;
        if let Some(it) = sessions.iter().find(|it| it.held == 0 && it.label.starts_with("worker "))
        {
            break it.id;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    };
    let session = Some(soon("a worker waits", waiting()).await.into());
    let address = format!("http://{}", node.client_address().unwrap());
    let channel = tonic::transport::Endpoint::from_shared(address).unwrap().connect_lazy();
    let request = v1::CloseSessionRequest { session, ..Default::default() };
    SessionServiceClient::new(channel).close(request).await.unwrap();
    soon("it has another session", waiting()).await;
}

pub(crate) async fn soon<T>(what: &str, future: impl Future<Output = T>) -> T {
    let done = tokio::time::timeout(PATIENCE, future).await;
    done.unwrap_or_else(|_| panic!("timed out: {what}"))
}

pub(crate) async fn until(what: &str, mut holds: impl AsyncFnMut() -> bool) {
    soon(what, async {
        while !holds().await {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    })
    .await;
}

pub(crate) async fn event(shards: &mut Shards) -> ShardEvent {
    soon("a shard event", shards.next()).await.unwrap()
}

/// Waits until the copies own all shards, in shares that differ by at most one.
pub(crate) async fn even(copies: &[Shards], count: usize) {
    until("even shares", async || {
        let shares: Vec<_> = copies.iter().map(|copy| copy.owned().len()).collect();
        let spread = shares.iter().max().unwrap() - shares.iter().min().unwrap();
        shares.iter().sum::<usize>() == count && spread <= 1
    })
    .await;
}
