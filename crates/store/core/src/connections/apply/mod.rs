//! The commands about connections, edges and links.

pub(crate) mod connection;
mod edge;
pub(crate) mod link;
