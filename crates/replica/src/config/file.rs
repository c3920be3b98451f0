//! The schema of the configuration file where it differs from [`Config`]. Fields whose default
//! depends on the member id are optional here.

use std::{net::SocketAddr, path::PathBuf};

use quorate_core::internal::invisible_character;
use quorate_core::{MemberId, Name};
use quorate_http::RequestOptions;
use serde::{Deserialize, Deserializer, de::Error as _};

use super::{
    Config, ConfigError, Problem, RecoveryActions, Seeds,
    http::{Http, bool_or_string, names},
    initial::{InitialSettings, Values},
    number::{some_bytes, some_millis, values},
    section::{
        Advertise, Cluster, Health, Limits, Listen, Log, LogFormat, Member, Metrics, Node, Raft,
        Storage,
    },
    security::Security,
};

/// A configuration file.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct File {
    #[serde(default)]
    node: FileNode,
    #[serde(default)]
    listen: FileListen,
    #[serde(default)]
    advertise: Advertise,
    #[serde(default)]
    cluster: FileCluster,
    #[serde(default)]
    pub(super) raft: FileRaft,
    #[serde(default)]
    pub(super) limits: FileLimits,
    #[serde(default)]
    storage: Storage,
    #[serde(default)]
    pub(super) log: FileLog,
    #[serde(default)]
    metrics: Metrics,
    #[serde(default, deserialize_with = "values")]
    partitions: Values,
    #[serde(default, deserialize_with = "values")]
    resources: Values,
    #[serde(default, deserialize_with = "values")]
    connections: Values,
    #[serde(default)]
    health: FileHealth,
    #[serde(default)]
    pub(super) security: Security,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct FileNode {
    id: Option<MemberId>,
    data_dir: Option<PathBuf>,
    #[serde(default, deserialize_with = "some_bytes")]
    memory_bytes: Option<u64>,
}

