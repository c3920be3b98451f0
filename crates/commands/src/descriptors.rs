//! Raises the file descriptor limit: each connection takes one. The coordinator keeps its listeners within the limit.

use quorate_platform::log;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Raises this process's soft limit to its hard limit.
pub(crate) fn raise_limit() {
    let Rlimit { maximum, .. } = getrlimit(Resource::Nofile);
    if let Err(error) = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }) {
        log::debug!(%error, "cannot raise the file descriptor limit");
    }
}
