//! The types that health checks and partitioning strategies read.

pub use quorate_core::{Name, Resources, Severity, State};
