//! The entry keys that Quorate itself writes. All others belong to its users.
//!
//! | below `networks/NETWORK/` | content |
//! | --- | --- |
//! | `options` | the network's options |
//! | `deploy/`, `suspend/`, `suspended/` | a change or pause in progress: see `deployment` |
//! | `creating/`, `stopping` | coordination between the copies of a shard set |
//! | `position/`, `sent/`, `source/`, `cursors/`, `spilled/` | a source's offset, and its messages in flight at a stop |
//! | `state/`, `timers/`, `commits/`, `batches/` | keyed state, timers and deduplication records |
//! | `failed/`, `failed-parts/`, `overflow/` | the dead-letter queue |
//! | `problems/`, `status/` | what workers report for alerts and metrics |
//!
//! These keys are stored, so none may change. `docs/guides/keys.md` lists the prefixes for users.

use std::fmt::Display;

use crate::base::{id::SessionId, name::Name};

/// The prefix of the keys of all networks and shard sets.
pub const NETWORKS: &str = "networks/";
/// The prefix of the queues of named locks.
pub const LOCKS: &str = "lock/";
/// The prefix of the queues of named elections and singletons.
pub const ELECTIONS: &str = "elections/";

/// Returns `networks/NETWORK/REST`.
pub fn network_key(network: &(impl Display + ?Sized), rest: impl Display) -> String {
    format!("{NETWORKS}{network}/{rest}")
}

/// Returns `NETWORK` if a key begins with `networks/NETWORK/`.
#[must_use]
pub fn network_of_key(key: &[u8]) -> Option<Name> {
    let rest = key.strip_prefix(NETWORKS.as_bytes())?;
    let name = &rest[..rest.iter().position(|byte| *byte == b'/')?];
    Name::new(str::from_utf8(name).ok()?).ok()
}

/// Returns `SESSION` if a key ends in `SESSION/NUMBER`, as a place in the queue of a lock or election does.
#[must_use]
pub fn session_of_place(key: &[u8]) -> Option<SessionId> {
    let mut segments = key.rsplit(|byte| *byte == b'/').map(|it| str::from_utf8(it).ok());
    segments.next()??.parse::<u64>().ok()?;
    SessionId::parse(segments.next()??)
}

/// Returns the prefix under which a key's usage is reported: its next segment after the first `skipped` bytes, or those
/// bytes alone if it has none. Networks, and Kubernetes' resources, count separately.
#[must_use]
pub fn usage_prefix(key: &[u8], skipped: usize) -> &[u8] {
    let shared =
        [NETWORKS, "/registry/", "/"].into_iter().find(|it| key.starts_with(it.as_bytes()));
    let start = shared.map_or(0, str::len).max(skipped).min(key.len());
    &key[..key[start..].iter().position(|byte| *byte == b'/').map_or(start, |at| start + at + 1)]
}

#[test]
fn usage_is_grouped_by_the_next_segment() {
    for (key, skipped, prefix) in [
        ("a/b/c", 0, "a/"),
        ("a/b/c", 2, "a/b/"),
        ("a/b", 2, "a/"),
        ("plain", 0, ""),
        ("/a/b", 0, "/a/"),
        ("networks/n/state/k", 0, "networks/n/"),
        ("/registry/pods/x", 0, "/registry/pods/"),
    ] {
        assert_eq!(usage_prefix(key.as_bytes(), skipped), prefix.as_bytes());
    }
}

/// Returns the key of the entry that holds a network's options, which are not part of its spec:
/// scaling and worker configuration.
#[must_use]
pub fn options_key(network: &Name) -> String {
    network_key(&network, "options")
}
