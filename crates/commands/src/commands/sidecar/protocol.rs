//! The JSON lines between the sidecar and its program. Pure.
//!
//! Both sides ignore unknown fields, so a reply may be its event with another `type`.

use quorate::internal::{PartitionOwner, shard_number};
use quorate_client::{
    IncomingPartition,
    internal::{following, incoming_counts},
};
use quorate_core::{
    Epoch, Name, PartitionId, PlacedProcess, RestoreEpoch, Revision, internal::shard_set::lineage,
};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

/// The maximum length of a program's line.
pub(super) const LINE_BYTES_MAX: usize = 1 << 20;

/// A line to the program.
#[derive(Debug, Serialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub(super) enum Event {
    Start {
        network: String,
        shards: Option<u32>,
    },
    Ping {
        ready: bool,
        deadline_ms: Option<u64>,
    },
    Prepare(Subject),
    Cancelled(Subject),
    Gained(Subject),
    Leaving(Subject),
    Overdue(Subject),
    Lost(Subject),
    Suspended,
    Resumed,
    Map {
        #[serde(skip_serializing_if = "Option::is_none")]
        shards: Option<u32>,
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
    #[serde(flatten)]
    keys: Option<Keys>,
    #[serde(flatten)]
    following: Option<Following>,
}

/// What a resizable program is told of a shard.
#[derive(Debug, Clone, Serialize)]
struct Keys {
    shards: u32,
    lineage: Vec<String>,
}

/// What a standby is told.
#[derive(Debug, Clone, Serialize)]
struct Following {
    standby: String,
    owner: Option<String>,
}

#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "snake_case")]
enum Content {
    Shard(Option<u32>),
    Processes(Vec<Process>),
}

#[derive(Debug, Clone, Serialize)]
struct Process {
    id: String,
    parallelism: u32,
}

/// Whether partitions are described by their shard or by their processes.
#[derive(Debug, Clone, Copy)]
pub(super) enum Mode {
    /// With the first count, for a resizable program.
    ShardSet(Option<u32>),
    Network,
}

impl Mode {
    pub(super) fn subject(
        self,
        id: &PartitionId,
        epoch: Option<Epoch>,
        processes: &[PlacedProcess],
        counts: &[u32],
    ) -> Subject {
        let process =
            |it: &PlacedProcess| Process { id: it.id.to_string(), parallelism: it.parallelism };
        let content = match self {
            Self::ShardSet(_) => Content::Shard(shard_number(processes)),
            Self::Network => Content::Processes(processes.iter().map(process).collect()),
        };
        let keys = match (self, &content) {
            (Self::ShardSet(Some(first)), Content::Shard(Some(number))) => Some(Keys {
                shards: counts.last().copied().unwrap_or(first),
                lineage: lineage(*number, counts),
            }),
            _ => None,
        };
        Subject {
            partition: id.to_string(),
            epoch: epoch.map(|it| it.to_string()),
            token: epoch.map(Epoch::token),
            content,
            keys,
            following: None,
        }
    }

    pub(super) fn incoming(self, it: &IncomingPartition) -> Subject {
        let following = following(it)
            .map(|it| Following { standby: it.since.to_string(), owner: it.owner.clone() });
        Subject { following, ..self.subject(it.id(), None, it.processes(), incoming_counts(it)) }
    }
}

/// An entry of the map.
#[derive(Debug, Serialize)]
pub(super) struct Owner {
    partition: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    shard: Option<u32>,
    worker: Option<String>,
    address: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    standbys: Vec<Value>,
}

impl Event {
    pub(super) fn map(owners: Vec<PartitionOwner>, shards: Option<u32>) -> Self {
        let entry = |it: PartitionOwner| {
            let (worker, address) = it.worker.map(|(name, at)| (name.to_string(), at)).unzip();
            let standbys = it.standbys.iter().map(|it| json!({ "worker": it.worker, "address": it.address, "ready": it.is_ready })).collect();
            Owner {
                partition: it.partition.to_string(),
                shard: it.shard,
                worker,
                address,
                standbys,
            }
        };
        Self::Map { shards, owners: owners.into_iter().map(entry).collect() }
    }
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
    pub(super) up: bool,
    pub(super) error: Option<String>,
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
        match serde_json::from_slice(line).map_err(|error| error.to_string())? {
            Self::Load { load, .. } if !(0.0..=1.0).contains(&load) => {
                Err("`load` must be from 0 to 1".to_owned())
            }
            reply => Ok(reply),
        }
    }
}

/// Parses an epoch. The error is a message for the program's author.
pub(super) fn parse_epoch(text: &str) -> Result<Epoch, String> {
    Epoch::parse(text)
        .ok_or_else(|| "`epoch` must be that of the event, such as \"0.74\"".to_owned())
}

/// Parses the id of one of the network's partitions.
pub(super) fn partition_id(network: &Name, text: &str) -> Result<PartitionId, String> {
    let index =
        text.strip_prefix(network.as_str()).and_then(|it| it.strip_prefix('/')?.parse().ok());
    let id = index.map(|index| PartitionId::new(network.clone(), index));
    id.ok_or_else(|| format!("`partition` must be that of an event, such as \"{network}/0\""))
}
