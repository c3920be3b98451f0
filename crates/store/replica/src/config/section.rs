//! The sections of a configuration, with their defaults.
//!
//! Field names include their unit. Validation rules are in [`super::validate`].

use std::{
    net::{Ipv4Addr, SocketAddr},
    path::PathBuf,
};

use quorate_core::{MemberId, Name};
use quorate_http::RequestOptions;
use serde::Deserialize;

use super::{
    RecoveryActions,
    number::{bytes, millis, some_bytes, some_millis},
};

/// `[node]`: member id and data directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Node {
    /// This coordinator's member id in the cluster. Never reused after the member is removed.
    pub id: MemberId,
    /// Directory for the log, checkpoints (Raft snapshots) and durability record. Each node needs
    /// its own.
    pub data_dir: PathBuf,
    /// The memory that this coordinator may use, if that is less than the limit of its process. The
    /// default store quota follows the smallest member's.
    pub memory_bytes: Option<u64>,
}

/// `[listen]`: listen addresses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listen {
    /// gRPC for clients. Default 127.0.0.1:710N for member N.
    pub client: SocketAddr,
    /// gRPC between coordinators. Default 127.0.0.1:720N.
    pub peer: SocketAddr,
    /// HTTP: /metrics and /health. Default 127.0.0.1:730N.
    pub metrics: SocketAddr,
}

impl Listen {
    /// Returns the default addresses of a member. Ids above 99 do not fit the port scheme and get
    /// port 0 (any free port).
    #[must_use]
    pub fn of(id: MemberId) -> Self {
        let port = |base: u16| match u16::try_from(id.get()) {
            Ok(id) if id <= 99 => base + id,
            _ => 0,
        };
        let at = |base| SocketAddr::from((Ipv4Addr::LOCALHOST, port(base)));
        Self { client: at(7100), peer: at(7200), metrics: at(7300) }
    }

    /// Returns loopback addresses with port 0, so that the OS picks free ports.
    #[must_use]
    pub fn any_port() -> Self {
        let any = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        Self { client: any, peer: any, metrics: any }
    }
}

/// `[advertise]`: the addresses at which clients and peers reach this member. Default: its entry in
/// `cluster.initial_members`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Advertise {
    /// For clients, host:port.
    pub client: Option<String>,
    /// For peers, host:port.
    pub peer: Option<String>,
}

/// `[cluster]`: cluster name and initial membership.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Cluster {
    /// The cluster name. Members reject peers with a different cluster name.
    pub name: Name,
    /// The members that bootstrap a new cluster. Must be the same on all of them.
    pub initial_members: Vec<Member>,
    /// Peer addresses (host:port) of members of an existing cluster. Set this instead of
    /// `initial_members` on a coordinator that was added with `quorate member add`.
    pub join: Vec<String>,
}

impl Default for Cluster {
    fn default() -> Self {
        let name = Name::new("quorate").expect("a literal that matches the pattern");
        Self { name, initial_members: Vec::new(), join: Vec::new() }
    }
}

impl Cluster {
    /// Returns the peer addresses to send a join request to: `join`, or those of the initial
    /// members if `me` is not among them. Empty if `me` is an initial member, which bootstraps the
    /// cluster instead.
    pub(crate) fn join_addresses(&self, me: MemberId) -> Vec<String> {
        if self.initial_members.iter().any(|member| member.id == me) {
            return Vec::new();
        }
        self.peers().into_iter().map(|(_, address)| address).collect()
    }

    /// Returns all configured peer addresses, each with its member id if known.
    pub(crate) fn peers(&self) -> Vec<(Option<MemberId>, String)> {
        let join = self.join.iter().map(|address| (None, address.clone()));
        let initial = self.initial_members.iter();
        join.chain(initial.map(|member| (Some(member.id), member.peer.clone()))).collect()
    }
}

/// One entry of `cluster.initial_members`.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Member {
    /// Member id, at least 1.
    pub id: MemberId,
    /// Peer address, host:port.
    pub peer: String,
    /// Client address, host:port.
    pub client: String,
}

