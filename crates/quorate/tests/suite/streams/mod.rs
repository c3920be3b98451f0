//! Change streams, views and lists.

mod follow;
mod views;
