//! A whole cluster in one thread.
//!
//! Invariant: a crashed member's former life reaches neither its disk nor the network again;
//! what still runs of it is waited for at [`SimCluster::shutdown`].
//!
//! ```
//! use std::time::Duration;
//! use quorate_core::MemberId;
//! use quorate_replica::outcome::Freshness;
//! use quorate_testkit::{SimCluster, SimOptions, put};
//! use tokio::time::Instant;
//!
//! # #[tokio::main(flavor = "current_thread", start_paused = true)]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let mut cluster = SimCluster::start(SimOptions::default()).await?;
//! let leader = cluster.leader(Duration::from_secs(10)).await?;
//!
//! // Write through a follower, while the other one has crashed.
//! let mut others = cluster.members().filter(|id| *id != leader);
//! let (writer, victim) = (others.next().unwrap(), others.next().unwrap());
//! drop(others);
//! cluster.crash(victim);
//! let deadline = Instant::now() + Duration::from_secs(5);
//! cluster.coordinator(writer)?.propose(put("key", "value"), deadline).await?;
//!
//! // It comes back with what it had synced, and catches up.
//! cluster.restart(victim).await?;
//! let agreed = cluster.converge(Duration::from_secs(30)).await?;
//! assert_eq!(agreed.revision.get(), 2, "the settings of a new cluster, and what was written");
//! cluster.shutdown().await;
//! # Ok(())
//! # }
//! ```

mod internal;
mod member;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::future::try_join_all;
use quorate_control::coordinator::Coordinator;
use quorate_core::{
    Command, Key, Level, LogIndex, MemberId, Operation, Record, Revision, StateHash, Transaction,
};
use quorate_grpc::watch::WatchServer;
use quorate_node::{
    StartError,
    config::{Advertise, Cluster, Config, Member, Raft},
    health::Checks,
};
use quorate_replica::outcome::Role;
use quorate_storage::runtime;
use rand::{RngExt, SeedableRng, rngs::StdRng};
use tokio::{task::JoinHandle, time::Instant};

use self::member::{Running, SimMember};
pub(crate) use self::member::{address, member_at, peer_at};
use crate::{
    clock::SimClock,
    network::{Conditions, SimNetwork},
};

/// How often a condition that nobody tells of is looked at, in simulated time.
const LOOK_EVERY: Duration = Duration::from_millis(10);

/// Changes the configuration of each member.
type Change = Arc<dyn Fn(&mut Config) + Send + Sync>;

/// The configuration of a simulated cluster.
#[derive(Debug, Clone)]
pub struct SimOptions {
    /// How many members it has; their ids are 1, 2, and so on.
    pub members: u64,
    /// Seeds delays, broken connections, and the data lost in a crash.
    pub seed: u64,
    /// The latency and reliability of the links.
    pub conditions: Conditions,
    /// The latency of an fsync.
    pub barrier: Duration,
    /// Raft timing, and the checkpoint interval.
    pub raft: Raft,
    /// The leader's health checks.
    pub checks: Checks,
}

/// Three members on reliable links, without health checks.
impl Default for SimOptions {
    fn default() -> Self {
        let (conditions, raft) = (Conditions::default(), Raft::default());
        let checks = Checks::none();
        Self { members: 3, seed: 1, conditions, barrier: Duration::ZERO, raft, checks }
    }
}

/// The member has crashed or was stopped, or there is no such member.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("member {0} is not running")]
pub struct NotRunning(pub MemberId);

/// No leader was elected in time.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("no leader within {0:?}")]
pub struct NoLeader(pub Duration);

/// The running members did not reach the same state in time.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("not the same state everywhere within {within:?}: {members:?}")]
pub struct NotConverged {
    /// The timeout.
    pub within: Duration,
    /// Each member's position.
    pub members: Vec<(MemberId, Agreed)>,
}

