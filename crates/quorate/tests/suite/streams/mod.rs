//! Change streams, views and lists.

mod cost;
mod follow;
mod set_paths;
mod views;
