//! Probes the seeds and carries out each [`Step`], until this coordinator has an identity.
//!
//! Invariant: the founding record is durable before others see it. Every await is a safe point to
//! cancel.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use prost::Message as _;
use quorate_core::{ClusterId, MemberId, RestoreEpoch};
use quorate_proto::v1::{self, FoundingPlan, FoundingRecord};
use quorate_storage::{Disk, NodeIdentity, Storage};
use tokio::{sync::watch, time::Instant};

use super::{
    Context, Endpoints, SeedState, SeededMember,
    announcer::ANNOUNCE_INTERVAL,
    decision::{Round, Step},
    plan,
};
use crate::{
    bootstrap::{BootstrapError, former_clusters},
    clock::Clock,
    config::{Config, Seeds},
    transport::{Transport, seed::SeedClient},
};
use quorate_platform::log;

/// The [`FoundingRecord`] in the data directory.
pub const FOUNDING_FILE: &str = "founding";

const PROBE_INTERVAL: Duration = Duration::from_millis(100);
/// How long a coordinator waits before it first logs why.
const LOG_AFTER: Duration = Duration::from_secs(3);
const LOG_INTERVAL: Duration = Duration::from_secs(5);

/// The startup phase in which a coordinator with seeds founds, joins or rejoins its cluster.
pub(crate) struct Discovery {
    pub(crate) context: Arc<Context>,
    storage: Storage,
    draw: fn() -> u64,
    /// How long all seeds must be empty before founding. A surviving member contacts them within that time, even if
    /// its last probe was lost and had to time out.
    quiet_period: Duration,
}

impl Discovery {
    /// Reads or creates the founding record. Blocks. `draw` returns random numbers.
    pub(crate) fn open(
        (config, seeds, endpoints): (&Config, Seeds, Endpoints),
        (storage, disk): (Storage, Arc<dyn Disk>),
        transport: Arc<dyn Transport>,
        clock: Arc<dyn Clock>,
        draw: fn() -> u64,
    ) -> Result<Self, BootstrapError> {
        let mut state = v1::ProbeResponse {
            cluster_name: config.cluster.name.to_string(),
            process: draw(),
            seeds: seeds.distinct(),
            ..Default::default()
        };
        if let Some(identity) = storage.identity() {
            if identity.cluster_name != state.cluster_name {
                let (found, wanted) = (identity.cluster_name, state.cluster_name);
                let [found, wanted] = [found, wanted].map(|name| format!("cluster {name:?}"));
                return Err(BootstrapError::Foreign { found, wanted });
            }
            // Without Raft data it has never voted, so it can start over.
            if storage.has_data() {
                (state.cluster_id, state.member_id) =
                    (identity.cluster_id.get(), identity.member_id.get());
                state.is_restored = identity.restore_epoch.get() > 0;
            }
        }
        // Losing the record is as safe as a wipe.
        let record = disk.read_file(FOUNDING_FILE)?;
        state.founding = record.and_then(|bytes| FoundingRecord::decode(bytes).ok());
        let needs_token = plan::token(&state) == 0;

        let client = Arc::new(SeedClient::new(transport, config.raft.call_max()));
        let state = Arc::new(SeedState::new(state, client.clone()));
        *state.former_clusters.lock() = former_clusters::read(disk.as_ref());
        let own = watch::Sender::new(config.own_address());
        let context = Arc::new(Context {
            seeds: watch::Sender::new(seeds),
            state,
            client,
            own,
            disk,
            clock,
            endpoints,
            own_seed: None.into(),
        });
        context.locate(None);
        let quiet_period = config.raft.call_max() + 2 * ANNOUNCE_INTERVAL;
        let discovery = Self { context, storage, draw, quiet_period };
        if needs_token {
            discovery.store(draw(), None)?;
        }
        Ok(discovery)
    }

    /// Sets the memory limit that this coordinator reports to others.
    pub(crate) fn set_memory(&self, bytes: u64) {
        self.context.state.update(|state| state.memory_bytes = bytes);
    }

    /// Waits until this coordinator is a member. `waits_for` receives the reason for each delay.
    pub(crate) async fn run(
        &self,
        waits_for: &watch::Sender<String>,
    ) -> Result<SeededMember, BootstrapError> {
        match (self.storage.identity(), self.storage.removal()) {
            (Some(identity), Some(message)) => {
                return Err(self.removed(&identity, message));
            }
            (Some(identity), None) if self.storage.has_data() => {
                return self.restart(identity).await;
            }
            _ => {}
        }
        let mut proposed: Option<(FoundingPlan, Instant)> = None;
        let mut log_at = Instant::now() + LOG_AFTER;
        loop {
            let step = self.next_step().await;
            let token = plan::token(&self.context.state.get());
            let reason = match step {
                Step::Wait(reason) => reason,
                Step::Propose(plan) => {
                    let before = proposed.take().filter(|(before, _)| *before == plan);
                    let since = before.map(|(_, since)| since);
                    let is_alone = self.context.seeds().is_empty();
                    if is_alone || since.is_some_and(|since| since.elapsed() >= self.quiet_period) {
                        self.store(token, Some(plan))?;
                        continue;
                    }
                    proposed = Some((plan, since.unwrap_or_else(Instant::now)));
                    "the seeds to found the cluster".to_owned()
                }
                Step::Accept(plan) => {
                    self.store(token, Some(plan))?;
                    continue;
                }
                Step::CancelGuard => {
                    log::warn!("abandoning an unfinished founding of the cluster");
                    self.store((self.draw)(), None)?;
                    continue;
                }
                Step::Found(plan) => return self.found(&plan, token),
                Step::Enroll { cluster, leader } => match self.enroll(cluster, &leader).await {
                    Ok((id, restore_epoch)) => return self.record(id, cluster, restore_epoch),
                    Err(error) => format!("the leader at {leader} to add it: {error}"),
                },
            };
            if Instant::now() >= log_at {
                log_at = Instant::now() + LOG_INTERVAL;
                log::warn!("not a member yet; waiting for {reason}");
            }
            waits_for.send_replace(reason);
            tokio::time::sleep(PROBE_INTERVAL).await;
        }
    }

