//! Activity counters of this coordinator's background tasks.
//!
//! Controllers and health checks write the counters, and metrics read them through the coordinator
//! handle. Both are in layers above that handle, so the counters live here. Re-exported by
//! [`crate::controller`] and [`crate::health`]. Must not depend on the modules that write the
//! counters.

mod controllers;
mod health;
mod panics;

pub use self::panics::message as panic_message;
pub use self::{
    controllers::{Activity, ControllerCounts, ControllerName, HoldReason, MoveCause},
    health::{CheckCounts, HealthActivity, HealthCounts, WebhookCounts},
    panics::{PanicPlace, Panics},
};
