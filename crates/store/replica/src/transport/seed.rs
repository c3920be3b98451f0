//! `SeedService`: calls to a coordinator of which only the address is known.
//!
//! Owns the [`Seed`] trait, its gRPC client and server, and the deadlines of its calls.

use std::{error::Error, sync::Arc, time::Duration};

use async_trait::async_trait;
use quorate_proto::v1::{
    self,
    seed_service_client::SeedServiceClient,
    seed_service_server::{SeedService, SeedServiceServer},
};
use tonic::{Code, Request, Response, Status, service::Routes, transport::Channel};

use super::{PeerError, PeerErrorKind, Transport, connection::Connection};

/// Timeout of an enrollment, which waits for a commit. Each retry uses up a member id.
pub(crate) const ENROLL_TIMEOUT: Duration = Duration::from_secs(15);

/// The RPCs of [`v1`]'s `SeedService`.
#[async_trait]
pub trait Seed: Send + Sync + 'static {
    /// Asks for the coordinator's state.
    async fn probe(&self, request: v1::ProbeRequest) -> Result<v1::ProbeResponse, PeerError>;

    /// Asks the leader to add the sender as a learner.
    async fn enroll(&self, request: v1::EnrollRequest) -> Result<v1::EnrollResponse, PeerError>;
}

/// Calls coordinators by address, with timeouts. Errors are human-readable messages.
pub(crate) struct SeedClient {
    transport: Arc<dyn Transport>,
    probe_timeout: Duration,
}

impl SeedClient {
    pub(crate) fn new(transport: Arc<dyn Transport>, probe_timeout: Duration) -> Self {
        Self { transport, probe_timeout }
    }

    /// Probes a coordinator. Also fails if its cluster name differs from the request's.
    pub(crate) async fn probe(
        &self,
        address: &str,
        request: &v1::ProbeRequest,
    ) -> Result<v1::ProbeResponse, String> {
        let seed = self.handle(address)?;
        let response = within(self.probe_timeout, seed.probe(request.clone())).await?;
        let (theirs, ours) = (&response.cluster_name, &request.cluster_name);
        if theirs != ours {
            return Err(format!("its cluster name is {theirs:?}, not {ours:?}"));
        }
        Ok(response)
    }

    pub(crate) async fn enroll(
        &self,
        address: &str,
        request: v1::EnrollRequest,
    ) -> Result<v1::EnrollResponse, String> {
        within(ENROLL_TIMEOUT, self.handle(address)?.enroll(request)).await
    }

    fn handle(&self, address: &str) -> Result<Arc<dyn Seed>, String> {
        self.transport.seed(address).ok_or_else(|| "the transport does not support seeds".into())
    }
}

async fn within<T>(
    timeout: Duration,
    call: impl Future<Output = Result<T, PeerError>>,
) -> Result<T, String> {
    match tokio::time::timeout(timeout, call).await {
        Ok(result) => result.map_err(|error| error.message),
        Err(_) => Err("no response in time".to_owned()),
    }
}

/// The gRPC client.
pub(super) struct GrpcSeed(pub(super) Result<Arc<Connection>, PeerError>);

impl GrpcSeed {
    async fn client(&self) -> Result<SeedServiceClient<Channel>, PeerError> {
        Ok(SeedServiceClient::new(self.0.clone()?.channel().await?))
    }
}

#[async_trait]
impl Seed for GrpcSeed {
    async fn probe(&self, request: v1::ProbeRequest) -> Result<v1::ProbeResponse, PeerError> {
        let response = self.client().await?.probe(request).await;
        response.map(Response::into_inner).map_err(explain)
    }

    async fn enroll(&self, request: v1::EnrollRequest) -> Result<v1::EnrollResponse, PeerError> {
        let response = self.client().await?.enroll(request).await;
        response.map(Response::into_inner).map_err(explain)
    }
}

/// Replaces a message such as "transport error" with the root cause.
fn explain(status: Status) -> PeerError {
    if status.code() == Code::Unimplemented {
        let message = "not the peer address of a coordinator with seeds: a seed must be its listen.peer, not listen.client";
        return PeerError::new(PeerErrorKind::Invalid, message);
    }
    let causes = std::iter::successors(status.source(), |cause| (*cause).source());
    let message = match causes.last() {
        None => return status.into(),
        // A peer address gives no reason when it refuses a certificate or a connection without TLS.
        Some(cause) => format!(
            "it closed the connection; with TLS it admits only certificates with a name in its \
             security.members: {cause}"
        ),
    };
    PeerError::new(PeerErrorKind::Unreachable, message)
}

/// Adds the service to the routes of a peer address.
pub fn add_service(routes: Routes, seed: Arc<dyn Seed>) -> Routes {
    routes.add_service(SeedServiceServer::new(SeedServer(seed)))
}

struct SeedServer(Arc<dyn Seed>);

#[async_trait]
impl SeedService for SeedServer {
    async fn probe(
        &self,
        request: Request<v1::ProbeRequest>,
    ) -> Result<Response<v1::ProbeResponse>, Status> {
        Ok(Response::new(self.0.probe(request.into_inner()).await?))
    }

    async fn enroll(
        &self,
        request: Request<v1::EnrollRequest>,
    ) -> Result<Response<v1::EnrollResponse>, Status> {
        Ok(Response::new(self.0.enroll(request.into_inner()).await?))
    }
}
