//! Coordinators with sockets and disks in the test's own process, for tests of what is built on
//! Quorate.
//!
//! Each coordinator has a thread with a runtime of its own, ports on loopback, and a data directory
//! below a temporary one. All that they say to each other goes through proxies (`links`), which
//! hold it back when links are cut.
//!
//! Invariants: an address belongs to its member as long as the cluster lives, whether it runs or
//! not; a life of a member begins when nothing of the one before is left. Must not know what the
//! cluster is used for.

mod error;
mod internal;
mod leader;
mod links;
mod member;
mod service;
mod side;

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
    time::Duration,
};

use quorate_client::{Client, ClientConfig};
use quorate_control::coordinator::Coordinator;
use quorate_core::MemberId;
use quorate_node::config::{Config, Member};

pub use error::TestClusterError;
pub use service::TestService;

use self::{
    leader::Electorate,
    links::Links,
    member::{Life, Mode, Place},
    side::Side,
};
use crate::{
    cluster::{Agreed, NotRunning},
    wait::DEADLINE,
};

/// How long a call of [`TestCluster::client`] may take with all its retries.
const CALL_MAX: Duration = Duration::from_secs(20);

type Change = Box<dyn Fn(&mut Config) + Send + Sync>;

/// A cluster of real coordinators in this process, with fault injection. To test a service that embeds its
/// coordinators, use [`TestService`].
///
/// ```
/// use quorate_testkit::TestCluster;
///
/// #[tokio::main(flavor = "current_thread")] // in a test: #[tokio::test]
/// async fn main() -> Result<(), Box<dyn std::error::Error>> {
///     let mut cluster = TestCluster::start(3).await?;
///     let client = cluster.client()?;
///     client.put("orders/17", "paid").await?;
///
///     // The leader is cut off from the others: they elect another one and continue.
///     let old = cluster.leader().await?;
///     cluster.partition(&[&[old]])?;
///     let new = cluster.leader().await?;
///     assert_ne!(old, new);
///     client.put("orders/17", "shipped").await?;
///
///     // The partition heals, and the new leader dies.
///     cluster.heal();
///     cluster.kill(new).await?;
///     assert_ne!(cluster.leader().await?, new);
///     let found = client.get("orders/17").await?.value.expect("it was acknowledged");
///     assert_eq!(found.version, 2);
///
///     // It restarts with its data, and catches up.
///     cluster.restart(new).await?;
///     cluster.converge().await?;
///     cluster.shutdown().await;
///     Ok(())
/// }
/// ```
///
/// The faults, and their limits:
///
/// | | simulates | limit |
/// | --- | --- | --- |
/// | [`partition`](Self::partition) | silent packet loss between coordinators; TCP retransmits after [`heal`](Self::heal) | clients reach every member |
/// | [`pause`](Self::pause) | `SIGSTOP`: no task runs, and sockets accept connections without responding | queued disk writes complete |
/// | [`kill`](Self::kill) | `SIGKILL`: tasks and writes end, and connections break | sled flushes its buffers, which a real restart recovers from the journal |
/// | [`stop`](Self::stop) | `SIGTERM` | |
///
/// It runs in real time; [`SimCluster`](crate::SimCluster) has simulated time and power loss. Elections take
/// one to two seconds, unless you configure them with [`start_with`](Self::start_with). A call to a paused
/// member fails over when another one responds, and a watch after the keepalive timeout of about eight seconds.
///
/// Dropping it kills all members, and frees their threads, ports and data.
pub struct TestCluster {
    /// Ends first: nothing of it may reach what follows.
    lives: BTreeMap<MemberId, Life>,
    places: BTreeMap<MemberId, Place>,
    initial_members: Vec<Member>,
    change: Change,
    mode: Mode,
    links: Links,
    side: Side,
    directory: tempfile::TempDir,
}

impl TestCluster {
    /// Starts members with the ids 1, 2 and so on, and waits for a leader.
    ///
    /// # Errors
    /// Fails if a member does not start, or no leader is elected.
    pub async fn start(members: u64) -> Result<Self, TestClusterError> {
        Self::start_with(members, |_| {}).await
    }

    /// Like [`TestCluster::start`], and applies `change` at every start of a member. It cannot change
    /// addresses, ids or data directories.
    ///
    /// # Errors
    /// Fails if a member does not start, or no leader is elected.
    pub async fn start_with(
        members: u64,
        change: impl Fn(&mut Config) + Send + Sync + 'static,
    ) -> Result<Self, TestClusterError> {
        Self::launch(members, Mode::Faults, Box::new(change)).await
    }

