//! Authentication of calls. Invariant: no request body is read before the caller is authenticated.

use http::HeaderMap;
use quorate_control::coordinator::Coordinator;
use quorate_replica::{config::Limits, outcome::Freshness};
use tokio::time::Instant;
use tonic::Status;

use super::{audit::Audit, connection_limit::ConnectionContext, meant_cluster};
use crate::{identity::Identity, rpc::deadline};

/// The gRPC health service, which probes call unauthenticated. It reveals only whether this
/// coordinator is serving.
const HEALTH: &str = "/grpc.health.v1.Health/";

/// etcd's login RPC, which is called unauthenticated.
pub const AUTHENTICATE: &str = "/etcdserverpb.Auth/Authenticate";

/// etcd's list of members, which some clients call before they log in.
const MEMBER_LIST: &str = "/etcdserverpb.Cluster/MemberList";

/// What the refusal of such a call says.
pub const MEMBER_LIST_HINT: &str = "MemberList needs authentication: for clients that call it before they log in, set security.open_member_list = true";

/// Authenticates calls.
pub(crate) struct Admission {
    pub(crate) coordinator: Coordinator,
    pub(crate) audit: Audit,
    pub(crate) limits: Limits,
}

impl Admission {
    /// Authenticates the caller.
    ///
    /// # Errors
    /// Fails if authentication fails, or if the caller means another cluster.
    pub(crate) async fn admit(
        &self,
        other: &ConnectionContext,
        headers: &HeaderMap,
        path: &str,
    ) -> Result<Identity, Status> {
        other.check()?;
        let identity = other.peer_identity.identify(headers)?;
        let deadline = deadline::of(headers, &self.limits);
        let is_public = path.starts_with(HEALTH)
            || path == AUTHENTICATE
            || path == MEMBER_LIST && other.peer_identity.auth_policy.is_member_list_open;
        if !is_public {
            let is_hinted = path == MEMBER_LIST && identity.account().is_none();
            let explain =
                |it| if is_hinted { Status::unauthenticated(MEMBER_LIST_HINT) } else { it };
            self.authenticate(&identity, deadline).await.map_err(explain)?;
            self.audit.called(&identity, other);
            if let Some(pending_connection) = &other.pending_connection {
                pending_connection.mark_authenticated();
            }
        }
        meant_cluster::check(meant_cluster::named_in(headers)?, &self.coordinator, deadline)
            .await?;
        Ok(identity)
    }

    async fn authenticate(&self, who: &Identity, deadline: Instant) -> Result<(), Status> {
        let Err(unknown) = who.attribution(&self.coordinator.view().state) else { return Ok(()) };
        // The account or token may be newer than the local state.
        match Box::pin(self.coordinator.read(Freshness::Linearizable, deadline)).await {
            Ok(newest) => who.attribution(&newest.state).map(drop),
            Err(_) => Err(unknown),
        }
    }
}
