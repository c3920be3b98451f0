//! The vocabulary that all subjects share: ids, names, keys, encodings and feature levels.
//!
//! This folder has no records or commands of its own. A `Key` is a record kind plus the bytes of an
//! id, such as the partition `orders/0`. A `Revision` is a store-wide counter, as in etcd: each
//! command that changes any record increases it. A `SessionId` and an `Epoch` (a fencing token)
//! each pair a revision with the number of restores, so neither is reused after a restore from a
//! backup.
//!
//! The feature level is the cluster version, and makes rolling upgrades safe. Suppose that a
//! release adds a command. The command declares the new level, and is rejected while the cluster is
//! at the old one. Once every member supports the new level, the leader proposes `RaiseLevel`. From
//! that log entry on, all members accept the command.
//!
//! # Invariants
//!
//! - A `Name` is validated when it is constructed or decoded, so other code never checks it again.
//! - The feature level never decreases, and nothing of a higher level is stored or applied.
//! - Released bytes keep their meaning. Fields and variants are stored by position, so a new
//!   variant goes at the end of its enum, and only a struct declared with `extensible!` can gain a
//!   field.
//! - Decoding never panics, and allocates in proportion to the size of its input.
//! - `Resources` never stores an amount of 0, so equal resources are equal values.
//!
//! This folder must not know what a command does to the state, or how members report the levels
//! that they support. It names commands only to declare their levels.
//!
//! `codec`, `extensible`, `named` and `text` define the stored format. `amount`, `duration` and
//! `units` parse numbers as people write them, such as `32 GiB` or `1h30m`. `text_file` and
//! `invisible` decode configuration files, and name the invisible characters that break them.

#[macro_use]
mod named;

pub mod amount;
pub mod codec;
pub mod duration;
pub(crate) mod extensible;
pub mod id;
pub(crate) mod invisible;
pub mod key;
pub mod label;
pub mod level;
pub mod name;
pub mod partition;
pub mod resources;
pub(crate) mod shell;
pub(crate) mod text;
pub mod text_file;
pub mod units;