    /// Starts with existing data, unless this member was removed.
    async fn restart(&self, identity: NodeIdentity) -> Result<SeededMember, BootstrapError> {
        let responses = self.context.probe_seeds().await;
        if let Some(other) = responses.values().flatten().find(|it| it.removed_sender) {
            let message = format!("member {} reported it", other.member_id);
            return Err(self.removed(&identity, message));
        }
        Ok(SeededMember { identity, founders: None, context: self.context.clone() })
    }

    /// Resets the founding record and returns the removal error. The record outlives the archived
    /// data, so that a leader can recognize a former member that asks to join again.
    fn removed(&self, identity: &NodeIdentity, message: String) -> BootstrapError {
        let stored = self.context.update_record(|record| {
            (record.token, record.plan) = ((self.draw)(), None);
            record.former_cluster_id = identity.cluster_id.get();
            record.former_member_id = identity.member_id.get();
        });
        stored.map_or_else(Into::into, |()| BootstrapError::recorded(identity.member_id, message))
    }

    async fn next_step(&self) -> Step {
        let (state, seeds) = (&self.context.state, self.context.seeds());
        let mut responses = self.context.probe_seeds().await;
        let me = state.get();
        let mut others = BTreeSet::from_iter(state.known_members());
        for seed in responses.values().flatten() {
            others.extend([seed.peer_address.clone(), seed.leader_address.clone()]);
        }
        let founders = plan::accepted(&me).into_iter().flat_map(plan::founders);
        others.extend(founders.map(|(_, member)| member.peer_address.clone()));
        others.retain(|address| !address.is_empty() && !seeds.contains(address));
        responses.extend(self.context.probe(others).await);
        for (address, response) in &responses {
            if response.as_ref().is_ok_and(|there| there.cluster_id == 0) {
                state.forget_member(address);
            }
        }

        let known_members = &state.known_members();
        let round = Round { me: &me, seeds: &seeds, known_members, responses: &responses };
        let verified = round.verified_seeds().unwrap_or_default();
        let processes: BTreeSet<u64> = verified.iter().map(|seed| seed.process).collect();
        state.update(|state| state.seed_processes = processes.into_iter().collect());
        round.decide()
    }

    async fn enroll(
        &self,
        cluster: ClusterId,
        leader: &str,
    ) -> Result<(MemberId, RestoreEpoch), String> {
        let (me, mut request) = (self.context.state.get(), v1::EnrollRequest::default());
        (request.cluster_id, request.process) = (cluster.get(), me.process);
        (request.peer_address, request.client_address) = (me.peer_address, me.client_address);
        let record = me.founding.filter(|record| record.former_cluster_id == cluster.get());
        request.former_member_id = record.map_or(0, |record| record.former_member_id);
        request.memory_bytes = me.memory_bytes;
        request.level = self.storage.level().get().into();
        let response = self.context.client.enroll(leader, request).await?;
        let former: Vec<_> = response.former_cluster_ids.iter().copied().map(ClusterId).collect();
        if former != *self.context.state.former_clusters.lock() {
            let written = former_clusters::write(self.context.disk.as_ref(), &former);
            written.map_err(|error| format!("cannot write to the data directory: {error}"))?;
            *self.context.state.former_clusters.lock() = former;
        }
        log::info!(%cluster, member = response.member_id, "joining the cluster as a learner");
        Ok((MemberId(response.member_id), RestoreEpoch(response.restore_epoch)))
    }

    fn found(&self, plan: &FoundingPlan, token: u64) -> Result<SeededMember, BootstrapError> {
        let corrupt = || std::io::Error::other(format!("the file `{FOUNDING_FILE}` is corrupt"));
        let id = plan::member_id(plan, token).ok_or_else(corrupt)?;
        let cluster = plan::cluster_id(plan);
        log::info!(%cluster, member = %id, "founding the cluster");
        let member = self.record(id, cluster, RestoreEpoch(0))?;
        Ok(SeededMember { founders: Some(plan::voters(plan)), ..member })
    }

    fn record(
        &self,
        member_id: MemberId,
        cluster_id: ClusterId,
        restore_epoch: RestoreEpoch,
    ) -> Result<SeededMember, BootstrapError> {
        let identity = NodeIdentity {
            member_id,
            cluster_id,
            restore_epoch,
            cluster_name: self.context.state.get().cluster_name,
            members_hash: 0,
            initialized: true,
        };
        self.storage.record_identity(&identity)?;
        self.context.state.update(|state| {
            (state.cluster_id, state.member_id) = (cluster_id.get(), member_id.get());
            state.is_restored = restore_epoch.get() > 0;
        });
        Ok(SeededMember { identity, founders: None, context: self.context.clone() })
    }

    fn store(&self, token: u64, plan: Option<FoundingPlan>) -> std::io::Result<()> {
        self.context.update_record(|record| (record.token, record.plan) = (token, plan))
    }
}
