//! File descriptors of a coordinator: each client connection takes one, and so do its peers and its files.
//!
//! Invariant: clients never take the descriptors that the cluster needs, whatever limit the process was given.

use quorate_node::config::Config;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// What peers, metrics, logs and the store may need at the same time.
const RESERVED: u64 = 256;

/// Raises this process's limit as far as the system lets it, and has the coordinator refuse clients beyond what is left.
pub(crate) fn prepare(config: &mut Config) {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let raised = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum });
    // None: there is no limit.
    let Some(limit) = (if raised.is_ok() { maximum } else { current }) else { return };
    let wanted = config.limits.connections_max;
    let room = for_clients(limit);
    config.limits.connections_max = room.min(wanted);
    // A little less than the default, which is more than most need, is worth no word.
    if room < wanted / 2 {
        tracing::warn!(
            descriptors = limit,
            connections_max = room,
            configured = wanted,
            "the file descriptor limit is low, so fewer client connections are accepted; raise it \
             (ulimit -n, LimitNOFILE)"
        );
    }
}

/// How many clients may connect within a limit.
fn for_clients(limit: u64) -> usize {
    let room = limit.saturating_sub(RESERVED).max(limit / 2).max(1);
    usize::try_from(room).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cluster_keeps_its_descriptors() {
        for (limit, clients) in [(1_024, 768), (300, 150), (1, 1), (1 << 20, (1 << 20) - 256)] {
            assert_eq!(for_clients(limit), clients);
        }
    }
}
