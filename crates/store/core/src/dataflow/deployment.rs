//! The entries below `networks/NETWORK/` through which the leader, workers and commands change a running network.
//!
//! | key | written by | content |
//! | --- | --- | --- |
//! | `deploy/pending` | an apply that must drain first | a [`Deployment`] |
//! | `deploy/paths` | saved state, with a caller's messages | nothing. A drained change deletes it, so older deduplication records hold the ids of former paths |
//! | `deploy/callers/PROCESS/RUN/SHARD` | the process, before it begins a caller's messages | the caller's address. It outlives the worker, so that a drain waits for their redelivery |
//! | `deploy/receipts/PROCESS/RUN/SHARD` | the process, in place of that | the finished messages whose acknowledgement the caller may have missed |
//! | `deploy/absent/PROCESS/RUN/SHARD` | the process, when it gives up on a recorded caller | a digest of the paths that its messages took; nothing once it has returned |
//! | `suspend/lock` | the leader, or a command under its session | [`DRAIN`] or [`STOP`] |
//! | `suspend/journal` | a command | its unfinished change of saved state |
//! | `suspend/pause` | an operator, then the leader | anything, then [`DRAINED`]; workers drain while it exists |
//! | `suspend/offset/SOURCE` | `network rewind`, under its session | an offset that the source is to check when it starts |
//! | `suspend/verdict/SOURCE` | that source | why it refuses the offset; nothing if it accepts it |
//! | `suspended/WORKER` | that worker | the revision of the order that it has obeyed, or `draining IN_FLIGHT HANDLED` |
//! | `sent/SOURCE` | that source | `NUMBER BOUND`: while its stored number is `NUMBER`, it has sent nothing beyond `BOUND` |

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use crate::{
    base::{codec, id::Revision, key::Key, name::Name},
    dataflow::definition::NetworkOptions,
    keys::reserved::network_key,
    store::{
        record::{Entry, NetworkSpec, Record, Versioned},
        state::State,
    },
};

/// The value of the lock while messages in flight finish.
pub const DRAIN: &str = "drain";
/// The value of the lock while nothing may run.
pub const STOP: &str = "stop";
/// The value of the pause key once no message is in flight. Until then, callers may have messages to redeliver.
pub const DRAINED: &str = "drained";
/// The kind of `status/` entry in which a worker names a recorded caller that has yet to reconnect.
pub const AWAITED_CALLER: &str = "awaited_caller";

/// An accepted network definition that is not yet in effect.
///
/// It is stored as a line of text and a body. Apply reads only the line, whose format is fixed.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Deployment {
    /// The leader applies it once the network has drained.
    Pending(Box<PendingDefinition>),
    /// The cluster rejected it after the drain, for this reason.
    Failed(String),
}

/// The definition that an apply request submitted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct PendingDefinition {
    /// The spec as it was submitted.
    pub spec: NetworkSpec,
    /// The new options. `None` keeps the stored options.
    pub options: Option<NetworkOptions>,
    /// Whether to switch without a drain.
    pub force: bool,
}

impl PendingDefinition {
    /// Creates a pending definition. `force` switches without a drain.
    #[must_use]
    pub fn new(spec: NetworkSpec, options: Option<NetworkOptions>, force: bool) -> Self {
        Self { spec, options, force }
    }
}

impl Deployment {
    /// Encodes the value of the `deploy/pending` entry.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        match self {
            Self::Pending(pending) => {
                let pool = pending.spec.policy.pool.as_ref().map_or("", Name::as_str);
                [format!("pending {pool}\n").into_bytes(), codec::encode(pending)].concat()
            }
            Self::Failed(why) => format!("failed\n{why}").into_bytes(),
        }
    }

    /// Decodes an entry's value. Returns `None` if it is corrupt, or uses a different pool than its
    /// writer was authorized for.
    #[must_use]
    pub fn decode(value: &[u8]) -> Option<Self> {
        if let Some(why) = value.strip_prefix(b"failed\n") {
            return Some(Self::Failed(String::from_utf8_lossy(why).into_owned()));
        }
        let body = value.strip_prefix(b"pending ")?.splitn(2, |byte| *byte == b'\n').nth(1)?;
        let pending: Box<PendingDefinition> = codec::decode(body).ok()?;
        (pending.spec.policy.pool == pool_of(value)).then_some(Self::Pending(pending))
    }
}

