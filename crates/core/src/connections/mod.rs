//! Connections and links.

pub(crate) mod adjacency;
pub(crate) mod apply;
pub mod connection;
pub(crate) mod invariant;
pub(crate) mod link;
