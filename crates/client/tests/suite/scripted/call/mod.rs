//! What all calls share: errors, limits and overload.

mod failover;
mod freshness;
mod retries;
mod sockets;
mod typed;
