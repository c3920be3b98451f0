//! The commands about connections and links.

pub(crate) mod connection;
pub(crate) mod link;