/// The position and hash of a state machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Agreed {
    /// The last log entry in it.
    pub index: LogIndex,
    /// Its revision.
    pub revision: Revision,
    /// Its hash.
    pub hash: StateHash,
}

/// A simulated cluster. The [crate] documentation has an example.
pub struct SimCluster {
    network: SimNetwork,
    members: BTreeMap<MemberId, SimMember>,
    random: StdRng,
    options: SimOptions,
    change: Change,
    /// Former lives that are ending.
    endings: Vec<JoinHandle<()>>,
    /// Fatal errors that members had reported before they were crashed or stopped.
    past_fatal_errors: Vec<String>,
}

impl SimCluster {
    /// Starts all members, and waits until they have formed a cluster. On a current-thread runtime with
    /// paused time, the options determine the execution.
    ///
    /// # Errors
    /// [`StartError`] of the first member that did not start.
    pub async fn start(options: SimOptions) -> Result<Self, StartError> {
        Self::start_at(Level::NEWEST, options).await
    }

    /// Like [`SimCluster::start`], with members that support only this feature level. Below [`Level::SERVED_MIN`], they
    /// serve at it, which is only good for writing old data.
    ///
    /// # Errors
    /// [`StartError`] of the first member that did not start.
    pub async fn start_at(level: Level, options: SimOptions) -> Result<Self, StartError> {
        Self::launch(level, options, Arc::new(|_| {})).await
    }

    async fn launch(level: Level, options: SimOptions, change: Change) -> Result<Self, StartError> {
        runtime::seed_thread(options.seed);
        let mut cluster = Self {
            network: SimNetwork::new(options.seed, options.conditions),
            members: BTreeMap::new(),
            random: StdRng::seed_from_u64(options.seed.wrapping_add(1)),
            options,
            change,
            endings: Vec::new(),
            past_fatal_errors: Vec::new(),
        };
        let ids = (1..=cluster.options.members).map(MemberId);
        let initial_members: Vec<_> = ids.map(address).collect();
        for Member { id, .. } in &initial_members {
            let initial_members = initial_members.clone();
            cluster.add(*id, level, Cluster { initial_members, ..Cluster::default() });
        }
        cluster.begin(|_| true).await?;
        Ok(cluster)
    }

    fn add(&mut self, id: MemberId, level: Level, cluster: Cluster) {
        let config = Config { raft: self.options.raft.clone(), ..Config::new(id, "/", cluster) };
        let mut server = config;
        let Member { peer, client, .. } = address(id);
        server.advertise = Advertise { peer: Some(peer), client: Some(client) };
        (self.change)(&mut server);
        self.members.insert(id, SimMember::new(server, level, &self.options));
    }

    /// Starts the chosen members that do not run, concurrently.
    async fn begin(&mut self, chosen: impl Fn(MemberId) -> bool) -> Result<(), StartError> {
        let stopped =
            self.members.iter_mut().filter(|(id, it)| chosen(**id) && it.running.is_none());
        let stopped: Vec<_> = stopped.map(|(_, member)| member).collect();
        let opened = stopped.iter().map(|member| member.open(&self.network));
        let running = try_join_all(opened.collect::<Result<Vec<_>, _>>()?).await?;
        for (member, running) in stopped.into_iter().zip(running) {
            member.running = Some(running);
        }
        Ok(())
    }

    /// The network between the members.
    #[must_use]
    pub fn network(&self) -> &SimNetwork {
        &self.network
    }

    /// All members, running or not.
    pub fn members(&self) -> impl Iterator<Item = MemberId> {
        self.members.keys().copied()
    }

    /// The members that run.
    pub fn running(&self) -> impl Iterator<Item = MemberId> {
        self.members.iter().filter(|(_, member)| member.running.is_some()).map(|(id, _)| *id)
    }

    /// The handle of a member that runs.
    ///
    /// # Errors
    /// [`NotRunning`].
    pub fn coordinator(&self, id: MemberId) -> Result<&Coordinator, NotRunning> {
        Ok(self.life(id)?.node.coordinator())
    }

