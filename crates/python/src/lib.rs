//! The native half of the Python package `quorate`: bindings for the Rust client and worker.
//!
//! ```text
//!   quorate/*.py  -->  _native classes  -->  CallAdapter  --> asyncio: Answer, Mailbox
//!   (public API)       (thin)                            \--> the calling thread blocks
//! ```
//!
//! Every call is a future of the Rust client. A [`face::CallAdapter`] (the call adapter) exposes it to
//! Python as an awaitable or as a blocking call. This crate must not duplicate decisions of the
//! Rust client.

#![cfg(feature = "extension")]

mod asyncio;
mod client;
mod deploy;
mod error;
mod face;
mod fork;
mod gate;
mod locks;
mod logs;
mod network;
mod policies;
mod pools;
mod record;
mod rows;
mod runtime;
mod session;
mod shard_sets;
mod shards;
mod sigterm;
mod singleton;
mod standby;
mod state;
mod stateful;
mod text;
mod transaction;
mod views;
mod watch;
mod worker;

use pyo3::prelude::*;

/// The native extension module of the `quorate` package.
#[pymodule]
mod _native {
    #[pymodule_export]
    use super::{
        client::Client,
        gate::close,
        locks::{HeldLock, Leader, fencing_token},
        logs::{next_log, set_log_levels},
        network::{AppliedNetwork, Caller},
        policies::Hold,
        pools::{HeldGrant, Pool, read_amount},
        record::{Change, Record, Scan},
        session::Session,
        shard_sets::ShardSets,
        shards::{Peer, Router, Shard, Shards, WarmUp},
        sigterm::{catch_sigterm, end_by_sigterm},
        singleton::{Run, Singleton},
        standby::Standby,
        stateful::{CallQueue, StateCall, StatefulShards},
        transaction::{Condition, Step, TransactionResult},
        views::{Table, Views},
        watch::Watch,
        worker::{Message, Worker},
    };
}