/// `[raft]`: consensus.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Raft {
    /// Interval between the leader's heartbeats, in milliseconds.
    #[serde(deserialize_with = "millis")]
    pub heartbeat_ms: u64,
    /// The shortest election timeout, milliseconds, and the default of
    /// [`silence_ms_max`](Self::silence_ms_max). At least three heartbeats.
    #[serde(deserialize_with = "millis")]
    pub election_ms_min: u64,
    /// The longest election timeout, in milliseconds. Each timeout is drawn at random between the
    /// minimum and this.
    #[serde(deserialize_with = "millis")]
    pub election_ms_max: u64,
    /// How long followers wait without hearing from the leader before they request votes, in
    /// milliseconds. Ranges from three heartbeats to `election_ms_min`, which is the default.
    #[serde(deserialize_with = "some_millis")]
    pub silence_ms_max: Option<u64>,
    /// Maximum number of log entries in one replication message.
    pub payload_entries_max: u64,
    /// Maximum bytes in one replication message. A larger entry is sent on its own.
    #[serde(deserialize_with = "bytes")]
    pub payload_bytes_max: u64,
    /// Maximum number of commands in one log entry.
    pub batch_commands_max: usize,
    /// Maximum bytes of commands in one log entry. A larger command gets an entry of its own.
    #[serde(deserialize_with = "bytes")]
    pub batch_bytes_max: usize,
    /// Number of log entries after which a checkpoint is made. Grows in proportion to a state above 64 MiB.
    pub checkpoint_entries: u64,
    /// Bytes of log after which a checkpoint is made. Grows in proportion to a state above 64 MiB.
    #[serde(deserialize_with = "bytes")]
    pub checkpoint_bytes: u64,
    /// Maximum number of log entries kept behind a checkpoint for a member that still needs them.
    pub kept_entries: u64,
    /// Number of log entries purged at a time.
    pub purge_entries: u64,
    /// Idle timeout for installing a checkpoint, in milliseconds.
    #[serde(deserialize_with = "millis")]
    pub install_idle_ms_max: u64,
}

impl Default for Raft {
    fn default() -> Self {
        Self {
            heartbeat_ms: 150,
            election_ms_min: 600,
            election_ms_max: 1_200,
            silence_ms_max: None,
            payload_entries_max: 512,
            payload_bytes_max: 2 << 20,
            batch_commands_max: 512,
            batch_bytes_max: 1 << 20,
            checkpoint_entries: 50_000,
            checkpoint_bytes: 64 << 20,
            kept_entries: 20_000,
            purge_entries: 1_000,
            install_idle_ms_max: 10_000,
        }
    }
}

/// `[limits]`: per-member limits on client requests. Limits that all members must agree on are
/// cluster settings, not configuration.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Limits {
    /// Maximum request size in bytes. A request that describes a network or lists the names of
    /// shards may be eight times as large.
    #[serde(deserialize_with = "bytes")]
    pub request_bytes_max: usize,
    /// The largest write through etcd's API, at most `request_bytes_max`. Default: 1.5 MiB, as in etcd.
    #[serde(deserialize_with = "some_bytes")]
    pub etcd_write_bytes_max: Option<usize>,
    /// Maximum size of a paginated response in bytes, including framing. `more` is set when records
    /// are left out. A larger record is returned on its own.
    #[serde(deserialize_with = "bytes")]
    pub response_bytes_max: usize,
    /// Maximum number of writes queued in one lane of this member. Further writes are shed as
    /// OVERLOADED.
    pub proposals_max: usize,
    /// Maximum number of change streams on this member. Further ones are rejected as
    /// LIMIT_EXCEEDED.
    pub watchers_max: usize,
    /// Maximum number of concurrent backups on this member. Further ones are rejected as
    /// LIMIT_EXCEEDED.
    pub snapshots_max: usize,
    /// Idle timeout for a backup whose client stops reading, in milliseconds.
    #[serde(deserialize_with = "millis")]
    pub snapshot_idle_ms_max: u64,
    /// Maximum number of concurrent plans and placement queries on this member. Further ones wait
    /// until their deadline, and are then rejected as OVERLOADED.
    pub plans_max: usize,
    /// Maximum number of concurrent calls on one client connection. It is announced as HTTP/2's
    /// stream limit, so a client holds further calls back or opens another connection.
    pub connection_streams_max: u32,
    /// Maximum number of client connections. Further ones are closed.
    pub connections_max: usize,
    /// The deadline of a request that sets none, milliseconds.
    #[serde(deserialize_with = "millis")]
    pub deadline_ms_default: u64,
    /// The longest deadline a request may set, in milliseconds. Longer ones are clamped.
    #[serde(deserialize_with = "millis")]
    pub deadline_ms_max: u64,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            request_bytes_max: 4 << 20,
            etcd_write_bytes_max: None,
            response_bytes_max: 4 << 20,
            proposals_max: 8_192,
            watchers_max: 20_000,
            snapshots_max: 2,
            snapshot_idle_ms_max: 30_000,
            plans_max: 4,
            connection_streams_max: 2_048,
            connections_max: 20_000,
            deadline_ms_default: 5_000,
            deadline_ms_max: 60_000,
        }
    }
}

