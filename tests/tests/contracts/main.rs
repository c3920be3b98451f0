//! What callers may rely on, over real sockets: three coordinators in one process.
//!
//! The numbers that modules and tests name are those of the promises in docs/concepts/guarantees.md.

#![expect(clippy::unwrap_used, reason = "a test that fails says where")]

mod access;
mod backups;
mod calls;
mod clients;
mod cluster;
mod common;
mod connections;
mod consistency;
mod definitions;
mod errors;
mod etcd;
mod http;
mod interface;
mod lists;
mod membership;
mod monitor;
mod overload;
mod ownership;
mod permissions;
mod pipeline;
mod plans;
mod raw;
mod requirements;
mod resources;
mod revocation;
mod secured;
mod security;
mod sessions;
mod shaping;
mod stream_ends;
mod streams;
mod tenants;
mod webhook;
mod workers;
