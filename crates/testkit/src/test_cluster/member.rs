//! One member: the addresses and the directory that it has, and the life that it leads there.
//!
//! A life is a thread with a runtime of its own, so that it can be dropped as a whole.

use std::{
    io,
    net::SocketAddr,
    path::{Path, PathBuf},
    sync::{Arc, mpsc as blocking},
    thread,
    time::{Duration, Instant},
};

use futures::future::join_all;
use quorate_control::coordinator::Coordinator;
use quorate_core::MemberId;
use quorate_node::{
    Environment, Node, StartError,
    config::{Config, Listen, Listeners, Member, ReservedPort, Security},
};
use quorate_storage::check_unused;
use tokio::{
    runtime::Builder,
    sync::{mpsc, oneshot},
    time::timeout,
};

use super::{
    error::TestClusterError,
    links::{Detours, Linked},
};
use crate::disk::LifeDisk;

/// How long the storage of a life that has ended may take to let go of its files.
const RELEASE_MAX: Duration = Duration::from_secs(20);
/// How often that is looked at.
const LOOK_EVERY: Duration = Duration::from_millis(5);

/// How members run.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    /// On one thread, which can be paused, and behind links that can be cut.
    Faults,
    /// On several threads, and without links.
    Direct,
}

/// What a member has, whether it runs or not.
pub(super) struct Place {
    id: MemberId,
    pub(super) client: SocketAddr,
    peer: SocketAddr,
    metrics: SocketAddr,
    pub(super) data_dir: PathBuf,
    pub(super) security: Security,
    pub(super) serves_etcd: bool,
    /// The ports stay its own while it does not run.
    _reserved: [ReservedPort; 3],
}

impl Place {
    pub(super) fn reserve(id: MemberId, directory: &Path) -> io::Result<Self> {
        let reserved = [ReservedPort::new()?, ReservedPort::new()?, ReservedPort::new()?];
        let [client, peer, metrics] = reserved.each_ref().map(ReservedPort::address);
        Ok(Self {
            id,
            client,
            peer,
            metrics,
            data_dir: directory.join(format!("node{id}")),
            security: Security::default(),
            serves_etcd: false,
            _reserved: reserved,
        })
    }

    /// The row in the list of initial members.
    pub(super) fn member(&self) -> Member {
        Member { id: self.id, peer: self.peer.to_string(), client: self.client.to_string() }
    }

    /// Puts into a configuration what is of this place.
    pub(super) fn settle(&self, config: &mut Config) {
        let Self { client, peer, metrics, .. } = *self;
        config.node.id = self.id;
        config.node.data_dir.clone_from(&self.data_dir);
        config.listen = Listen { client, peer, metrics };
    }
}

/// What a life is told from outside.
enum Order {
    /// Stand still until the other end of the channel is gone.
    Pause { stands: oneshot::Sender<()>, go_on: blocking::Receiver<()> },
    /// End in good order.
    Stop,
    /// End.
    Kill,
}

/// A member that has started.
pub(super) struct Life {
    /// Released before the life is told to end: its thread must be the last owner.
    node: Option<Arc<Node>>,
    body: Body,
    /// Dropped, a paused member goes on.
    paused: Option<blocking::Sender<()>>,
}

/// A member that starts.
pub(super) struct Beginning {
    id: MemberId,
    /// Dropped before the body, since it may hold the node.
    started: oneshot::Receiver<Result<Arc<Node>, StartError>>,
    body: Body,
}

/// The thread of a life. Killed when it is dropped.
struct Body {
    disk: LifeDisk,
    orders: mpsc::UnboundedSender<Order>,
    /// Fails when the thread is about to end and nothing of the life is left.
    ended: oneshot::Receiver<()>,
    thread: Option<thread::JoinHandle<()>>,
}

impl Body {
    fn order(&self, order: Order) {
        // One that has ended by itself needs no order.
        drop(self.orders.send(order));
    }

    fn kill(&self) {
        // First: what the threads of the storage still do must not count.
        self.disk.end();
        self.order(Order::Kill);
    }
}

impl Drop for Body {
    fn drop(&mut self) {
        self.kill();
        if let Some(thread) = self.thread.take()
            && thread.join().is_err()
        {
            tracing::error!("the thread of a member panicked");
        }
    }
}

