//! What the project's own tests need beyond the documented API: default settings, pauses and new
//! members. Only `program` is part of the released API. An id that does not fit is a panic.

use std::sync::Arc;

use async_trait::async_trait;
use quorate_client::Client;
use quorate_core::{Level, MemberId, Name};
use quorate_node::{
    Node, StartError,
    config::{Cluster, Config, Member},
    health::{Checks, Findings, HealthCheck, HealthContext},
};
use quorate_replica::outcome::Freshness;
use tokio::time::Instant;

use super::{SimCluster, SimOptions, address};
use crate::{
    course::simulated,
    program::SimProgram,
    rpc::Channel,
    transcript::Recording,
    wait::{DEADLINE, until},
};

impl SimCluster {
    /// Starts a program on a simulated host of its own.
    #[must_use]
    pub fn program(&self) -> SimProgram {
        SimProgram::start(&self.network)
    }
}

#[doc(hidden)]
impl SimCluster {
    /// Starts members with the defaults of `quorate serve`, and waits until each of them serves.
    pub async fn serving(members: u64) -> Self {
        Self::serving_with(members, |_| {}).await
    }

    /// Like [`SimCluster::serving`], with another configuration. Say why where you call it.
    pub async fn serving_with(
        members: u64,
        change: impl Fn(&mut Config) + Send + Sync + 'static,
    ) -> Self {
        let options = SimOptions { members, seed: simulated::seed(), ..SimOptions::default() };
        let started = Self::start_checked(Level::NEWEST, options, change).await;
        let cluster = started.expect("the cluster starts");
        cluster.wait_until_serving().await;
        cluster
    }

    /// Starts members that run the built-in health checks.
    pub(crate) async fn start_checked(
        level: Level,
        options: SimOptions,
        change: impl Fn(&mut Config) + Send + Sync + 'static,
    ) -> Result<Self, StartError> {
        let checks = Checks::builtin("/".as_ref()).with(UnlimitedDisk);
        Self::launch(level, SimOptions { checks, ..options }, Arc::new(change)).await
    }

    /// Waits until a linearizable read succeeds through every member that runs.
    pub async fn wait_until_serving(&self) {
        for node in self.nodes() {
            let read =
                || node.coordinator().read(Freshness::Linearizable, Instant::now() + DEADLINE);
            until("every member serves", async || read().await.is_ok()).await;
        }
    }

    /// A member that runs.
    pub fn node(&self, id: u64) -> &Node {
        &self.life(MemberId(id)).expect("the member runs").node
    }

    /// The members that run.
    pub fn nodes(&self) -> impl Iterator<Item = &Node> {
        self.running().map(|id| self.node(id.get()))
    }

    /// What a member starts with from now on.
    pub fn config_mut(&mut self, id: u64) -> &mut Config {
        &mut self.members.get_mut(&MemberId(id)).expect("a member").server
    }

    /// Prepares a new member with an empty disk, which joins the others when `restart` starts it.
    pub fn newcomer(&mut self, id: u64) -> Member {
        let join = self.members().filter(|it| it.get() != id).map(|it| address(it).peer).collect();
        self.add(MemberId(id), Level::NEWEST, Cluster { join, ..Cluster::default() });
        address(MemberId(id))
    }

    /// Starts all members that do not run, concurrently.
    pub async fn start_stopped(&mut self) -> Result<(), StartError> {
        self.begin(|_| true).await
    }

    /// Stops a member's tasks, as `SIGSTOP` does. Its connections stay open, and its clock runs.
    pub fn pause(&self, id: MemberId) {
        self.network.process(id).pause();
    }

    /// Lets a paused member continue.
    pub fn resume(&self, id: MemberId) {
        self.network.process(id).resume();
    }

    /// The members that run and are not paused.
    pub(crate) fn awake(&self) -> impl Iterator<Item = MemberId> {
        self.running().filter(|id| !self.network.process(*id).is_paused())
    }

    /// A member's client address.
    pub fn endpoint(&self, id: MemberId) -> String {
        address(id).client
    }

    /// A client of all members with the default configuration, in a new program.
    pub fn client(&self) -> Client {
        self.program().client()
    }

    /// A client of one member alone, in a new program.
    pub fn client_through(&self, id: MemberId) -> Client {
        self.program().client_with(|config| config.endpoints = vec![self.endpoint(id)])
    }

    /// A connection to one member for generated gRPC clients, in a new program.
    pub fn channel(&self, id: MemberId) -> Channel {
        self.program().channel(id)
    }

    /// Starts to record the messages and state changes, for a golden trace.
    pub fn record(&self) -> Recording {
        Recording::start(self)
    }
}

/// Replaces the check of free space, which would measure the machine's disk.
struct UnlimitedDisk;

#[async_trait]
impl HealthCheck for UnlimitedDisk {
    fn name(&self) -> Name {
        Name::new("disk_space").expect("the text is a valid name")
    }

    async fn check(&self, _: &HealthContext) -> Result<Findings, String> {
        Ok(Findings::new())
    }
}
