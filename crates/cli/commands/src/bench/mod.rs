//! Benchmarks that verify every response.
//!
//! ```text
//! put, get, watch -> drive (clients, warm-up, clock) -> checks -> report
//! failover        -> workers, networks, losses      -> checks -> report
//! messages        -> two workers, a network         -> checks -> report
//! ```
//!
//! Owns load generation and the checks. If a check fails, the command fails, regardless of the
//! measured performance.

mod check;
mod drive;
mod failover;
mod fleet;
mod get;
mod messages;
mod pauses;
mod payload;
mod put;
mod watch;

pub(crate) use self::{failover::failover, get::get, messages::messages, put::put, watch::watch};
use crate::output::bench::BenchReport;

/// The result of a benchmark.
#[derive(Debug)]
pub(crate) struct Finished {
    /// The measurements.
    pub(crate) report: BenchReport,
    /// The first error or failed check.
    pub(crate) first_error: Option<String>,
}
