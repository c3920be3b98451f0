//! Who may call at all. Invariant: nothing of a request is read, and no place taken, before it is known who sent it.

use http::HeaderMap;
use tokio::{sync::OwnedSemaphorePermit, time::Instant};
use tonic::Status;

use super::{audit::Audit, connection_limit::OtherSide};
use crate::{
    config::Limits,
    coordinator::{Coordinator, Freshness},
    identity::Identity,
    rpc::deadline,
};

/// What probes call, of whom nothing is known. It tells no more than that this coordinator serves.
const HEALTH: &str = "/grpc.health.v1.Health/";

/// Where a caller of etcd's API proves who it is.
pub(super) const AUTHENTICATE: &str = "/etcdserverpb.Auth/Authenticate";

/// See the module.
pub(super) struct Admission {
    pub(super) coordinator: Coordinator,
    pub(super) audit: Audit,
    pub(super) limits: Limits,
}

impl Admission {
    /// Finds out who calls, and waits for a place.
    ///
    /// # Errors
    /// When it is not known who calls, or there is no place.
    pub(super) async fn admit(
        &self,
        other: &OtherSide,
        headers: &HeaderMap,
        path: &str,
    ) -> Result<(OwnedSemaphorePermit, Identity), Status> {
        other.check()?;
        let identity = other.visitor.identify(headers)?;
        let deadline = deadline::of(headers, &self.limits);
        if !path.starts_with(HEALTH) && path != AUTHENTICATE {
            self.recognise(&identity, deadline).await?;
            self.audit.called(&identity, other);
            if let Some(stranger) = &other.stranger {
                stranger.is_known();
            }
        }
        Ok((other.calls.clone().enter(deadline).await?, identity))
    }

    async fn recognise(&self, who: &Identity, deadline: Instant) -> Result<(), Status> {
        let Err(unknown) = who.attribution(&self.coordinator.view().state) else { return Ok(()) };
        // Its account or token may be newer than what is known here.
        match self.coordinator.read(Freshness::Linearizable, deadline).await {
            Ok(newest) => who.attribution(&newest.state).map(drop),
            Err(_) => Err(unknown),
        }
    }
}
