//! Health checks, the alerts that follow from them, and the log of events.
//!
//! ```text
//! every check's interval: state, members --check--> findings --evaluate--> recover, raise, clear
//!                                                   (enough in a row)         |
//!                                              alerts in the log <-- SetAlerts
//! ```
//!
//! Owns the health checks ([`HealthCheck`], of which an embedder adds its own to [`Checks`]), when
//! something is an alert and when no longer, the log of what happens (`event_log`), and posting alerts
//! to where the configuration says (`webhook`).
//!
//! Invariants: what concerns the cluster is checked by the leader alone; each coordinator checks
//! its own machine. A check that fails to answer proves nothing: it neither raises nor clears. A
//! new leader counts afresh, and the alerts that it finds stay until their checks have passed as
//! often as they must, so that nothing is raised or cleared because the leader changed. Alerts are
//! in the log, so what holds is in the state and not here.
//!
//! What it does not do: repair. A check may name a recovery action; none of those built in does.

mod builtin;
mod check;
mod evaluator;
mod event_log;
mod member_marks;
mod monitor;
mod new_events;
mod webhook;

use std::sync::Arc;

use tokio_util::sync::CancellationToken;

pub use self::check::{
    Checks, Finding, Findings, HealthCheck, HealthContext, Pace, Recovery, Scope,
};
pub use crate::activity::{CheckCounts, HealthActivity, HealthCounts, WebhookCounts};
#[expect(deprecated, reason = "their paths stay")]
pub use crate::compat::{CheckSeen, HealthSeen, Told, WebhookSeen};
use crate::{clock::Clock, coordinator::Coordinator, tasks::Tasks};
pub(crate) use webhook::Hook;

/// Starts what checks and tells of this coordinator's cluster, until `stop`.
pub(crate) fn start(
    coordinator: &Coordinator,
    (checks, clock): (Checks, Arc<dyn Clock>),
    hook: Option<Hook>,
    tasks: &Tasks,
    stop: &CancellationToken,
) {
    checks.iter().for_each(|check| coordinator.health_activity().known(check.name()));
    tasks.spawn_lasting("event log", event_log::run(coordinator.clone(), stop.clone()));
    if let Some(hook) = hook {
        tasks.spawn_lasting("webhook", webhook::run(coordinator.clone(), hook, stop.clone()));
    }
    tasks.spawn_lasting(
        "health checks",
        monitor::run(coordinator.clone(), checks, clock, stop.clone()),
    );
}