    async fn launch(members: u64, mode: Mode, change: Change) -> Result<Self, TestClusterError> {
        let directory = tempfile::Builder::new().prefix("quorate-test-").tempdir();
        let directory = directory.map_err(TestClusterError::io("no temporary directory"))?;
        let side = Side::start().map_err(TestClusterError::io("no thread for the links"))?;
        let (lives, places, initial_members, links) = Default::default();
        let mut cluster =
            Self { lives, places, initial_members, change, mode, links, side, directory };
        let reserved = (1..=members).map(|id| cluster.reserve(MemberId(id)));
        cluster.initial_members = reserved.collect::<Result<_, _>>()?;
        if mode == Mode::Faults {
            let peers = cluster.initial_members.iter().map(|it| (it.id, it.peer.clone())).collect();
            let links = cluster.side.run(Links::start(peers)).await;
            cluster.links = links.map_err(TestClusterError::io("no ports for the links"))?;
        }
        cluster.start_stopped().await?;
        cluster.leader().await?;
        cluster.side.run(cluster.electorate().founded(DEADLINE)).await?;
        Ok(cluster)
    }

    /// All members, running or not.
    pub fn members(&self) -> impl Iterator<Item = MemberId> {
        self.places.keys().copied()
    }

    /// The running members, including paused ones.
    pub fn running(&self) -> impl Iterator<Item = MemberId> {
        self.lives.keys().copied()
    }

    /// A member's client address, as `host:port`.
    ///
    /// # Errors
    /// [`TestClusterError::NoSuchMember`].
    pub fn endpoint(&self, id: MemberId) -> Result<String, TestClusterError> {
        Ok(self.place(id)?.client.to_string())
    }

    /// The client addresses of all members.
    pub fn endpoints(&self) -> impl Iterator<Item = String> {
        self.places.values().map(|place| place.client.to_string())
    }

    /// A member's data directory.
    ///
    /// # Errors
    /// [`TestClusterError::NoSuchMember`].
    pub fn data_dir(&self, id: MemberId) -> Result<&Path, TestClusterError> {
        Ok(&self.place(id)?.data_dir)
    }

    /// A client of all members, with a timeout of 20 seconds. It connects on first use. For another
    /// configuration, use [`TestCluster::endpoints`].
    ///
    /// # Errors
    /// [`TestClusterError::Client`].
    pub fn client(&self) -> Result<Client, TestClusterError> {
        Ok(Client::new(ClientConfig::new(self.endpoints()).with_timeout(CALL_MAX))?)
    }

    /// A client that uses only this member, with the default timeout of five seconds.
    ///
    /// # Errors
    /// [`TestClusterError::NoSuchMember`], [`TestClusterError::Client`].
    pub fn client_through(&self, id: MemberId) -> Result<Client, TestClusterError> {
        Ok(Client::new(ClientConfig::new([self.endpoint(id)?]))?)
    }

    /// A running member's in-process handle. It does not respond while the member is paused.
    ///
    /// # Errors
    /// [`TestClusterError::NotRunning`].
    #[doc(hidden)]
    pub fn coordinator(&self, id: MemberId) -> Result<Coordinator, TestClusterError> {
        Ok(self.life(id)?.coordinator().clone())
    }

    /// Waits up to a minute for a leader that a majority has just confirmed.
    ///
    /// # Errors
    /// [`TestClusterError::NoLeader`], with each member's role.
    pub async fn leader(&self) -> Result<MemberId, TestClusterError> {
        self.leader_within(DEADLINE).await
    }

    /// Like [`TestCluster::leader`], with another timeout.
    ///
    /// # Errors
    /// [`TestClusterError::NoLeader`], with each member's role.
    pub async fn leader_within(&self, within: Duration) -> Result<MemberId, TestClusterError> {
        self.side.run(self.electorate().leader(within)).await
    }

    /// Waits up to a minute until all running, unpaused members have the same log index and state.
    ///
    /// # Errors
    /// [`TestClusterError::NotConverged`], with each member's position.
    pub async fn converge(&self) -> Result<Agreed, TestClusterError> {
        self.side.run(self.electorate().converge(DEADLINE)).await
    }

    /// Cuts the links between members of different groups, and heals all others. Members in no group form
    /// one more, so `partition(&[&[leader]])` isolates the leader.
    ///
    /// Messages that were already delivered can still take effect.
    ///
    /// # Errors
    /// [`TestClusterError::NoSuchMember`], [`TestClusterError::TwoGroups`]; nothing is cut then.
    pub fn partition(&self, groups: &[&[MemberId]]) -> Result<(), TestClusterError> {
        let mut group_of = BTreeMap::new();
        for (group, id) in
            groups.iter().enumerate().flat_map(|(at, ids)| ids.iter().map(move |id| (at, *id)))
        {
            self.place(id)?;
            if group_of.insert(id, group).is_some_and(|other| other != group) {
                return Err(TestClusterError::TwoGroups(id));
            }
        }
        self.links.set(|from, to| group_of.get(&from) == group_of.get(&to));
        tracing::debug!(?groups, "partitioned the cluster");
        Ok(())
    }

    /// Heals all links. It neither resumes nor restarts members.
    pub fn heal(&self) {
        self.links.set(|_, _| true);
        tracing::debug!("mended all links");
    }

    /// Pauses a member until [`TestCluster::resume`], and returns once it is paused. Idempotent.
    ///
    /// # Errors
    /// [`TestClusterError::NotRunning`].
    pub async fn pause(&mut self, id: MemberId) -> Result<(), TestClusterError> {
        self.life_mut(id)?.pause().await;
        tracing::debug!(member = %id, "paused a member");
        Ok(())
    }

