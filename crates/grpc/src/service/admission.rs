//! Authentication of calls. Invariant: no request body is read, and no call slot taken, before the
//! caller is authenticated.

use http::HeaderMap;
use quorate_control::coordinator::Coordinator;
use quorate_replica::{config::Limits, outcome::Freshness};
use tokio::{sync::OwnedSemaphorePermit, time::Instant};
use tonic::Status;

use super::{audit::Audit, call_slots, connection_limit::ConnectionContext};
use crate::{identity::Identity, rpc::deadline};

/// The gRPC health service, which probes call unauthenticated. It reveals only whether this
/// coordinator is serving.
const HEALTH: &str = "/grpc.health.v1.Health/";

/// etcd's login RPC, which is called unauthenticated.
pub const AUTHENTICATE: &str = "/etcdserverpb.Auth/Authenticate";

/// Authenticates calls and admits them to their connection's call slots.
pub(super) struct Admission {
    pub(super) coordinator: Coordinator,
    pub(super) audit: Audit,
    pub(super) limits: Limits,
}

impl Admission {
    /// Authenticates the caller, then waits for a call slot.
    ///
    /// # Errors
    /// Fails if authentication fails or no slot becomes free.
    pub(super) async fn admit(
        &self,
        other: &ConnectionContext,
        headers: &HeaderMap,
        path: &str,
    ) -> Result<(OwnedSemaphorePermit, Identity), Status> {
        other.check()?;
        let identity = other.peer_identity.identify(headers)?;
        let deadline = deadline::of(headers, &self.limits);
        if !path.starts_with(HEALTH) && path != AUTHENTICATE {
            self.authenticate(&identity, deadline).await?;
            self.audit.called(&identity, other);
            if let Some(pending_connection) = &other.pending_connection {
                pending_connection.mark_authenticated();
            }
        }
        let is_stream = path.ends_with("/Watch") || path.ends_with("KeepAlive");
        let until = match path.starts_with("/etcdserverpb.") && !is_stream && path != AUTHENTICATE {
            true => deadline::or_max(headers, &self.limits),
            false => deadline.min(Instant::now() + call_slots::TIMEOUT),
        };
        Ok((other.calls.clone().enter(until).await?, identity))
    }

    async fn authenticate(&self, who: &Identity, deadline: Instant) -> Result<(), Status> {
        let Err(unknown) = who.attribution(&self.coordinator.view().state) else { return Ok(()) };
        // The account or token may be newer than the local state.
        match self.coordinator.read(Freshness::Linearizable, deadline).await {
            Ok(newest) => who.attribution(&newest.state).map(drop),
            Err(_) => Err(unknown),
        }
    }
}
