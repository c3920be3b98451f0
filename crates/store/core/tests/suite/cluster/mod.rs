//! The coordinators: members, clocks, backups and recovery.

mod actions;
mod clock;
mod last_write;
mod numbers;
mod restore;
mod switch;
