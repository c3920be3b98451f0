//! A replica with seeds: it finds its member id before consensus starts.
//!
//! Order of use: [`Applicant::open`], serve [`Applicant::service`], [`Applicant::discover`], then as
//! for any [`Replica`], with the service still served.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use futures::future::BoxFuture;
use quorate_core::{Kind, Level, MemberId, Revision};
use quorate_storage::Storage;
use tokio::{sync::watch, time::Instant};

use super::{Environment, Replica, StartError, check_identity, open_storage};
use crate::{
    bootstrap::BootstrapError,
    config::{Config, Seeds},
    consensus::{
        Raft, leader_of,
        membership::{Autopilot, Members},
    },
    outcome::Freshness,
    seeds::{self, Discovery, Endpoints, SeededMember},
    store::Store,
    transport::seed::Seed,
};

const RETRY_INTERVAL: Duration = Duration::from_millis(100);
const READ_TIMEOUT: Duration = Duration::from_secs(10);

/// A coordinator with seeds whose storage is open, but which is not a member yet.
pub struct Applicant {
    config: Config,
    environment: Environment,
    storage: Storage,
    discovery: Discovery,
}

impl Applicant {
    /// Opens the storage. Blocks. `peer` and `client` are the addresses of the bound sockets.
    ///
    /// # Errors
    /// Fails with [`StartError`] if the storage cannot be opened or belongs to another cluster.
    pub fn open(
        config: Config,
        seeds: Seeds,
        (peer, client): (SocketAddr, Option<SocketAddr>),
        environment: Environment,
    ) -> Result<Self, StartError> {
        let storage = open_storage(Level::NEWEST, &config, &environment)?;
        check_identity(&storage)?;
        let endpoints = Endpoints { advertise: config.advertise.clone(), peer, client };
        let discovery = Discovery::open(
            (&config, seeds, endpoints),
            (storage.clone(), environment.disk.clone()),
            environment.transport.clone(),
            environment.clock.clone(),
            environment.draw_cluster_id,
        )?;
        Ok(Self { config, environment, storage, discovery })
    }

    /// Sets the memory that this coordinator may use, so that a leader can reject it if the data
    /// does not fit.
    #[must_use]
    pub fn with_memory(self, bytes: u64) -> Self {
        self.discovery.set_memory(bytes);
        self
    }

    /// Returns the service that other coordinators with seeds call, both before and after this one
    /// is a member.
    #[must_use]
    pub fn service(&self) -> Arc<dyn Seed> {
        self.discovery.context.state.clone()
    }

    /// Founds, joins or rejoins the cluster. `waits_for` receives the reason of each delay.
    ///
    /// # Errors
    /// Fails if this coordinator cannot become a member; the storage is then closed. After
    /// [`BootstrapError::Removed`], start again with an empty disk.
    pub fn discover(
        self,
        waits_for: &watch::Sender<String>,
    ) -> BoxFuture<'_, Result<Replica, StartError>> {
        Box::pin(async move {
            let Self { mut config, environment, storage, discovery } = self;
            let member = match discovery.run(waits_for).await {
                Ok(member) => member,
                Err(error) => {
                    storage.close().await;
                    return Err(error.into());
                }
            };
            let own = member.context.own.borrow().clone();
            config.node.id = member.identity.member_id;
            (config.advertise.peer, config.advertise.client) = (own.peer, own.client);
            // These addresses are searched for members that have moved.
            config.cluster.join = member.context.seeds();
            let mut replica = Replica::over(storage, config, environment);
            replica.seeded = Some(member);
            Ok(replica)
        })
    }

    /// Returns the storage metrics.
    pub fn storage_metrics(&self) -> Arc<quorate_storage::Metrics> {
        self.storage.metrics()
    }
}

impl Replica {
    /// Replaces the seeds, if this member has started with seeds.
    pub fn set_seeds(&self, seeds: Seeds) {
        if let Some(seeded) = &self.seeded {
            seeded.context.seeds.send_replace(seeds);
        }
    }

    /// Starts enrollment and the autopilot, unless this member yields to another cluster. Every founder writes the
    /// initial membership before it votes, so that founding does not depend on any single one of them.
    pub(super) async fn start_seeded(
        &self,
        seeded: &SeededMember,
        members: &Members,
    ) -> Result<(), StartError> {
        if let Some(founders) = &seeded.founders {
            Self::initialise(&members.raft, founders).await?;
            if members.me == MemberId(1) {
                let campaign = campaign(members.raft.clone(), self.config.raft.election_max());
                self.tasks.spawn(self.stop.clone().run_until_cancelled_owned(campaign));
            }
        }
        let context = &seeded.context;
        let stored = members
            .raft
            .with_raft_state(|state| state.membership_state.effective().membership().clone());
        let stored = stored.await.map_err(|error| StartError::Consensus(error.to_string()))?;
        context.state.set_membership(&stored);
        // Before enrollment starts: with a second member, this cluster could no longer yield.
        seeds::admit(context).await?;

        context.state.attach(members.clone());
        let autopilot =
            Autopilot::new(members.clone(), context.client.clone(), context.seeds.subscribe());
        self.tasks.spawn_critical("autopilot", autopilot.run(self.stop.clone()));
        Ok(())
    }
}

/// Each founder votes for itself in term 1. This ends that split vote before the election timeout.
async fn campaign(raft: Raft, duration: Duration) {
    let end = Instant::now() + duration;
    loop {
        tokio::time::sleep(RETRY_INTERVAL).await;
        let is_over = leader_of(&raft).is_some() || Instant::now() >= end;
        if is_over || raft.trigger().elect(true).await.is_err() {
            return;
        }
    }
}

/// Whether the cluster lacks its initial settings. Any member may write them, since the founders may
/// fail before they do.
pub(super) async fn needs_settings(store: &Store, is_founding: bool) -> bool {
    // A read would wait for the first raise, and the writes of clients could then get ahead.
    if is_founding {
        return true;
    }
    loop {
        match store.read(Freshness::Linearizable, Instant::now() + READ_TIMEOUT).await {
            Ok(view) => {
                let has_defaults = view.state.records_of(Kind::Setting).next().is_none();
                return has_defaults && view.state.revision() == Revision(0);
            }
            Err(_) => tokio::time::sleep(RETRY_INTERVAL).await,
        }
    }
}

/// Why a member with seeds stops. Its remedy is a restart, not `quorate member rejoin`.
pub(super) fn stop_reason(error: &BootstrapError) -> String {
    let reason = match error {
        BootstrapError::Removed { me, message } => {
            format!("member {me} was removed from its cluster: {message}")
        }
        BootstrapError::OlderCopy { me, message } => {
            format!("member {me} has lost data: {message}")
        }
        _ => return error.to_string(),
    };
    format!(
        "{reason}. Restart it: it then archives its data and joins as a new member, unless it was \
         removed with `member shrink`"
    )
}
