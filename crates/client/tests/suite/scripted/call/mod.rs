//! What all calls share: errors, limits and overload.

mod failover;
mod freshness;
mod levels;
mod redials;
mod retries;
mod sockets;
mod typed;