    /// A running member's watch service, for `WatchServiceClient`. Its streams end with the member.
    ///
    /// # Errors
    /// [`NotRunning`].
    pub fn watches(&self, id: MemberId) -> Result<WatchServer, NotRunning> {
        Ok(self.life(id)?.watches())
    }

    /// A member's wall clock.
    ///
    /// # Errors
    /// [`NotRunning`] when there is no such member.
    pub fn clock(&self, id: MemberId) -> Result<&SimClock, NotRunning> {
        self.members.get(&id).map(|member| &member.clock).ok_or(NotRunning(id))
    }

    /// Sets a member's fsync latency.
    ///
    /// # Errors
    /// [`NotRunning`] when there is no such member.
    pub fn slow_disk(&self, id: MemberId, barrier: Duration) -> Result<(), NotRunning> {
        self.members.get(&id).ok_or(NotRunning(id))?.barrier.set(barrier);
        tracing::debug!(member = %id, ?barrier, "slowed a disk");
        Ok(())
    }

    /// Makes a member start an election, as if its leader had failed.
    ///
    /// # Errors
    /// [`NotRunning`].
    pub fn doubt_leader(&self, id: MemberId) -> Result<(), NotRunning> {
        self.life(id)?.replica().doubt_leader();
        Ok(())
    }

    /// Restores the initial fsync latency of all members.
    pub fn mend_disks(&self) {
        self.members.values().for_each(|member| member.barrier.set(self.options.barrier));
    }

    /// Waits for a leader among all members that run.
    ///
    /// # Errors
    /// [`NoLeader`].
    pub async fn leader(&self, within: Duration) -> Result<MemberId, NoLeader> {
        let running: Vec<_> = self.running().collect();
        self.leader_among(&running, within).await
    }

