//! Measurements that check every reply.
//!
//! ```text
//! put, get, watch -> drive (clients, warm-up, clock) -> checks -> report
//! failover        -> workers, networks, losses      -> checks -> report
//! messages        -> two workers, a network         -> checks -> report
//! ```
//!
//! Owns the load and the checks. A measurement whose checks fail is a failed command, however fast
//! it was.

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
mod words;

pub(crate) use self::{
    failover::failover, get::get, messages::messages, put::put, watch::watch,
    words::with_word_count,
};
use crate::output::bench::BenchReport;

/// A finished measurement.
#[derive(Debug)]
pub(crate) struct Finished {
    /// What was measured.
    pub(crate) report: BenchReport,
    /// The first thing that went wrong.
    pub(crate) first_error: Option<String>,
}
