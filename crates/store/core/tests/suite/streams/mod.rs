//! Change streams, views and lists.

mod filter;
mod notice;
mod watch;
