//! Change streams, views and lists.

mod follow;
mod history;
mod outage;
mod watch;
