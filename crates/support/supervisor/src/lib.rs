//! Supervises OS commands that must not outlive a lease.
//!
//! ```text
//!   owner (lease) -- until T, signals --> guard (deadline) -- TERM, KILL --> command
//!                <-- started, ended ----   own group                          own group
//!                    the owner exits   -> TERM immediately, KILL within the grace period
//! ```
//!
//! The owner holds the lease and sets the command's deadline, on the boot clock. The guard is a
//! supervisor process, a second instance of this binary, that enforces the deadline even if the
//! owner is killed, stopped, starved of CPU, or suspended with the machine. So `main` must begin
//! with [`serve_if_guard`].
//!
//! Invariants: as long as the guard runs, no descendant of the command runs after the owner's last
//! deadline. None is left when the guard reports that the command has ended, unless the owner
//! has asked to keep its daemons. A guard that is killed takes the command's process group with
//! it, and its owner kills the other descendants. All this needs Linux: elsewhere it holds only for the
//! command's process group, and only while the guard or its owner runs.
//!
//! This crate must not know what the lease is for, such as a lock or a partition.

mod channel;
mod deadline;
mod handle;
mod job;
mod lines;
mod message;
mod process;
#[cfg(test)]
mod testing;
mod tree;

pub use self::{
    handle::{Guard, Guarded, Pace, Pipes, supervisor_of, survivors_of},
    job::Daemons,
    lines::{Line, LineReader},
    message::{Aborted, Ended, How, News},
    process::serve_if_guard,
    tree::{Descendant, descendants, stop_signals},
};
