//! Building blocks of admission control: cost estimates and fair queueing.
//!
//! Every shared resource has a bound, and what exceeds it is shed with `OVERLOADED`:
//!
//! | resource | bounded in |
//! | --- | --- |
//! | memory of requests, from their first byte | `service/request_memory.rs` |
//! | queued writes, and writes in flight in Raft | `consensus/lanes.rs` |
//! | reads that scan many records | `service/scans.rs` |
//! | memory of responses, until the socket has accepted them | `rpc/response_memory/` |
//! | file descriptors | `descriptors.rs` |
//!
//! Costs depend only on the request and the state, never on a clock, so simulations are
//! reproducible.

pub mod cost;
mod descriptors;
mod fair_queue;

use quorate_core::digest;
use serde::Serialize;

pub use descriptors::{Descriptor, Descriptors};
pub use fair_queue::FairQueue;

/// The unit of fairness: an account, else a connection, else a member's own process.
///
/// The value is a hash that is the same on every member. Callers whose hashes collide count as one
/// flow.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Flow(pub u32);

impl Flow {
    /// The commands of the coordinator itself, and those forwarded by a release without flows.
    pub const INTERNAL: Self = Self(0);

    /// The expiries of sessions. When many workers die, these take turns with the grants of their partitions.
    pub(crate) const EXPIRIES: Self = Self(1);

    /// Returns the flow of the caller that `name` identifies.
    pub fn of(name: &impl Serialize) -> Self {
        Self::from_high_bits(digest(name))
    }

    /// Returns the flow given by the upper 32 bits of `number`.
    pub(crate) fn from_high_bits(number: u64) -> Self {
        Self((number >> 32) as u32)
    }
}
