//! The commands about sessions, and the deduplication of requests.

pub(crate) mod eviction;
pub(crate) mod exactly_once;
pub(crate) mod session;
