//! The partition registry: workers, ownership and placement.

mod ownership;
mod shaping;
mod workers;
