//! The state, its history, and the dispatcher of commands.

pub mod apply;
pub mod checkpoint;
pub mod command;
pub(crate) mod hash;
pub mod history;
pub(crate) mod internal_records;
pub mod invariant;
pub(crate) mod key_map;
pub mod kind;
pub mod mutation;
pub mod record;
pub mod rejection;
pub mod reply;
pub(crate) mod rewind;
pub(crate) mod size;
pub mod state;
