//! The coordinators: members, clocks, backups and recovery.

mod actions;
mod clock;
mod last_write;
mod restore;
mod switch;
