//! The vocabulary of a test of the user's program: what the registry said, and what the program logged.

use std::{collections::BTreeMap, fmt, time::Duration};

use quorate_core::{Epoch, LinkState, MemberId};
use serde::{Deserialize, Serialize};

use super::{Event, Nanos};
use crate::nemesis::fault::Scenario;

/// How long all shards must stay served after healing. The client makes its last reads meanwhile.
pub(crate) const STABLE_FOR: Duration = Duration::from_secs(3);

/// A logged operation begins or ends.
pub(crate) type LoggedEvent = Event<LoggedCall, LoggedAnswer>;

/// Where the copies run, and what is required of them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Copies {
    /// Their hosts.
    pub(crate) hosts: Vec<MemberId>,
    /// Whether they are the coordinators too.
    pub(crate) embedded: bool,
    /// The longest that a shard may be unserved.
    pub(crate) unserved_ms_max: Option<u64>,
}

/// An operation on a register, counter, set or list. Values are JSON text.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LoggedCall {
    /// Names the object. The operations on it determine its type.
    pub(crate) key: String,
    /// The operation.
    #[serde(flatten)]
    pub(crate) function: Function,
}

/// What an operation does.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "f", rename_all = "snake_case")]
pub(crate) enum Function {
    Read,
    Write { value: String },
    Cas { expected: String, value: String },
    Increment,
    Add { value: String },
    Append { value: String },
}

/// The result of an operation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LoggedAnswer {
    /// JSON text, or `ok` for an operation that returns nothing.
    pub(crate) value: String,
}

/// The owner of a partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Holder {
    pub(crate) worker: String,
    pub(crate) session: String,
    pub(crate) epoch: Epoch,
    /// `None` if neither its name nor its address identifies a host.
    pub(crate) host: Option<MemberId>,
}

/// A partition's record and status.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Shard {
    pub(crate) holder: Option<Holder>,
    /// Why its owner does not serve it: it is loading, failed or being released.
    pub(crate) not_served: Option<String>,
}

/// The names of units, by resource.
pub(crate) type Units = BTreeMap<String, Vec<String>>;

/// A shard as the log names it, under one of its grants.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LoggedGrant {
    pub(crate) shard: String,
    pub(crate) epoch: Epoch,
}

/// Anything about the program other than an operation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "about", rename_all = "snake_case")]
pub(crate) enum ProgramEvent {
    /// The change stream reported a partition. `None`: it was deleted.
    Registry { partition: String, now: Option<Shard> },
    /// The change stream reported a worker. An active one takes shards.
    Worker { name: String, host: Option<MemberId>, is_active: bool },
    /// The harness asks for these partitions to be moved.
    Move { partitions: Vec<String> },
    /// The `--client` has exited successfully before it was asked to.
    ClientEnded,
    /// The copies work, and the faults begin.
    Started,
    /// A copy acted as the owner. `shard` is a partition's id, or its name or number within its set.
    Act {
        shard: String,
        epoch: Epoch,
        at: Nanos,
        #[serde(default, skip_serializing_if = "Units::is_empty")]
        units: Units,
    },
    /// The change stream reported that a partition takes these resources from a pool.
    Pooled { partition: String, pool: String, resources: Vec<String> },
    /// The owner of one shard has tried to reach that of another. With an `error`, it could not.
    Send { from: LoggedGrant, to: LoggedGrant, error: Option<String> },
    /// The change stream reported a link between two workers. `None`: it was deleted.
    Link { from: String, to: String, state: Option<LinkState> },
    /// The harness has stopped waiting for the links to agree with what the workers had observed by `since`.
    LinksAwaited { since: Nanos },
    /// A scenario has met the write or the request that it aims at.
    Reached { scenario: Scenario },
    /// The wait for all shards to be served, after healing, has ended.
    Recovered,
    /// A planned move without faults has ended.
    Handoff { partition: String, error: Option<String> },
    /// The user's final check has ended.
    Checked { error: Option<String> },
    /// The test itself is broken, so it cannot pass.
    Broken { error: String },
}

impl LoggedAnswer {
    /// The elements of an array, as JSON text. `null` has none.
    pub(crate) fn elements(&self) -> Option<Vec<String>> {
        let elements: Option<Vec<serde_json::Value>> = serde_json::from_str(&self.value).ok()?;
        Some(elements.iter().flatten().map(ToString::to_string).collect())
    }
}

impl Holder {
    /// The name of its host if that is known, and otherwise its own.
    pub(crate) fn name(&self) -> String {
        self.host.map_or_else(|| self.worker.clone(), |host| format!("host{host}"))
    }
}

/// Shortens a value for a message. The end stays, since that is where lists differ.
pub(crate) fn abridged(text: &str) -> String {
    let head = text.char_indices().nth(20);
    let tail = text.char_indices().nth_back(39);
    match head.zip(tail) {
        Some(((head, _), (tail, _))) if head < tail => {
            format!("{}...{}", &text[..head], &text[tail..])
        }
        _ => text.to_owned(),
    }
}

impl fmt::Display for LoggedCall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let key = abridged(&self.key);
        match &self.function {
            Function::Read => write!(f, "read {key}"),
            Function::Write { value } => write!(f, "write {} to {key}", abridged(value)),
            Function::Cas { expected, value } => {
                write!(f, "cas {key} from {} to {}", abridged(expected), abridged(value))
            }
            Function::Increment => write!(f, "increment {key}"),
            Function::Add { value } => write!(f, "add {} to {key}", abridged(value)),
            Function::Append { value } => write!(f, "append {} to {key}", abridged(value)),
        }
    }
}

impl fmt::Display for LoggedAnswer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&abridged(&self.value))
    }
}
