//! [`TestService`]: copies of a user's service, each on an embedded node and a runtime of its own.

use std::{
    collections::BTreeMap,
    error::Error,
    path::PathBuf,
    sync::Arc,
    thread,
    time::{Duration, Instant},
};

use futures::future::{BoxFuture, FutureExt as _, try_join_all};
use quorate::{Client, Node, NodeBuilder};
use quorate_core::MemberId;
use quorate_node::config::ReservedPort;
use tokio::runtime::{Builder, Runtime};

use super::{
    links::{Linked, Links},
    member::wait_released,
    side::Side,
};
use crate::wait::DEADLINE;

type Failure = Box<dyn Error + Send + Sync>;
type Start<S> = Arc<dyn Fn(Client, usize) -> BoxFuture<'static, Result<S, Failure>> + Send + Sync>;

/// The first copies found the cluster, and vote.
const SEEDS: usize = 3;

/// Copies of your service in the test's process, each on a real [`Node`] with production defaults.
///
/// ```no_run
/// # async fn test() -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
/// let mut copies = quorate_testkit::TestService::start(3, async |client, copy| {
///     let set = client.shards("carts", 12).with_state(async |_, _| Ok(()), async |_, _| Ok(()));
///     Ok(set.serve_at(format!("copy{copy}:80")).await?)
/// })
/// .await?;
/// copies.partition(&[&[0]]);
/// copies.client(1).put("orders/17", "paid").await?;
/// copies.heal();
/// copies.kill(1).await;
/// copies.restart(&[1]).await?;
/// # Ok(())
/// # }
/// ```
///
/// Copies are numbered from 0, and the first three vote. Time is real, so a failover takes a session's
/// TTL. Methods panic if a copy does not exist, or if they need it to run and it does not. Dropping the
/// value kills all copies and deletes their data.
pub struct TestService<S> {
    running: BTreeMap<usize, Running<S>>,
    start: Start<S>,
    configure: Box<dyn Fn(NodeBuilder) -> NodeBuilder + Send + Sync>,
    ports: Vec<ReservedPort>,
    /// The group of each copy in the current partition.
    groups: BTreeMap<MemberId, usize>,
    links: Links,
    _side: Side,
    directory: tempfile::TempDir,
}

struct Running<S> {
    process: Process,
    service: S,
}

/// The threads of one copy. Dropping it kills them.
struct Process {
    runtime: Option<Runtime>,
    node: Option<Node>,
    data_dir: PathBuf,
}

impl Drop for Process {
    fn drop(&mut self) {
        // Tokio refuses to wait on a thread that belongs to a runtime.
        thread::scope(|scope| {
            scope.spawn(|| {
                self.runtime.take().into_iter().for_each(|it| it.shutdown_timeout(DEADLINE));
                self.node.take().into_iter().for_each(quorate::internal::kill);
            });
        });
    }
}

/// Links are identified by copy, since the cluster chooses the real member ids.
fn link_id(copy: usize) -> MemberId {
    MemberId(copy as u64)
}

