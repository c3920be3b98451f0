//! Sessions, locks and the deduplication of requests.

mod once;
