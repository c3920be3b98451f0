//! Sessions, locks and the deduplication of requests.

mod locks;
mod once;
