//! The crate's error type.

use std::time::Duration;

/// Why a node, shard set, router or followed value failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A call to the cluster failed. The inner error says whether a write was applied.
    #[error(transparent)]
    Call(#[from] quorate_client::Error),
    /// An argument is invalid, or conflicts with the cluster's state.
    #[error("{0}")]
    Invalid(String),
    /// The node or the client's threads did not start.
    #[error("cannot start: {0}")]
    Start(String),
    /// The coordinator stopped serving: its disk failed, or it was removed from the cluster.
    #[error("the embedded coordinator failed: {0}")]
    Failed(String),
    /// The node was shut down, or the client was closed.
    #[error("the node was shut down or the client was closed")]
    Stopped,
    /// A shard had no owner for the router's whole timeout.
    #[error("shard {shard} of {set} has had no owner for {waited:.1?}: {cause}")]
    #[non_exhaustive]
    NoOwner {
        /// The shard set.
        set: String,
        /// The shard's number.
        shard: u32,
        /// How long the router waited.
        waited: Duration,
        /// The cause, as far as this process knows it.
        cause: String,
    },
    /// A followed key does not hold the expected JSON.
    #[error("cannot decode the key {key:?}: {cause}")]
    #[non_exhaustive]
    Decode {
        /// The key.
        key: String,
        /// What is wrong with its value.
        cause: String,
    },
}
