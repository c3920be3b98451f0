//! Files as sources and sinks of lines. `docs/dataflow/files.md` describes the behavior.
//!
//! ```text
//!   content (gzip) -> split (encoding, limit) -> reader (one file) -> follow, directory -> source
//! ```
//!
//! Everything before `source` is blocking code, which tests drive one step at a time.

mod archive;
mod content;
mod directory;
mod encoding;
mod fingerprint;
mod follow;
mod input;
mod ledger;
mod reader;
mod rotation;
mod sink;
mod source;
mod split;
mod stat;
#[cfg(test)]
mod tests;

use std::time::Duration;

pub use self::input::read_lines;
pub(crate) use self::{
    sink::file_sink,
    source::{directory_source, file_source, follow_source},
};

/// How often idle files and directories are checked.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