/// The fields of [`Cluster`] and of [`Seeds`].
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct FileCluster {
    name: Option<Name>,
    initial_members: Vec<Member>,
    join: Vec<String>,
    seeds: Option<Vec<String>>,
    #[serde(deserialize_with = "some_millis")]
    replace_voters_after_ms: Option<u64>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct FileListen {
    #[serde(default, deserialize_with = "address")]
    client: Option<SocketAddr>,
    #[serde(default, deserialize_with = "address")]
    peer: Option<SocketAddr>,
    #[serde(default, deserialize_with = "address")]
    metrics: Option<SocketAddr>,
    #[serde(default, deserialize_with = "bool_or_string")]
    http_data: bool,
    #[serde(default, deserialize_with = "names")]
    http_names: Vec<String>,
    #[serde(default, deserialize_with = "bool_or_string")]
    etcd: bool,
}

fn address<'de, D: Deserializer<'de>>(from: D) -> Result<Option<SocketAddr>, D::Error> {
    let text = String::deserialize(from)?;
    let rule = || format!("must be IP:port, such as 127.0.0.1:7101 or [::]:7101, is {text:?}");
    text.parse().map(Some).map_err(|_| D::Error::custom(rule()))
}

/// Defines the file form of a section: the fields of its released struct plus those added later.
macro_rules! file_section {
    ($file:ident for $section:ident { $($later:tt)* } millis: $($millis:ident),*;
     bytes: $($bytes:ident: $size:ty),*; others: $($other:ident: $type:ty),*) => {
        #[derive(Debug, Default, Deserialize)]
        #[serde(deny_unknown_fields, default)]
        pub(super) struct $file {
            $($other: Option<$type>,)*
            $(#[serde(deserialize_with = "some_bytes")] $bytes: Option<$size>,)*
            $(#[serde(deserialize_with = "some_millis")] $millis: Option<u64>,)*
            $($later)*
        }

        impl From<$file> for $section {
            fn from(file: $file) -> Self {
                let default = Self::default();
                Self {
                    $($millis: file.$millis.unwrap_or(default.$millis),)*
                    $($bytes: file.$bytes.unwrap_or(default.$bytes),)*
                    $($other: file.$other.unwrap_or(default.$other),)*
                }
            }
        }
    };
}

file_section! {
    FileRaft for Raft {
        #[serde(deserialize_with = "some_millis")]
        pub(super) silence_ms_max: Option<u64>,
    }
    millis: heartbeat_ms, election_ms_min, election_ms_max, install_idle_ms_max;
    bytes: payload_bytes_max: u64, batch_bytes_max: usize, checkpoint_bytes: u64;
    others: payload_entries_max: u64, batch_commands_max: usize, checkpoint_entries: u64,
        kept_entries: u64, purge_entries: u64
}

file_section! {
    FileLimits for Limits {
        #[serde(deserialize_with = "some_bytes")]
        pub(super) etcd_write_bytes_max: Option<usize>,
    }
    millis: snapshot_idle_ms_max, deadline_ms_default, deadline_ms_max;
    bytes: request_bytes_max: usize, response_bytes_max: usize;
    others: proposals_max: usize,
        watchers_max: usize, snapshots_max: usize, plans_max: usize, connection_streams_max: u32,
        connections_max: usize
}

file_section! {
    FileLog for Log {
        #[serde(deserialize_with = "some_millis")]
        pub(super) slow_request_ms: Option<u64>,
    }
    millis: ;
    bytes: ;
    others: filter: String, format: LogFormat
}

/// The `[health]` section, which mixes node-local fields with cluster settings.
#[derive(Debug, Default, Deserialize)]
struct FileHealth {
    webhook_url: Option<String>,
    #[serde(default, deserialize_with = "some_millis")]
    webhook_timeout_ms: Option<u64>,
    #[serde(default)]
    webhook_request: RequestOptions,
    #[serde(default)]
    actions: RecoveryActions,
    #[serde(flatten, deserialize_with = "values")]
    settings: Values,
}

impl File {
    /// Returns the seed configuration, if any. Fails if the file has neither seeds nor an id.
    pub(super) fn seeds(&self) -> Result<Option<Seeds>, ConfigError> {
        let replace_voters_after_ms = self.cluster.replace_voters_after_ms;
        match (self.cluster.seeds.clone(), self.node.id, replace_voters_after_ms) {
            (Some(addresses), ..) => Ok(Some(Seeds { addresses, replace_voters_after_ms })),
            (None, None, _) => {
                let message = "missing field `id`: set node.id or cluster.seeds, or the variable QUORATE_NODE_ID";
                Err(ConfigError::Syntax(message.into()))
            }
            (None, Some(_), Some(delay_ms)) => Err(ConfigError::Invalid(vec![Problem {
                field: "cluster.replace_voters_after_ms".into(),
                rule: "absent without cluster.seeds".into(),
                value: delay_ms.to_string(),
            }])),
            (None, Some(_), None) => Ok(None),
        }
    }

    pub(super) fn memory_bytes(&self) -> Option<u64> {
        self.node.memory_bytes
    }

    pub(super) fn webhook_request(&self) -> RequestOptions {
        self.health.webhook_request.clone()
    }

    pub(super) fn actions(&self) -> RecoveryActions {
        self.health.actions.clone()
    }

    pub(super) fn etcd(&self) -> bool {
        self.listen.etcd
    }

    /// Returns the HTTP access options from `[listen]`.
    pub(super) fn http(&self) -> Http {
        Http { data: self.listen.http_data, names: self.listen.http_names.clone() }
    }
}

/// Parses the TOML text. The error names the line and the field, but never quotes a line that may
/// hold credentials.
pub(super) fn parse(text: &str) -> Result<File, ConfigError> {
    toml::from_str(text).map_err(|error| {
        let full = error.to_string();
        let has_options =
            text.lines().any(|it| !it.starts_with('#') && it.contains("webhook_request"));
        let remark = error.span().and_then(|span| invisible_character(text, span.start));
        if has_options || full.contains("://") || remark.is_some() {
            let place = full.lines().next().unwrap_or_default();
            let remark = remark.map(|it| format!("; {it}")).unwrap_or_default();
            return ConfigError::Syntax(format!("{place}: {}{remark}", error.message()));
        }
        ConfigError::Syntax(full)
    })
}

impl From<File> for Config {
    fn from(file: File) -> Self {
        // With seeds there is no id yet, and the defaults are those of member 1.
        let like = file.node.id.unwrap_or(MemberId(1));
        let (listen, health) = (Listen::of(like), Health::default());
        let data_dir = file.node.data_dir.unwrap_or_else(|| format!("data/node{like}").into());
        let FileCluster { name, initial_members, join, .. } = file.cluster;
        let name = name.unwrap_or_else(|| Cluster::default().name);
        Self {
            node: Node { id: file.node.id.unwrap_or(MemberId(0)), data_dir },
            listen: Listen {
                client: file.listen.client.unwrap_or(listen.client),
                peer: file.listen.peer.unwrap_or(listen.peer),
                metrics: file.listen.metrics.unwrap_or(listen.metrics),
            },
            advertise: file.advertise,
            cluster: Cluster { name, initial_members, join },
            raft: file.raft.into(),
            limits: file.limits.into(),
            storage: file.storage,
            log: file.log.into(),
            metrics: file.metrics,
            health: Health {
                webhook_url: file.health.webhook_url.unwrap_or(health.webhook_url),
                webhook_timeout_ms: file
                    .health
                    .webhook_timeout_ms
                    .unwrap_or(health.webhook_timeout_ms),
            },
            settings: InitialSettings {
                partitions: file.partitions,
                resources: file.resources,
                connections: file.connections,
                health: file.health.settings,
            },
        }
    }
}