    /// Resumes a paused member.
    ///
    /// # Errors
    /// [`TestClusterError::NotRunning`].
    pub fn resume(&mut self, id: MemberId) -> Result<(), TestClusterError> {
        self.life_mut(id)?.resume();
        tracing::debug!(member = %id, "resumed a member");
        Ok(())
    }

    /// Kills a member, and waits until its threads have ended. Its data directory stays.
    ///
    /// # Errors
    /// [`TestClusterError::NotRunning`].
    pub async fn kill(&mut self, id: MemberId) -> Result<(), TestClusterError> {
        self.take(id)?.kill().await;
        tracing::debug!(member = %id, "killed a member");
        Ok(())
    }

    /// Stops a member gracefully: it transfers leadership and closes its storage. A paused one is resumed first.
    ///
    /// # Errors
    /// [`TestClusterError::NotRunning`].
    pub async fn stop(&mut self, id: MemberId) -> Result<(), TestClusterError> {
        self.take(id)?.stop().await;
        tracing::debug!(member = %id, "stopped a member");
        Ok(())
    }

    /// Starts a member with its data and addresses, after a graceful stop if it is running. Does not wait for
    /// a leader.
    ///
    /// # Errors
    /// [`TestClusterError`]; the member does not run then.
    pub async fn restart(&mut self, id: MemberId) -> Result<(), TestClusterError> {
        self.place(id)?;
        if self.lives.contains_key(&id) {
            self.stop(id).await?;
        }
        self.begin(&[id]).await
    }

    /// Heals all links, and stops all members gracefully.
    pub async fn shutdown(mut self) {
        self.heal();
        let lives = std::mem::take(&mut self.lives);
        futures::future::join_all(lives.into_values().map(Life::stop)).await;
    }

    /// Starts members that do not run, all at once.
    async fn begin(&mut self, ids: &[MemberId]) -> Result<(), TestClusterError> {
        let mut starting = Vec::new();
        for id in ids {
            let place = self.place(*id)?;
            let mut server = self.config_at(place);
            server.security = place.security.clone();
            server.etcd = place.serves_etcd;
            let life = Life::begin(server, self.mode, self.links.of(*id));
            starting.push(life.map_err(TestClusterError::io("no thread for a member"))?);
        }
        // Those that started are kept when others did not: the cluster ends them.
        for begun in self.side.run(member::all_within(starting, DEADLINE)).await {
            let life = begun?;
            self.lives.insert(life.id(), life);
        }
        Ok(())
    }

    fn reserve(&mut self, id: MemberId) -> Result<Member, TestClusterError> {
        let place = Place::reserve(id, self.directory.path());
        let place = place.map_err(TestClusterError::io("no free ports on loopback"))?;
        Ok(self.places.entry(id).or_insert(place).member())
    }

    fn config_at(&self, place: &Place) -> Config {
        let own = place.member();
        let mut config = Config::local(own.id, &self.initial_members, &place.data_dir);
        (self.change)(&mut config);
        place.settle(&mut config);
        config.cluster.initial_members.clone_from(&self.initial_members);
        if !self.initial_members.contains(&own) {
            let others = self.places.values().map(Place::member).filter(|other| *other != own);
            config.cluster.join = others.map(|other| other.peer).collect();
            config.cluster.initial_members.clear();
        }
        config
    }

    /// Who may lead now.
    fn electorate(&self) -> Electorate {
        let standing = self.lives.values().filter(|life| !life.is_paused());
        Electorate {
            members: self.members().collect(),
            paused: self
                .lives
                .values()
                .filter(|it| it.is_paused())
                .map(Life::id)
                .collect::<BTreeSet<_>>(),
            standing: standing.map(|life| life.coordinator().clone()).collect(),
        }
    }

    fn place(&self, id: MemberId) -> Result<&Place, TestClusterError> {
        self.places.get(&id).ok_or(TestClusterError::NoSuchMember(id))
    }

    fn life(&self, id: MemberId) -> Result<&Life, TestClusterError> {
        self.place(id)?;
        Ok(self.lives.get(&id).ok_or(NotRunning(id))?)
    }

    fn life_mut(&mut self, id: MemberId) -> Result<&mut Life, TestClusterError> {
        self.place(id)?;
        Ok(self.lives.get_mut(&id).ok_or(NotRunning(id))?)
    }

    fn take(&mut self, id: MemberId) -> Result<Life, TestClusterError> {
        self.place(id)?;
        Ok(self.lives.remove(&id).ok_or(NotRunning(id))?)
    }
}

impl Drop for TestCluster {
    fn drop(&mut self) {
        // All at once, so that one waits while another ends.
        self.lives.values_mut().for_each(Life::condemn);
        self.lives.clear();
    }
}

impl std::fmt::Debug for TestCluster {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let running: Vec<_> = self.running().collect();
        let directory = self.directory.path();
        f.debug_struct("TestCluster")
            .field("running", &running)
            .field("directory", &directory)
            .finish()
    }
}
