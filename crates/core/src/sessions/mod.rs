//! Sessions and the deduplication of requests.

pub(crate) mod apply;
pub(crate) mod invariant;
pub(crate) mod requests;
pub(crate) mod session_records;
