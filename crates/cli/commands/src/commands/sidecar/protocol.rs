//! The JSON lines between the sidecar and its program. Pure.
//!
//! Both sides ignore unknown fields, so a reply may be its event with another `type`.

use quorate_client::{
    IncomingPartition, OwnedPartition,
    internal::{following, incoming_counts, shard_counts},
};
use quorate_core::{
    ConnectionObservation, Epoch, PartitionId, PlacedProcess, RestoreEpoch, Revision,
    internal::{lease::Units, link::broken},
};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::mode::Mode;

/// The maximum length of a program's line.
pub(super) const LINE_BYTES_MAX: usize = 1 << 20;

/// A line to the program.
#[derive(Debug, Serialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub(super) enum Event {
    Start {
        network: String,
        shards: Option<u32>,
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        named: bool,
    },
    Ping {
        ready: bool,
        deadline_ms: Option<u64>,
    },
    Prepare(Subject),
    Cancelled(Subject),
    Gained(Subject),
    Leaving {
        #[serde(flatten)]
        subject: Subject,
        /// The Unix time at which the grace period ends, if the partition's resources are revoked.
        #[serde(skip_serializing_if = "Option::is_none")]
        deadline_ms: Option<u64>,
    },
    Overdue(Subject),
    Lost(Subject),
    Suspended,
    Resumed,
    Map {
        set: String,
        #[serde(skip_serializing_if = "Option::is_none")]
        shards: Option<u32>,
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        named: bool,
        owners: Vec<Owner>,
    },
    Dial {
        to: String,
        address: String,
        epoch: String,
        token: i64,
    },
    HangUp {
        to: String,
    },
    Result {
        id: Value,
        #[serde(flatten)]
        fields: Value,
    },
    Error {
        message: String,
        line: String,
    },
}

/// The partition that an event is about.
#[derive(Debug, Clone, Serialize)]
pub(super) struct Subject {
    partition: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    epoch: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    token: Option<i64>,
    #[serde(flatten)]
    content: Content,
    #[serde(skip_serializing_if = "Units::is_empty")]
    units: Units,
    #[serde(flatten)]
    following: Option<Following>,
}

/// What a standby is told.
#[derive(Debug, Clone, Serialize)]
struct Following {
    standby: String,
    owner: Option<String>,
}

#[derive(Debug, Clone, Serialize)]
#[serde(untagged)]
enum Content {
    Shard { shard: u32 },
    ResizableShard { shard: u32, shards: u32, lineage: Vec<String> },
    Named { name: String, lineage: Vec<String> },
    Processes { processes: Vec<Process> },
}

#[derive(Debug, Clone, Serialize)]
struct Process {
    id: String,
    parallelism: u32,
}

impl Subject {
    /// Describes a partition. `counts` are those that its set has had, if it was resized.
    fn new(mode: &Mode, id: &PartitionId, processes: &[PlacedProcess], counts: &[u32]) -> Self {
        let process =
            |it: &PlacedProcess| Process { id: it.id.to_string(), parallelism: it.parallelism };
        let content = match mode {
            Mode::Network(_) => {
                Content::Processes { processes: processes.iter().map(process).collect() }
            }
            Mode::Set { set, .. } if set.is_named => {
                Content::Named { name: id.name().into_owned(), lineage: set.lineage(id, counts) }
            }
            Mode::Set { is_resizable: false, .. } => Content::Shard { shard: id.index() },
            Mode::Set { set, .. } => Content::ResizableShard {
                shard: id.index(),
                shards: counts.last().copied().unwrap_or(set.initial_count),
                lineage: set.lineage(id, counts),
            },
        };
        Self {
            partition: id.to_string(),
            epoch: None,
            token: None,
            content,
            units: Units::new(),
            following: None,
        }
    }

    /// Describes a partition under the epoch that the program knows it by.
    pub(super) fn owned(mode: &Mode, partition: &OwnedPartition, epoch: Epoch) -> Self {
        Self {
            epoch: Some(epoch.to_string()),
            token: Some(epoch.token()),
            units: partition.all_units().clone(),
            ..Self::new(mode, partition.id(), partition.processes(), shard_counts(partition))
        }
    }

    pub(super) fn incoming(mode: &Mode, it: &IncomingPartition) -> Self {
        let following = following(it)
            .map(|it| Following { standby: it.since.to_string(), owner: it.owner.clone() });
        Self { following, ..Self::new(mode, it.id(), it.processes(), incoming_counts(it)) }
    }
}

/// An entry of the map.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(super) struct Owner {
    pub(super) partition: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) shard: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) name: Option<String>,
    pub(super) worker: Option<String>,
    pub(super) address: Option<String>,
    /// The owner's token, which a `peer` line repeats.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) token: Option<i64>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) standbys: Vec<StandbyEntry>,
    /// Whether its set no longer has it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) removed: bool,
}

