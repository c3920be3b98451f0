//! What the cross-crate tests share: clusters of real processes, plain gRPC calls, the crash
//! programme, the rules of ownership, the project's pages and the stories that they tell, and disks that get full.
//!
//! The calls are made with the generated gRPC clients and without the client library, whose retries
//! would hide what a test looks for. Must not know how a coordinator works inside.

#![expect(clippy::result_large_err, reason = "tests read the fields of a failure")]

// These only enable features: see Cargo.toml.
use cargo_metadata as _;
use protox as _;

pub mod calls;
pub mod cluster;
pub mod command;
pub mod crash;
pub mod ownership;
pub mod pages;
mod programs;
pub mod story;
pub mod upgrade;
pub mod volume;
pub mod wait;

/// The services that clients do not call: those of the peer address, and the one that workers serve.
pub const OTHER_SERVICES: [&str; 8] = [
    "RaftService",
    "ForwardService",
    "SeedService",
    "DeadlineService",
    "DiskService",
    "ReadmissionService",
    "LineageService",
    "LinkService",
];

/// Whether tests that repeat something do it as often as `tests/run --long` wants.
#[must_use]
pub fn is_long() -> bool {
    std::env::var_os("QUORATE_LONG").is_some()
}

/// The examples of docs/guides/embedding.md. One of them derives `serde::Deserialize`, and one builds an `axum::Router`.
#[cfg(doctest)]
#[doc = include_str!("../../docs/guides/embedding.md")]
pub struct Embedding;

/// The example of docs/guides/keys.md.
#[cfg(doctest)]
#[doc = include_str!("../../docs/guides/keys.md")]
pub struct Keys;

/// The example of docs/guides/pools.md.
#[cfg(doctest)]
#[doc = include_str!("../../docs/guides/pools.md")]
pub struct Pools;

/// The examples of docs/guides/rust.md.
#[cfg(doctest)]
#[doc = include_str!("../../docs/guides/rust.md")]
pub struct RustWorker;

/// The example of docs/guides/watches.md.
#[cfg(doctest)]
#[doc = include_str!("../../docs/guides/watches.md")]
pub struct Watches;

/// The example of docs/guides/standbys.md.
#[cfg(doctest)]
#[doc = include_str!("../../docs/guides/standbys.md")]
pub struct Standbys;

/// The examples of docs/reference/libraries.md.
#[cfg(doctest)]
#[doc = include_str!("../../docs/reference/libraries.md")]
pub struct LibraryReference;

/// The example of docs/reference/pools.md.
#[cfg(doctest)]
#[doc = include_str!("../../docs/reference/pools.md")]
pub struct PoolReference;

/// The program of docs/start/embed.md.
#[cfg(doctest)]
#[doc = include_str!("../../docs/start/embed.md")]
pub struct FirstProgram;