impl<S: Send + 'static> TestService<S> {
    /// Starts the nodes, and calls `service` with each one's client and number, also after a restart. It
    /// runs on the copy's own runtime, so the tasks that it spawns end with the copy.
    ///
    /// # Errors
    /// Fails if `service` does, or if a copy has not started within a minute.
    pub async fn start<F>(
        copies: usize,
        service: impl Fn(Client, usize) -> F + Send + Sync + 'static,
    ) -> Result<Self, Failure>
    where
        F: Future<Output = Result<S, Failure>> + Send + 'static,
    {
        Self::start_with(copies, |node| node, service).await
    }

    /// Like [`TestService::start`], with your own options for each node, other than its peer address and seeds.
    ///
    /// # Errors
    /// As for [`TestService::start`].
    pub async fn start_with<F>(
        copies: usize,
        configure: impl Fn(NodeBuilder) -> NodeBuilder + Send + Sync + 'static,
        service: impl Fn(Client, usize) -> F + Send + Sync + 'static,
    ) -> Result<Self, Failure>
    where
        F: Future<Output = Result<S, Failure>> + Send + 'static,
    {
        let ports = (0..copies).map(|_| ReservedPort::new()).collect::<Result<Vec<_>, _>>()?;
        let peers = ports
            .iter()
            .enumerate()
            .map(|(copy, port)| (link_id(copy), port.address().to_string()))
            .collect();
        let side = Side::start()?;
        let mut this = Self {
            running: BTreeMap::new(),
            start: Arc::new(move |client, copy| service(client, copy).boxed()),
            configure: Box::new(configure),
            ports,
            groups: BTreeMap::new(),
            links: side.run(Links::start(peers)).await?,
            _side: side,
            directory: tempfile::Builder::new().prefix("quorate-test-").tempdir()?,
        };
        this.restart(&Vec::from_iter(0..copies)).await?;
        Ok(this)
    }

    /// Returns what `service` returned for this copy.
    #[must_use]
    #[track_caller]
    pub fn service(&self, copy: usize) -> &S {
        &self.get(copy).service
    }

    /// Returns the client of this copy's node.
    #[must_use]
    #[track_caller]
    pub fn client(&self, copy: usize) -> Client {
        self.get(copy).process.node().client()
    }

    /// Waits until a condition holds for the services of all these copies.
    ///
    /// # Errors
    /// Fails after a minute.
    pub async fn until(&self, copies: &[usize], holds: impl Fn(&S) -> bool) -> Result<(), Failure> {
        let began = Instant::now();
        while let Some(copy) = copies.iter().find(|copy| !holds(self.service(**copy))) {
            if began.elapsed() > DEADLINE {
                return Err(format!(
                    "after {DEADLINE:?}, the condition does not hold for copy {copy}"
                )
                .into());
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        Ok(())
    }

    /// Cuts the links between the nodes of different groups, and heals all others. Copies in no group
    /// form one more, so `partition(&[&[0]])` isolates the first. Your service's own sockets are not cut.
    ///
    /// # Panics
    /// If a copy is named twice.
    #[track_caller]
    pub fn partition(&mut self, groups: &[&[usize]]) {
        self.groups.clear();
        for (group, copies) in groups.iter().enumerate() {
            for copy in *copies {
                assert!(*copy < self.ports.len(), "there is no copy {copy}");
                assert!(
                    self.groups.insert(link_id(*copy), group).is_none(),
                    "copy {copy} is named twice"
                );
            }
        }
        self.set_links();
    }

    /// Heals all links.
    pub fn heal(&mut self) {
        self.partition(&[]);
    }

    /// Ends a copy as a crash would: nothing is saved or released. Destructors run, but cannot reach
    /// the other copies. Its data directory stays.
    pub async fn kill(&mut self, copy: usize) {
        let running = self.take(copy);
        self.links.silence(link_id(copy));
        running.end().await;
        self.set_links();
    }

    /// Stops a copy gracefully, with [`Node::shutdown`].
    pub async fn stop(&mut self, copy: usize) {
        let mut running = self.take(copy);
        if let Some(node) = running.process.node.take() {
            node.shutdown().await;
        }
        running.end().await;
    }

    /// Starts these copies concurrently, with their data. Those that run are stopped first. A node starts
    /// only with a quorum, so name enough of them.
    ///
    /// # Errors
    /// As for [`TestService::start`]. None of these copies runs then.
    pub async fn restart(&mut self, copies: &[usize]) -> Result<(), Failure> {
        for copy in copies {
            if self.running.contains_key(copy) {
                self.stop(*copy).await;
            }
        }
        let started = try_join_all(copies.iter().map(|copy| self.launch(*copy))).await?;
        self.running.extend(copies.iter().copied().zip(started));
        Ok(())
    }

    fn launch(&self, copy: usize) -> impl Future<Output = Result<Running<S>, Failure>> + use<S> {
        let data_dir = self.directory.path().join(format!("copy{copy}"));
        let node = (self.configure)(Node::builder("test", &data_dir).start_timeout(DEADLINE));
        let node = node
            .listen(self.ports[copy].address())
            .seeds(self.ports.iter().take(SEEDS).map(ReservedPort::address));
        let (detours, start) = (self.links.of(link_id(copy)), self.start.clone());
        let node = quorate::internal::wrap_transport(
            node,
            Box::new(|transport| Arc::new(Linked { transport, detours })),
        );
        async move {
            let runtime = Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
            let tasks = runtime.handle().clone();
            let mut process = Process { runtime: Some(runtime), node: None, data_dir };
            let client = process.node.insert(tasks.spawn(node.start()).await??).client();
            let started = tasks
                .spawn(async move { tokio::time::timeout(DEADLINE, start(client, copy)).await });
            let late = |_| {
                format!(
                    "the service of copy {copy} did not return within {DEADLINE:?}; spawn its main loop"
                )
            };
            let service = started.await?.map_err(late)??;
            Ok(Running { process, service })
        }
    }

    fn set_links(&self) {
        self.links.set(|from, to| self.groups.get(&from) == self.groups.get(&to));
    }

    #[track_caller]
    fn get(&self, copy: usize) -> &Running<S> {
        let Some(running) = self.running.get(&copy) else { panic!("copy {copy} is not running") };
        running
    }

    fn take(&mut self, copy: usize) -> Running<S> {
        self.running.remove(&copy).unwrap_or_else(|| panic!("copy {copy} is not running"))
    }
}

impl Process {
    fn node(&self) -> &Node {
        self.node.as_ref().expect("a copy that runs has a node")
    }
}

impl<S: Send + 'static> Running<S> {
    async fn end(self) {
        let ended = tokio::task::spawn_blocking(move || {
            let data_dir = self.process.data_dir.clone();
            drop(self);
            wait_released(&data_dir);
        });
        if let Err(error) = ended.await {
            std::panic::resume_unwind(error.into_panic());
        }
    }
}

impl<S> std::fmt::Debug for TestService<S> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("TestService").field("running", &self.running.keys()).finish_non_exhaustive()
    }
}