    /// Waits until one of these members is a leader, and returns the one with the highest term. An isolated
    /// leader counts until it steps down.
    ///
    /// # Errors
    /// [`NoLeader`].
    pub async fn leader_among(
        &self,
        members: &[MemberId],
        within: Duration,
    ) -> Result<MemberId, NoLeader> {
        let give_up = Instant::now() + within;
        loop {
            let running = members.iter().filter_map(|id| self.coordinator(*id).ok());
            let statuses = running.map(|it| (it.status(), it.member_id()));
            let leaders = statuses.filter(|(status, _)| status.role == Role::Leader);
            if let Some((_, leader)) = leaders.max_by_key(|(status, _)| status.term) {
                return Ok(leader);
            }
            if Instant::now() >= give_up {
                return Err(NoLeader(within));
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }

    /// Waits until all members that run have applied the same log to the same state.
    ///
    /// # Errors
    /// [`NotConverged`].
    pub async fn converge(&self, within: Duration) -> Result<Agreed, NotConverged> {
        let give_up = Instant::now() + within;
        loop {
            let running = self.running().filter_map(|id| self.coordinator(id).ok());
            let members = match agreed(running) {
                Ok(agreed) => return Ok(agreed),
                Err(members) => members,
            };
            if Instant::now() >= give_up {
                return Err(NotConverged { within, members });
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }

    /// Simulates a power loss: connections break, and a seeded part of the unsynced data is lost. Does nothing
    /// if the member is not running.
    pub fn crash(&mut self, id: MemberId) {
        let Some(running) = self.take(id) else { return };
        self.network.end_life(id);
        running.disk.end();
        if let Some(member) = self.members.get(&id) {
            member.disk.crash(self.random.random());
        }
        tracing::debug!(member = %id, "crashed a member");
        // Cut off from disk and network, it can only end.
        self.endings.push(tokio::spawn(running.end()));
    }

    /// Stops a member gracefully, if it is running.
    pub async fn stop(&mut self, id: MemberId) {
        if let Some(running) = self.take(id) {
            running.stop().await;
            // What it has sent still arrives.
            self.network.refuse_clients(id);
            tokio::time::sleep(self.options.conditions.delay_max).await;
            self.network.end_life(id);
        }
    }

    /// Sets the feature level that a member supports from its next start, as another release would.
    ///
    /// # Errors
    /// [`NotRunning`] when there is no such member.
    pub fn replace(&mut self, id: MemberId, level: Level) -> Result<(), NotRunning> {
        self.members.get_mut(&id).ok_or(NotRunning(id))?.level = level;
        Ok(())
    }

    /// Starts a stopped member with its data.
    ///
    /// # Errors
    /// [`StartError`]; the member does not run then.
    pub async fn restart(&mut self, id: MemberId) -> Result<(), StartError> {
        self.stop(id).await;
        self.begin(|other| other == id).await
    }

    /// Stops all members.
    pub async fn shutdown(mut self) {
        self.network.heal();
        let ids: Vec<_> = self.members().collect();
        for id in ids {
            self.stop(id).await;
        }
        for ending in self.endings {
            if let Err(error) = ending.await {
                tracing::warn!(%error, "a former life ended badly");
            }
        }
    }

    /// Every fatal error so far, including those of members that have restarted since.
    pub(crate) fn fatal_errors(&self) -> Vec<String> {
        let running = self.members.values().filter_map(|member| member.running.as_ref());
        let current = running.filter_map(Running::fatal_error);
        self.past_fatal_errors.iter().cloned().chain(current).collect()
    }

    /// Makes a running member's disk fail until the member restarts.
    #[cfg(test)]
    pub(crate) fn fail_disk(&self, id: MemberId) {
        self.members[&id].running.as_ref().expect("the member is running").disk.end();
    }

    /// Flips a bit in a member's `"log"` or `"state"`. Returns false if there is no such byte.
    #[cfg(test)]
    pub(crate) fn corrupt(&self, id: MemberId, database: &str, byte: usize) -> bool {
        self.members[&id].disk.flip(database, byte, 0)
    }

    /// A running member's storage metrics.
    #[cfg(test)]
    pub(crate) fn storage_metrics(&self, id: MemberId) -> Arc<quorate_storage::Metrics> {
        self.life(id).expect("the member is running").replica().storage_metrics()
    }

    fn life(&self, id: MemberId) -> Result<&Running, NotRunning> {
        self.members.get(&id).and_then(|member| member.running.as_ref()).ok_or(NotRunning(id))
    }

    fn take(&mut self, id: MemberId) -> Option<Running> {
        let running = self.members.get_mut(&id)?.running.take()?;
        self.network.process(id).resume();
        // Checked now: after a crash has removed its disk, the replica is expected to fail.
        self.past_fatal_errors.extend(running.fatal_error());
        Some(running)
    }
}

/// The state that all of these have reached, each with its whole log applied; or where they are.
pub(crate) fn agreed<'a>(
    coordinators: impl Iterator<Item = &'a Coordinator>,
) -> Result<Agreed, Vec<(MemberId, Agreed)>> {
    let (mut members, mut whole) = (Vec::new(), true);
    for coordinator in coordinators {
        let view = coordinator.view();
        let (revision, hash) = (view.state.revision(), view.state.hash());
        let reached = Agreed { index: view.index, revision, hash };
        whole &= coordinator.status().last_log_index == reached.index;
        members.push((coordinator.member_id(), reached));
    }
    match members.first() {
        Some((_, first)) if whole && members.iter().all(|(_, reached)| reached == first) => {
            Ok(*first)
        }
        _ => Err(members),
    }
}

/// A command that writes one entry.
#[must_use]
pub fn put(key: impl Into<Bytes>, value: impl Into<Bytes>) -> Command {
    let (key, record) = (Key::entry(key), Record::Entry(value.into().into()));
    let put = Operation::Put { key, record, return_previous: false };
    Command::Transaction(Transaction { success: vec![put], ..Transaction::default() })
}
