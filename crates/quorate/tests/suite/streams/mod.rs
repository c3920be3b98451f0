//! Change streams, views and lists.

mod cost;
mod follow;
mod views;
