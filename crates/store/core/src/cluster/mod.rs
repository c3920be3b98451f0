//! What the state records about the cluster itself: its members, settings, alerts and restores.
//!
//! A `Member` is a coordinator with its addresses. Raft decides who votes; the record exists so
//! that clients and operators can read and watch the members like anything else. A setting is a
//! limit or an interval that is changed through the log, so every member applies the same value at
//! the same revision. An `Alert` is the result of a failed health check, and an `Action` records
//! something that an operator did and that no other record shows, such as a pin.
//!
//! For example, a health check on the leader finds that a disk is nearly full, and the leader
//! proposes the alert. Every coordinator then reports it, also after a leader change, until the
//! check passes and the leader clears it. If the cluster is later restored from a backup, it gets a
//! higher restore epoch and all sessions end. Every fencing token that the new cluster issues is
//! therefore higher than those of the old one.
//!
//! # Invariants
//!
//! - A member id is never reused: a removed member keeps its record.
//! - A setting is always within its bounds, and its default and bounds never change between
//!   releases.
//! - The state's clock moves back only by an explicit command, after a leader with a wrong clock
//!   has advanced it.
//! - A restored state has no sessions, so no partition has an owner and no allocation is granted.
//!
//! This folder must not know how Raft changes its membership, how a health check works, or how a
//! backup is written to a file.

pub(crate) mod action;
pub mod alert;
pub(crate) mod apply;
pub mod restore;
pub mod setting;
