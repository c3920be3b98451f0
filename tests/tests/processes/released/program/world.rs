//! What an embedder gives a coordinator: its own clock, transport, strategy and health check.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use async_trait::async_trait;
use futures::stream::BoxStream;
use quorate_node::{
    clock::{Clock, SystemClock},
    core::{MemberId, Name, Settings, Severity},
    health::{Finding, Findings, HealthCheck, HealthContext, Pace, Recovery, Scope},
    plan::{BalanceStrategy, PartitionRequest, StrategyFailure},
    proto::v1,
    transport::{Lane, Peer, PeerError, PeerErrorKind, PeerStream, Transport},
};

/// A clock that counts how often it was read.
#[derive(Debug, Default)]
pub(super) struct CountingClock(pub(super) AtomicU64);

impl Clock for CountingClock {
    fn unix_ms(&self) -> u64 {
        self.0.fetch_add(1, Ordering::Relaxed);
        SystemClock.unix_ms()
    }
}

/// Puts every process into the first partition that is free, and what is left into the last.
#[derive(Debug)]
pub(super) struct InOrder;

impl BalanceStrategy for InOrder {
    fn name(&self) -> &'static str {
        "in-order"
    }

    fn assign(&self, request: &PartitionRequest<'_>) -> Result<Vec<u32>, StrategyFailure> {
        let PartitionRequest { view, partitions, shares: _, seed: _, current: _, .. } = *request;
        let last = partitions.checked_sub(1).ok_or_else(|| StrategyFailure::new("no partition"))?;
        Ok((0..view.len()).map(|at| at.min(last)).collect())
    }
}

/// Always finds something.
pub(super) struct Complaint;

#[async_trait]
impl HealthCheck for Complaint {
    fn name(&self) -> Name {
        Name::new("complaint").expect("a valid name")
    }

    fn scope(&self) -> Scope {
        Scope::Cluster
    }

    fn pace(&self, settings: &Settings) -> Pace {
        let interval = std::time::Duration::from_millis(50);
        Pace { interval, failures: 1, successes: 1, ..Pace::of(settings) }
    }

    async fn check(&self, context: &HealthContext) -> Result<Findings, String> {
        let message = format!("{} workers", context.state().workers());
        let finding = Finding { value: 7, ..Finding::new(Severity::Warning, message) };
        let finding = Finding { recovery: Recovery::Custom, ..finding };
        Ok([("embedder".to_owned(), finding)].into())
    }

    async fn recover(&self, _: &HealthContext, subject: &str) -> Result<(), String> {
        Err(format!("nothing can be done about {subject}"))
    }
}

/// Reaches nobody.
pub(super) struct Alone;

impl Transport for Alone {
    fn peer(&self, _: MemberId, _: &str, lane: Lane) -> Arc<dyn Peer> {
        assert!(matches!(lane, Lane::Control | Lane::Append | Lane::Install | Lane::Forward));
        Arc::new(Nobody)
    }
}

struct Nobody;

fn nobody<T>() -> Result<T, PeerError> {
    Err(PeerError::new(PeerErrorKind::Unreachable, "there is no other member"))
}

#[async_trait]
impl Peer for Nobody {
    async fn append(
        &self,
        _: BoxStream<'static, v1::AppendRequest>,
    ) -> Result<PeerStream<v1::AppendResponse>, PeerError> {
        nobody()
    }

    async fn heartbeat(&self, _: v1::AppendRequest) -> Result<v1::AppendResponse, PeerError> {
        nobody()
    }

    async fn vote(&self, _: v1::VoteRequest) -> Result<v1::VoteResponse, PeerError> {
        nobody()
    }

    async fn pre_vote(&self, _: v1::VoteRequest) -> Result<v1::VoteResponse, PeerError> {
        nobody()
    }

    async fn transfer_leader(
        &self,
        _: v1::PeerTransferRequest,
    ) -> Result<v1::PeerTransferResponse, PeerError> {
        nobody()
    }

    async fn install(
        &self,
        _: BoxStream<'static, v1::InstallChunk>,
    ) -> Result<v1::InstallResponse, PeerError> {
        nobody()
    }

    async fn identify(&self, _: v1::IdentifyRequest) -> Result<v1::IdentifyResponse, PeerError> {
        nobody()
    }

    async fn prepare(&self, _: v1::PrepareRequest) -> Result<v1::PrepareResponse, PeerError> {
        nobody()
    }

    async fn propose(
        &self,
        _: BoxStream<'static, v1::ProposeRequest>,
    ) -> Result<PeerStream<v1::ProposeResponse>, PeerError> {
        nobody()
    }

    async fn read_index(
        &self,
        _: v1::ReadIndexRequest,
    ) -> Result<v1::ReadIndexResponse, PeerError> {
        nobody()
    }

    async fn keep_alive(
        &self,
        _: v1::ForwardedKeepAlives,
    ) -> Result<v1::ForwardedKeepAlivesResponse, PeerError> {
        nobody()
    }

    async fn hand_over(&self, _: v1::HandOverRequest) -> Result<v1::HandOverResponse, PeerError> {
        nobody()
    }

    async fn join(&self, _: v1::JoinRequest) -> Result<v1::JoinResponse, PeerError> {
        nobody()
    }

    async fn change_members(
        &self,
        _: v1::ChangeMembersRequest,
    ) -> Result<v1::ChangeMembersResponse, PeerError> {
        nobody()
    }
}
