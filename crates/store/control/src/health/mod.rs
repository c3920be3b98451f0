//! Health checks, the alerts they raise, and the event log.
//!
//! ```text
//! every check's interval: state, members --check--> findings --evaluate--> recover, raise, clear
//!                                                   (enough in a row)         |
//!                                              alerts in the log <-- SetAlerts
//! ```
//!
//! Contains the health checks ([`HealthCheck`]; embedders add their own to [`Checks`]), the rules
//! for raising and clearing alerts, the event log (`event_log`) and the alert webhook (`webhook`).
//!
//! Invariants: only the leader runs cluster-wide checks; each coordinator checks its own machine. A
//! check that fails or times out neither raises nor clears an alert. A new leader counts from zero
//! and keeps existing alerts until their checks have passed often enough, so a leader change raises
//! and clears nothing. Alerts are replicated through the log, so the state is authoritative, not
//! this module.
//!
//! Nothing is repaired by default. A check may request a recovery action, and the configuration may
//! attach one (`action`).

mod action;
mod builtin;
mod check;
mod evaluator;
mod event_lines;
mod event_log;
mod failovers;
mod member_marks;
mod monitor;
mod new_events;
mod webhook;

use std::sync::Arc;

use quorate_replica::{clock::Clock, config::RecoveryActions, tasks::Tasks};
use tokio_util::sync::CancellationToken;

pub use self::action::why_unusable;
pub use self::check::{
    Checks, Finding, Findings, HealthCheck, HealthContext, Pace, Recovery, Scope,
};
use crate::coordinator::Coordinator;
pub(crate) use webhook::Hook;

/// Starts the health checks, the event log and the webhook. They run until `stop`.
pub(crate) fn start(
    coordinator: &Coordinator,
    (checks, actions, clock): (Checks, RecoveryActions, Arc<dyn Clock>),
    hook: Option<Hook>,
    tasks: &Tasks,
    stop: &CancellationToken,
) {
    checks.iter().for_each(|check| coordinator.health_activity().known(check.name()));
    tasks.spawn_critical("event log", event_log::run(coordinator.clone(), stop.clone()));
    tasks.spawn_critical("failovers", failovers::run(coordinator.store().clone(), stop.clone()));
    if let Some(hook) = hook {
        tasks.spawn_critical("webhook", webhook::run(coordinator.clone(), hook, stop.clone()));
    }
    tasks.spawn_critical(
        "health checks",
        monitor::run(coordinator.clone(), (checks, actions), clock, stop.clone()),
    );
}