impl Life {
    /// Begins a life that reaches its peers by detours.
    pub(super) fn begin(server: Config, mode: Mode, detours: Detours) -> io::Result<Beginning> {
        let (id, data_dir) = (server.node.id, server.node.data_dir.clone());
        let machine = Environment::of_machine(&server).map_err(io::Error::other)?;
        let disk = LifeDisk::new(machine.disk);
        let own = Arc::new(disk.clone());
        let change = move |made: Environment| {
            let transport = Arc::new(Linked { transport: made.transport, detours });
            Environment { disk: own, transport, ..made }
        };
        let runtime = match mode {
            Mode::Faults => Builder::new_current_thread().enable_all().build()?,
            Mode::Direct => Builder::new_multi_thread().worker_threads(2).enable_all().build()?,
        };
        let ((tell, started), (orders, ordered)) = (oneshot::channel(), mpsc::unbounded_channel());
        let (end, ended) = oneshot::channel::<()>();
        let thread = thread::Builder::new().name(format!("quorate-member-{id}"));
        let thread = thread.spawn(move || {
            runtime.block_on(live(server, change, ordered, tell));
            // Nothing that was under way goes on; waits for what is at the disk.
            drop(runtime);
            wait_released(&data_dir);
            drop(end);
        })?;
        let body = Body { disk, orders, ended, thread: Some(thread) };
        Ok(Beginning { id, started, body })
    }

    pub(super) fn id(&self) -> MemberId {
        self.coordinator().member_id()
    }

    pub(super) fn coordinator(&self) -> &Coordinator {
        self.node().coordinator()
    }

    pub(super) fn node(&self) -> &Node {
        self.node.as_ref().expect("a life that was told to end is not used")
    }

    pub(super) fn is_paused(&self) -> bool {
        self.paused.is_some()
    }

    pub(super) async fn pause(&mut self) {
        if self.paused.is_none() {
            let ((stands, stood), (hold, go_on)) = (oneshot::channel(), blocking::channel());
            self.body.order(Order::Pause { stands, go_on });
            // An error: it has ended, and stands still, too.
            drop(stood.await);
            self.paused = Some(hold);
        }
    }

    pub(super) fn resume(&mut self) {
        self.paused = None;
    }

    /// Returns when nothing of it is left.
    pub(super) async fn kill(mut self) {
        self.condemn();
        self.end().await;
    }

    /// Kills it, without waiting for its end.
    pub(super) fn condemn(&mut self) {
        self.node = None;
        self.body.kill();
        // Not one task of it runs in between: the order is there already.
        self.resume();
    }

    /// Returns when nothing of it is left.
    pub(super) async fn stop(mut self) {
        self.node = None;
        self.resume();
        self.body.order(Order::Stop);
        self.end().await;
    }

    async fn end(mut self) {
        // It never says anything: it is dropped.
        drop((&mut self.body.ended).await);
    }
}

/// Ends the pause of a member before its thread is waited for.
impl Drop for Life {
    fn drop(&mut self) {
        self.condemn();
    }
}

/// Waits for members to start.
pub(super) async fn all_within(
    beginnings: Vec<Beginning>,
    within: Duration,
) -> Vec<Result<Life, TestClusterError>> {
    join_all(beginnings.into_iter().map(|beginning| beginning.within(within))).await
}

impl Beginning {
    async fn within(self, within: Duration) -> Result<Life, TestClusterError> {
        let Self { id: member, body, started } = self;
        match timeout(within, started).await {
            Ok(Ok(Ok(node))) => Ok(Life { node: Some(node), body, paused: None }),
            Ok(Ok(Err(source))) => Err(TestClusterError::NotStarted { member, source }),
            Ok(Err(_)) => Err(TestClusterError::NotStarted { member, source: StartError::Stopped }),
            Err(_) => Err(TestClusterError::StartsForever { member, within }),
        }
    }
}

/// A life, from its start to its end.
async fn live(
    server: Config,
    change: impl FnOnce(Environment) -> Environment,
    mut orders: mpsc::UnboundedReceiver<Order>,
    tell: oneshot::Sender<Result<Arc<Node>, StartError>>,
) {
    let starting = async {
        let listeners = Listeners::bind(&server.listen).await?;
        let environment = change(Environment::of_machine(&server)?);
        Box::pin(Node::start_in(server, listeners, environment)).await
    };
    let started = tokio::select! {
        biased;
        // Before it has started it is told nothing else.
        _ = orders.recv() => return,
        started = starting => started,
    };
    let node = match started {
        Ok(node) => Arc::new(node),
        Err(error) => {
            drop(tell.send(Err(error)));
            return;
        }
    };
    drop(tell.send(Ok(Arc::clone(&node))));
    loop {
        match orders.recv().await {
            Some(Order::Pause { stands, go_on }) => {
                let _ = stands.send(());
                // Blocks the thread, and with it everything that runs here. Nothing is ever sent.
                let _ = go_on.recv();
            }
            Some(Order::Stop) => {
                return Arc::into_inner(node).expect("the last owner").shutdown().await;
            }
            Some(Order::Kill) | None => return,
        }
    }
}

/// Waits until the threads of the storage have let go of the data directory.
pub(super) fn wait_released(data_dir: &Path) {
    let give_up = Instant::now() + RELEASE_MAX;
    while let Err(error) = check_unused(data_dir) {
        if Instant::now() >= give_up {
            tracing::error!(%error, "the storage of a member that has ended does not let go");
            return;
        }
        thread::sleep(LOOK_EVERY);
    }
}
