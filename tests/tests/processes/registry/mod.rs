//! The partition registry: workers, ownership and placement.

mod limiter;
mod ownership;
mod sharded_service;
