//! What the parts of this coordinator that act by themselves have done, in numbers.
//!
//! Controllers and health checks count here, and metrics read it through the handle, which both stand
//! above. Public as part of [`crate::controller`] and [`crate::health`]. Must not know who counts.

mod controllers;
mod health;
mod panics;

pub(crate) use self::panics::message as panic_message;
pub use self::{
    controllers::{Activity, ControllerCounts, ControllerName, HoldReason, MoveCause},
    health::{CheckCounts, HealthActivity, HealthCounts, WebhookCounts},
    panics::{PanicPlace, Panics},
};