/// The pool that a stored deployment names in its first line.
pub(crate) fn pool_of(value: &[u8]) -> Option<Name> {
    let name = value.strip_prefix(b"pending ")?.split(|byte| *byte == b'\n').next()?;
    Name::new(str::from_utf8(name).ok()?).ok()
}

/// An entry in the state.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct Found<'a> {
    /// The entry's value and session.
    pub entry: &'a Entry,
    /// The revision of its last change.
    pub modified: Revision,
}

impl<'a> Found<'a> {
    fn of(record: &'a Versioned<Record>) -> Option<Self> {
        let Record::Entry(entry) = &record.value else { return None };
        Some(Self { entry, modified: record.modified })
    }
}

/// Returns the entry with this key, if it exists.
#[must_use]
pub fn find(state: &State, key: String) -> Option<Found<'_>> {
    Found::of(state.get(&Key::entry(key))?)
}

/// Returns the entries below a prefix, each with the rest of its key.
pub fn below(state: &State, prefix: String) -> impl Iterator<Item = (&[u8], Found<'_>)> {
    let start = Key::entry(prefix);
    state.records.iter_from(&start).map_while(move |(key, record)| {
        Some((key.bytes.strip_prefix(&start.bytes[..])?, Found::of(record)?))
    })
}

/// The prefix of the keys that are deleted with their network.
#[must_use]
pub fn deploy_prefix(network: &Name) -> String {
    network_key(&network, "deploy/")
}

/// The key of a network's [`Deployment`].
#[must_use]
pub fn pending_key(network: &Name) -> String {
    deploy_prefix(network) + "pending"
}

/// The key whose creation separates the deduplication records of the current paths from former ones.
#[must_use]
pub fn paths_key(network: &Name) -> String {
    deploy_prefix(network) + "paths"
}

/// Returns the prefix of the records of a logical process's callers.
#[must_use]
pub fn callers_prefix(network: &Name, process: &str) -> String {
    format!("{}callers/{process}/", deploy_prefix(network))
}

/// Returns the prefix of the keys that instruct workers to drain or stop.
#[must_use]
pub fn orders_prefix(network: &Name) -> String {
    network_key(&network, "suspend/")
}

/// The key of a network's lock.
#[must_use]
pub fn lock_key(network: &Name) -> String {
    orders_prefix(network) + "lock"
}

/// The key of a network's journal.
#[must_use]
pub fn journal_key(network: &Name) -> String {
    orders_prefix(network) + "journal"
}

/// The key that exists while a network is paused.
#[must_use]
pub fn pause_key(network: &Name) -> String {
    orders_prefix(network) + "pause"
}

/// Returns the prefix of workers' confirmation keys. The worker's name follows it.
#[must_use]
pub fn confirmations_prefix(network: &Name) -> String {
    network_key(&network, "suspended/")
}

/// Returns the id of a source in messages and deduplication records. The highest bit is clear: it
/// is reserved for external callers.
#[must_use]
pub fn source_id(network: &str, process: &str) -> u64 {
    xxh3_64(format!("{network}/{process}").as_bytes()) & (u64::MAX >> 1)
}

/// Parses a record in `commits/` into its source id and the number of its newest message.
#[must_use]
pub fn counted_up_to(record: &[u8]) -> Option<(u64, u64)> {
    let ((_format, source, number), _): ((u8, u64, u64), _) = codec::decode_part(record).ok()?;
    Some((source, number))
}

/// Parses the first two numbers of an entry in `position/` or `sent/`.
#[must_use]
pub fn two_numbers(value: &[u8]) -> Option<(u64, u64)> {
    let mut parts = value.split(|byte| *byte == b' ');
    let mut number = || str::from_utf8(parts.next()?).ok()?.parse().ok();
    Some((number()?, number()?))
}

/// Returns whether an entry in `position/` has an offset after its two numbers.
#[must_use]
pub fn has_offset(position: &[u8]) -> bool {
    position.splitn(3, |byte| *byte == b' ').nth(2).is_some_and(|offset| !offset.is_empty())
}

/// Returns whether an entry in `timers/` holds the unacknowledged outputs of a fired timer.
#[must_use]
pub fn has_fired(timer: &[u8]) -> bool {
    timer.first() == Some(&1)
}
