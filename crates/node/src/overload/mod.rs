//! The building blocks of admission control: what a request costs, and whose turn it is.
//!
//! Every shared resource has a bound, and what exceeds it is shed with `OVERLOADED`:
//!
//! | resource | bounded in |
//! | --- | --- |
//! | memory of requests, from their first byte | `service/request_memory.rs` |
//! | writes that wait, and writes in flight in Raft | `consensus/lanes.rs` |
//! | reads that scan many records | `service/scans.rs` |
//! | memory of responses, until the socket has accepted them | `rpc/response_memory/` |
//! | file descriptors | `descriptors.rs` |
//!
//! Costs follow from the request and the state, never from a clock, so simulations repeat.

pub(crate) mod cost;
mod descriptors;
mod fair_queue;

use quorate_core::digest;
use serde::Serialize;

pub(crate) use descriptors::{Descriptor, Descriptors};
pub(crate) use fair_queue::FairQueue;

/// The unit of fairness: an account, else a connection, else a member's own process.
///
/// A hash that is the same on every member. Callers whose hashes collide share one share.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Flow(pub(crate) u32);

impl Flow {
    /// The commands of the coordinator itself, and those forwarded by a release without flows.
    pub(crate) const INTERNAL: Self = Self(0);

    /// The flow of the caller that `name` identifies.
    pub(crate) fn of(name: &impl Serialize) -> Self {
        Self::from_high_bits(digest(name))
    }

    /// The flow in the upper half of a number.
    pub(crate) fn from_high_bits(number: u64) -> Self {
        Self((number >> 32) as u32)
    }
}
