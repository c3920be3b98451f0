//! Change streams and views.

pub mod event;
pub mod filter;
pub mod notice;
pub(crate) mod place;
pub mod view;
pub(crate) mod watch;
