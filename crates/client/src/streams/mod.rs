//! Change streams: watches, the views of routes, grants and paths, and local copies of records.

pub(crate) mod live_mirror;
pub(crate) mod live_watch;
pub(crate) mod mirror;
pub(crate) mod silence;
pub mod views;
pub mod watch;
