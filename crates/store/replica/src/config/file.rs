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
        Advertise, Cluster, Health, Limits, Listen, Log, Member, Metrics, Node, Raft, Storage,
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
    raft: Raft,
    #[serde(default)]
    limits: Limits,
    #[serde(default)]
    storage: Storage,
    #[serde(default)]
    log: Log,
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
    security: Security,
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
    fn seeds(&self) -> Result<Option<Seeds>, ConfigError> {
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

impl TryFrom<File> for Config {
    type Error = ConfigError;

    fn try_from(file: File) -> Result<Self, ConfigError> {
        let seeds = file.seeds()?;
        // With seeds there is no id yet, and the defaults are those of member 1.
        let like = file.node.id.unwrap_or(MemberId(1));
        let (listen, health) = (Listen::of(like), Health::default());
        let data_dir = file.node.data_dir.unwrap_or_else(|| format!("data/node{like}").into());
        let FileCluster { name, initial_members, join, .. } = file.cluster;
        let name = name.unwrap_or_else(|| Cluster::default().name);
        Ok(Self {
            node: Node {
                id: file.node.id.unwrap_or(MemberId(0)),
                data_dir,
                memory_bytes: file.node.memory_bytes,
            },
            seeds,
            security: file.security,
            http: Http { data: file.listen.http_data, names: file.listen.http_names },
            etcd: file.listen.etcd,
            listen: Listen {
                client: file.listen.client.unwrap_or(listen.client),
                peer: file.listen.peer.unwrap_or(listen.peer),
                metrics: file.listen.metrics.unwrap_or(listen.metrics),
            },
            advertise: file.advertise,
            cluster: Cluster { name, initial_members, join },
            raft: file.raft,
            limits: file.limits,
            storage: file.storage,
            log: file.log,
            metrics: file.metrics,
            health: Health {
                webhook_url: file.health.webhook_url.unwrap_or(health.webhook_url),
                webhook_timeout_ms: file
                    .health
                    .webhook_timeout_ms
                    .unwrap_or(health.webhook_timeout_ms),
                webhook_request: file.health.webhook_request,
                actions: file.health.actions,
            },
            settings: InitialSettings {
                partitions: file.partitions,
                resources: file.resources,
                connections: file.connections,
                health: file.health.settings,
            },
        })
    }
}
