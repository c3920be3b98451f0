//! Ids, names, encodings and feature levels.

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
pub mod resources;
pub(crate) mod text;
pub mod text_file;
pub(crate) mod units;
