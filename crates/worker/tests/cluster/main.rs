//! Workers and callers with a real coordinator, over sockets, in this process.

#![expect(clippy::unwrap_used, reason = "a test that fails says so by panicking")]

mod access;
mod alerts;
mod batch_model;
mod changes;
mod dead_letters;
mod deployments;
mod directory;
mod grants;
mod identity;
mod joining;
mod lag;
mod lifecycle;
mod links;
#[cfg(feature = "nats")]
mod nats;
mod options;
mod quota;
mod removal;
mod requests;
mod rig;
mod secured;
mod shards;
mod state;
mod state_commits;
mod state_model;
mod stopping;
mod timers;

use std::{
    collections::BTreeMap,
    net::{Ipv4Addr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use quorate_client::{Client, ClientConfig, SessionOptions, access::security::Security};
use quorate_core::{MemberId, Name, NetworkSpec, PartitionPolicy, Process, ProcessEdge};
use quorate_node::{
    Node,
    config::{Config, Listeners},
};
use quorate_worker::{Components, Worker, WorkerError, WorkerEvent, WorkerLimits, WorkerOptions};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    sync::oneshot,
    task::JoinHandle,
};

use crate::secured::{DAY, Pki, SENDER};

const LOOPBACK: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), 0);
/// The time to live of workers' sessions.
/// It is short, since tests wait for the sessions of killed workers to expire. With 1 s, a starved machine loses
/// each session before its links are up.
const TTL: Duration = Duration::from_secs(3);

fn name(text: &str) -> Name {
    Name::new(text).unwrap()
}

/// One coordinator, and the workers of a test.
struct Cluster {
    _folder: tempfile::TempDir,
    node: Node,
    pki: Pki,
    /// May do everything.
    client: Client,
    /// With TLS, these two have only the permissions that they need, and the sender has a token.
    of_workers: Client,
    sender: Client,
    /// For the workers that start from now on.
    ttl: Duration,
    limits: WorkerLimits,
    address: Option<String>,
    workers: BTreeMap<&'static str, Running>,
    events: Arc<Mutex<Vec<(&'static str, WorkerEvent)>>>,
}

struct Running {
    end: oneshot::Sender<()>,
    task: JoinHandle<Result<(), WorkerError>>,
}

impl Cluster {
    async fn start() -> Self {
        Self::start_with(|_, _| Security::default()).await
    }

    /// With TLS and least-privilege roles for the network `net`.
    async fn secured() -> Self {
        let mut cluster = Self::start_with(|pki, server| {
            server.security = pki.coordinator();
            pki.certificate("admin")
        })
        .await;
        cluster.allow("worker", &[SENDER[0], SENDER[1], "write workers:w*"]).await;
        cluster.allow("sender", &SENDER).await;
        cluster.of_workers = cluster.client_with(cluster.pki.certificate("worker"));
        cluster.sender = cluster.client_with(cluster.token("sender", DAY).await);
        cluster
    }

    async fn start_with(secure: impl FnOnce(&Pki, &mut Config) -> Security) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let pki = Pki::new(folder.path().to_owned());
        let listeners = Listeners::local().await.unwrap();
        let members = [listeners.member(MemberId(1)).unwrap()];
        let config = Config::local(MemberId(1), &members, folder.path().join("1"));
        let mut server = config;
        let security = secure(&pki, &mut server);
        let node = Box::pin(Node::start_on(server, listeners)).await.unwrap();
        let config = ClientConfig::new([members[0].client.clone()]);
        // A longer timeout than the default, since tests share their cores.
        let client =
            Client::secured(config.with_timeout(Duration::from_secs(30)), security).unwrap();
        let (workers, events) = (BTreeMap::new(), Arc::default());
        Self {
            _folder: folder,
            node,
            pki,
            of_workers: client.clone(),
            sender: client.clone(),
            client,
            ttl: TTL,
            limits: WorkerLimits::default(),
            address: None,
            workers,
            events,
        }
    }

    fn worker(&mut self, worker: &'static str, components: Components) {
        let mut options = WorkerOptions::new(LOOPBACK);
        options.session = SessionOptions::new(self.ttl);
        options.limits = self.limits;
        options.address.clone_from(&self.address);
        options.metrics = Some(LOOPBACK);
        options.plain_metrics = true;
        let (end, ended) = oneshot::channel();
        let (client, events) = (self.of_workers.clone(), self.events.clone());
        let task = tokio::spawn(async move {
            let run = Worker::new(client, name(worker), options, components);
            let end = async { drop(ended.await) };
            run.run(end, move |event| events.lock().push((worker, event))).await
        });
        self.workers.insert(worker, Running { end, task });
    }

    /// Ends a worker in good order.
    async fn stop(&mut self, worker: &str) {
        let Running { end, task } = self.workers.remove(worker).unwrap();
        let _ = end.send(());
        task.await.unwrap().unwrap();
    }

    /// Ends a worker without a word: its session lives until its time is over.
    async fn kill(&mut self, worker: &str) {
        let Running { task, .. } = self.workers.remove(worker).unwrap();
        task.abort();
        let _ = task.await;
    }

    /// Applies a network: processes with their components, each in a partition of its own.
    async fn apply(&self, network: &str, processes: &[(&str, &str)], edges: &[(&str, &str)]) {
        let process = |(id, component): &(&str, &str)| Process::new(name(id), *component);
        let edge =
            |(from, to): &(&str, &str)| ProcessEdge { from: name(from), to: name(to), rate: 1 };
        let spec = NetworkSpec {
            processes: processes.iter().map(process).collect(),
            connections: edges.iter().map(edge).collect(),
            policy: PartitionPolicy {
                partitions: u32::try_from(processes.len()).unwrap(),
                ..PartitionPolicy::default()
            },
            connection: quorate_core::ConnectionPolicy::default(),
        };
        self.client.apply_network(&name(network), spec).await.unwrap();
    }

    /// What there is to know when nothing moves any more.
    async fn describe(&self) -> String {
        let mut text = format!("{:#?}\n", self.events.lock());
        for (id, partition) in self.client.list_partitions(None).await.unwrap().value {
            text += &format!("{id} {:?}\n", partition.value);
        }
        let shown: Vec<_> = self
            .events
            .lock()
            .iter()
            .filter_map(|(worker, event)| match event {
                WorkerEvent::ShowsMetrics { address } => Some((*worker, *address)),
                _ => None,
            })
            .collect();
        for (worker, address) in shown {
            let shows = async {
                let mut stream = TcpStream::connect(address).await?;
                let request = "GET /metrics HTTP/1.1\r\nHost: worker\r\nConnection: close\r\n\r\n";
                stream.write_all(request.as_bytes()).await?;
                let mut answer = String::new();
                stream.read_to_string(&mut answer).await?;
                std::io::Result::Ok(answer)
            };
            text +=
                &format!("{worker}: {}\n", shows.await.unwrap_or_else(|error| error.to_string()));
        }
        text
    }

    async fn end(mut self) {
        for worker in self.workers.keys().copied().collect::<Vec<_>>() {
            self.stop(worker).await;
        }
        self.node.shutdown().await;
    }
}