/// A standby in an entry of the map.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(super) struct StandbyEntry {
    pub(super) worker: String,
    pub(super) address: String,
    pub(super) ready: bool,
}

/// A line from the program.
#[derive(Debug, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub(super) enum Reply {
    Started {
        address: Option<String>,
        reports: Option<bool>,
        links: Option<bool>,
        keeps_state: Option<bool>,
    },
    Suspended {},
    Pong {},
    Ready {
        partition: String,
        standby: Option<String>,
    },
    Unready {
        partition: String,
        #[serde(flatten)]
        assignment: Assignment,
        worker: Option<String>,
    },
    Released {
        partition: String,
        #[serde(flatten)]
        assignment: Assignment,
    },
    Load {
        partition: String,
        load: f64,
    },
    Serving {
        partition: String,
        #[serde(flatten)]
        assignment: Assignment,
    },
    Failed {
        partition: String,
        #[serde(flatten)]
        assignment: Assignment,
        error: String,
    },
    Peer {
        partition: String,
        token: i64,
        #[serde(flatten)]
        observed: Observed,
    },
    Link(LinkLine),
    Get(Request),
    Transaction(Request),
}

/// Which assignment of a partition or link a line is about: the `token` or the `epoch` of its event.
#[derive(Debug, Deserialize)]
pub(super) struct Assignment {
    epoch: Option<String>,
    token: Option<Value>,
}

impl Assignment {
    /// Returns the epoch that the line names, if it names one. `current` is the latest that the program was told.
    /// The error is a message for the program's author.
    pub(super) fn epoch(&self, current: Option<Epoch>) -> Result<Option<Epoch>, String> {
        if let Some(epoch) = &self.epoch {
            return parse_epoch(epoch).map(Some);
        }
        let Some(token) = &self.token else { return Ok(None) };
        let revision = token.as_u64().ok_or("`token` must be that of the event, such as 74")?;
        if current.is_some_and(|current| *token == current.token()) {
            return Ok(current);
        }

        // A token does not say in which restore epoch it was granted. Any earlier assignment is ignored alike.
        let revision = current
            .map_or(revision, |current| revision.min(current.revision.get().saturating_sub(1)));
        Ok(Some(Epoch { restore: RestoreEpoch(0), revision: Revision(revision) }))
    }

    /// Like [`Self::epoch`], for a line that must name one.
    pub(super) fn required(&self, current: Option<Epoch>) -> Result<Epoch, String> {
        self.epoch(current)?.ok_or_else(|| "missing field `token`".to_owned())
    }
}

/// What the program observes of the link to or from another worker.
#[derive(Debug, Deserialize)]
pub(super) struct LinkLine {
    pub(super) from: Option<String>,
    pub(super) to: Option<String>,
    #[serde(flatten)]
    pub(super) assignment: Assignment,
    #[serde(flatten)]
    pub(super) observed: Observed,
}

/// Whether the program can reach another worker.
#[derive(Debug, Deserialize)]
pub(super) struct Observed {
    up: bool,
    error: Option<String>,
}

impl Observed {
    /// The error is a message for the program's author.
    pub(super) fn read(self) -> Result<ConnectionObservation, String> {
        match (self.up, self.error) {
            (true, None) => Ok(ConnectionObservation::Up),
            (true, Some(_)) => Err("a link that is `up` has no `error`".to_owned()),
            (false, error) => Ok(broken(&error.unwrap_or_default())),
        }
    }
}

/// A request to the store. Its fields are checked later, so that a mistake gets a `result`.
#[derive(Debug, Deserialize)]
pub(super) struct Request {
    pub(super) id: Value,
    #[serde(flatten)]
    pub(super) fields: Map<String, Value>,
}

impl Reply {
    /// Parses a line. The error is a message for the program's author.
    pub(super) fn parse(line: &[u8]) -> Result<Self, String> {
        if line.len() > LINE_BYTES_MAX {
            return Err(format!("a line must have at most {LINE_BYTES_MAX} bytes"));
        }
        if !line.trim_ascii_start().starts_with(b"{") {
            return Err("expected a JSON object; write logs to standard error".to_owned());
        }
        serde_json::from_slice(line).map_err(|error| error.to_string())
    }
}

/// Parses an epoch. The error is a message for the program's author.
pub(super) fn parse_epoch(text: &str) -> Result<Epoch, String> {
    Epoch::parse(text)
        .ok_or_else(|| "`epoch` must be that of the event, such as \"0.74\"".to_owned())
}
