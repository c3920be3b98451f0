//! Shortens a program's output for logs and errors.

use crate::failed::EXCERPT_BYTES;

/// Returns the start of a line as text.
pub(super) fn excerpt(line: &[u8]) -> String {
    let more = if line.len() > EXCERPT_BYTES { "..." } else { "" };
    format!("{}{more}", String::from_utf8_lossy(&line[..line.len().min(EXCERPT_BYTES)]))
}
