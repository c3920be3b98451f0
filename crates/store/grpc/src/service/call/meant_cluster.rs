//! Refuses a call that was meant for another cluster, such as the one before a restore.
//!
//! A client can tell from a response that the cluster has changed, but its write has been applied by then.

use http::HeaderMap;
use quorate_control::coordinator::Coordinator;
use quorate_core::ClusterId;
use quorate_proto::{ConvertError, ErrorDetails, Reason, internal::CLUSTER_HEADER};
use quorate_replica::outcome::Freshness;
use tokio::time::Instant;
use tonic::Status;

use crate::rpc::status;

/// Returns the cluster that a unary call names, or 0.
pub(super) fn named_in(headers: &HeaderMap) -> Result<ClusterId, ConvertError> {
    let Some(value) = headers.get(CLUSTER_HEADER) else { return Ok(ClusterId(0)) };
    let id = value.to_str().ok().and_then(|text| text.parse().ok());
    id.map(ClusterId).ok_or_else(|| ConvertError::new(CLUSTER_HEADER, "must be a decimal number"))
}

/// Passes if `meant` is this coordinator's cluster, or 0.
pub(super) async fn check(
    meant: ClusterId,
    coordinator: &Coordinator,
    deadline: Instant,
) -> Result<(), Status> {
    if meant == ClusterId(0) || meant == coordinator.cluster_id() {
        return Ok(());
    }

    // Only a coordinator that serves knows the restore epoch, from which the client learns whether this cluster is a successor.
    let view = Box::pin(coordinator.read(Freshness::Local, deadline)).await;
    let own = view.map_err(|unanswered| status::read(&unanswered))?.state.identity();
    let message = format!(
        "the call is meant for cluster {meant}, but this is cluster {} (restore epoch {})",
        own.cluster_id, own.restore_epoch
    );
    Err(ErrorDetails { cluster: Some(own), ..ErrorDetails::new(Reason::WrongCluster, message) }
        .into())
}
