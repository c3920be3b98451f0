//! Raises the file descriptor limit: each connection takes one. The coordinator keeps its listeners within the limit.

use quorate_platform::{log, process};

/// Raises this process's soft limit to its hard limit.
pub(crate) fn raise_limit() {
    if let Err(error) = process::raise_descriptors_max() {
        log::debug!(%error, "cannot raise the file descriptor limit");
    }
}
