//! Checks of the invariants of connections and links. They share no code with `apply`, so that they
//! catch its bugs.

pub(crate) mod connection;
mod edge;
pub(crate) mod link;
