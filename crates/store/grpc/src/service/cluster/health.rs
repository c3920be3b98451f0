//! The standard gRPC health service: `SERVING` only while this coordinator is ready.

use quorate_control::coordinator::Coordinator;
use tokio_util::sync::CancellationToken;
use tonic_health::{ServingStatus, server::HealthReporter};

/// The name under which the health of the whole server is reported.
const WHOLE_SERVER: &str = "";

/// Returns whether a coordinator is ready: it is in contact with a quorum and is not stopping.
/// After a start it must also have caught up, and have become a voter if it is due to.
#[must_use]
pub fn is_serving(coordinator: &Coordinator) -> bool {
    *coordinator.in_contact().borrow() && coordinator.store().pending().borrow().is_none()
}

/// Keeps the health status of every service up to date until `shutdown`, then marks them all as not
/// serving.
pub(crate) async fn report(
    coordinator: Coordinator,
    reporter: HealthReporter,
    services: &'static [&'static str],
    shutdown: CancellationToken,
) {
    let mut contact = coordinator.in_contact();
    let mut pending = coordinator.store().pending().subscribe();
    let mut reported = None;
    loop {
        contact.mark_unchanged();
        pending.mark_unchanged();
        let serving = is_serving(&coordinator);
        // Notify watchers only of changes.
        if reported.replace(serving) != Some(serving) {
            set(&reporter, services, serving).await;
        }
        let changed = tokio::select! {
            biased;
            () = shutdown.cancelled() => false,
            changed = contact.changed() => changed.is_ok(),
            changed = pending.changed() => changed.is_ok(),
        };
        if !changed {
            if reported != Some(false) {
                set(&reporter, services, false).await;
            }
            return end(reporter, services).await;
        }
    }
}

/// Ends the health watch streams, which would otherwise block the server's shutdown.
async fn end(mut reporter: HealthReporter, services: &[&str]) {
    for service in [WHOLE_SERVER].iter().chain(services) {
        reporter.clear_service_status(service).await;
    }
}

async fn set(reporter: &HealthReporter, services: &[&str], serving: bool) {
    let status = if serving { ServingStatus::Serving } else { ServingStatus::NotServing };
    for service in [WHOLE_SERVER].iter().chain(services) {
        reporter.set_service_status(service, status).await;
    }
}