/// `[storage]`: the store on disk.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Storage {
    /// Page cache size in bytes, for the log and for checkpoints each.
    #[serde(deserialize_with = "bytes")]
    pub cache_bytes: u64,
    /// Maximum bytes of recent log entries cached in memory, so that apply and replication do not
    /// read the disk.
    #[serde(deserialize_with = "bytes")]
    pub tail_bytes_max: usize,
}

impl Default for Storage {
    fn default() -> Self {
        Self { cache_bytes: 64 << 20, tail_bytes_max: 64 << 20 }
    }
}

/// `[log]`: logging to standard error.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Log {
    /// A filter in `tracing`'s syntax: `info`, or `info,quorate_node=debug`.
    pub filter: String,
    /// Format of log lines.
    pub format: LogFormat,
    /// Requests that take longer are logged, in milliseconds. 0: none is. Default: 100.
    #[serde(deserialize_with = "some_millis")]
    pub slow_request_ms: Option<u64>,
}

impl Default for Log {
    fn default() -> Self {
        Self { filter: "info".into(), format: LogFormat::Text, slow_request_ms: None }
    }
}

/// `[health]`: the alert webhook, which reports alerts in addition to the change stream and
/// metrics. Which checks run, and how often, are cluster settings in the same section.
#[derive(Clone, PartialEq, Eq)]
pub struct Health {
    /// URL to which this coordinator posts raised and cleared alerts while it is the leader, and its own outages:
    /// `http://host:port/path`. Empty disables the webhook.
    pub webhook_url: String,
    /// Timeout of one delivery attempt, in milliseconds.
    pub webhook_timeout_ms: u64,
    /// Headers, credentials and retry policy of the webhook.
    pub webhook_request: RequestOptions,
    /// What this coordinator does when it raises an alert, by the name of the check.
    pub actions: RecoveryActions,
}

impl std::fmt::Debug for Health {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Health")
            .field("webhook_url", &quorate_http::redact_url(&self.webhook_url))
            .field("webhook_timeout_ms", &self.webhook_timeout_ms)
            .field("webhook_request", &self.webhook_request)
            .field("actions", &self.actions)
            .finish()
    }
}

impl Default for Health {
    fn default() -> Self {
        Self {
            webhook_url: String::new(),
            webhook_timeout_ms: 2_000,
            webhook_request: RequestOptions::default(),
            actions: RecoveryActions::new(),
        }
    }
}

/// `[metrics]`: cardinality limits. Series beyond a limit are aggregated under one label or
/// omitted; `quorate_metrics_left_out` reports how many.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Metrics {
    /// Maximum number of networks with series of their own, the first by name; the others are summed up.
    pub networks_max: usize,
    /// Maximum number of pools with series of their own, the first by name; the others are summed up.
    pub pools_max: usize,
    /// Maximum number of resources shown of each pool, and of workers and partitions, the first by name.
    pub resources_max: usize,
}

impl Default for Metrics {
    fn default() -> Self {
        Self { networks_max: 200, pools_max: 100, resources_max: 16 }
    }
}

/// Format of log lines.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    /// Human-readable text.
    Text,
    /// One JSON object per line.
    Json,
}
