//! Stored formats and feature levels.

mod formats;
mod level;
mod names;
