//! What a coordinator is told when it starts.
//!
//! Owns the configuration's shape, its defaults, how a file and the environment become one, and
//! the rules that a configuration must keep. Embedders build a [`Config`] in code; `quorate serve`
//! reads one from TOML. Precedence: flag (set by the caller on the result), environment, file,
//! default.
//!
//! Invariant: a configuration that passed [`Config::validate`] needs no further check.
//! Must not know what the values do.

mod environment;
mod file;
mod home;
mod http;
mod initial;
mod listeners;
mod number;
mod reserved;
mod section;
mod security;
mod seeds;
mod server;
mod timing;
mod validate;

use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
};

use quorate_core::{MemberId, text_file};

pub use http::Http;
pub use initial::InitialSettings;
pub use listeners::Listeners;
pub use reserved::ReservedPort;
pub use section::{
    Advertise, Cluster, Health, Limits, Listen, Log, LogFormat, Member, Metrics, Node, Raft,
    Storage,
};
pub use security::{NameSource, Security, SecurityMode};
pub use seeds::Seeds;
pub(crate) use server::EtcdLimits;
pub use server::ServerConfig;
pub use validate::Problem;
pub(crate) use validate::is_address;

/// Everything a coordinator is told when it starts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Config {
    /// Who it is, and where its data is.
    pub node: Node,
    /// Where it listens.
    pub listen: Listen,
    /// Where others reach it, when that is not what the list of members says.
    pub advertise: Advertise,
    /// The cluster that it belongs to.
    pub cluster: Cluster,
    /// Consensus.
    pub raft: Raft,
    /// What clients may ask for at most.
    pub limits: Limits,
    /// The store on disk.
    pub storage: Storage,
    /// What is logged.
    pub log: Log,
    /// Where alerts are told.
    pub health: Health,
    /// How many time series a scrape has.
    pub metrics: Metrics,
    /// Initial values of the cluster's settings.
    pub settings: InitialSettings,
}

/// The configuration cannot be used.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ConfigError {
    /// The file could not be read.
    #[error("cannot read {}: {source}", path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// Why not.
        source: std::io::Error,
    },
    /// The text is not TOML, or has an unknown, missing or mistyped field. The message names the
    /// line and the field.
    #[error("{0}")]
    Syntax(String),
    /// An environment variable does not fit the field that it sets.
    #[error("environment variable {variable}: {message}")]
    Environment {
        /// The variable.
        variable: String,
        /// What is wrong with it.
        message: String,
    },
    /// Fields break rules: all of them are listed.
    #[error("{}", validate::list(.0))]
    Invalid(Vec<Problem>),
}

impl Config {
    /// A configuration with defaults: listening on loopback, on the ports of this member id.
    #[must_use]
    pub fn new(id: MemberId, data_dir: impl Into<PathBuf>, cluster: Cluster) -> Self {
        Self {
            node: Node { id, data_dir: data_dir.into() },
            listen: Listen::of(id),
            advertise: Advertise::default(),
            cluster,
            raft: Raft::default(),
            limits: Limits::default(),
            storage: Storage::default(),
            log: Log::default(),
            health: Health::default(),
            metrics: Metrics::default(),
            settings: InitialSettings::default(),
        }
    }

    /// One of several members on loopback in one process or on one machine, on whatever ports are
    /// free, with election times that a busy machine keeps. Serve it with [`Listeners::local`].
    #[must_use]
    pub fn local(id: MemberId, members: &[Member], data_dir: impl Into<PathBuf>) -> Self {
        let cluster = Cluster { initial_members: members.to_vec(), ..Cluster::default() };
        let raft = Raft {
            heartbeat_ms: 100,
            election_ms_min: 1_000,
            election_ms_max: 2_000,
            ..Raft::default()
        };
        Self {
            listen: Listen::any_port(),
            raft,
            storage: Storage { cache_bytes: 16 << 20, ..Storage::default() },
            ..Self::new(id, data_dir, cluster)
        }
    }

    /// Reads a configuration from TOML and checks it.
    ///
    /// # Errors
    /// [`ConfigError`], naming field and rule.
    pub fn from_toml(text: &str) -> Result<Self, ConfigError> {
        Self::from_toml_with(text, std::iter::empty())
    }

    /// Reads a configuration from TOML, lays variables such as `QUORATE_DATA_DIR` or
    /// `QUORATE_RAFT_HEARTBEAT_MS` over it, and checks the result.
    ///
    /// # Errors
    /// [`ConfigError`], naming field or variable, and rule.
    pub fn from_toml_with(
        text: &str,
        variables: impl IntoIterator<Item = (String, String)>,
    ) -> Result<Self, ConfigError> {
        Self::alone(ServerConfig::from_toml_with(text, variables)?)
    }

    /// Reads a file, lays this process's environment over it, and checks the result.
    ///
    /// # Errors
    /// [`ConfigError`]
    pub fn load(path: &Path) -> Result<Self, ConfigError> {
        Self::alone(ServerConfig::load(path)?)
    }

    /// Refuses a file that asks for what only a [`ServerConfig`] holds: security, seeds, a shorter silence,
    /// webhook options, a memory budget, etcd's API.
    fn alone(read: ServerConfig) -> Result<Self, ConfigError> {
        let mut check = validate::Check::default();
        if let Some(mode) = read.security.mode {
            let rule = "plain in a program without TLS support: it should read a ServerConfig";
            check.require(
                mode == SecurityMode::Plain,
                "security.mode",
                rule,
                format!("{mode:?}").to_lowercase(),
            );
        }
        if let Some(silence_ms) = read.silence_ms_max {
            let rule = "raft.election_ms_min in a program that supports no other value: it should \
                        read a ServerConfig";
            check.require(
                silence_ms == read.config.raft.election_ms_min,
                "raft.silence_ms_max",
                rule,
                silence_ms,
            );
        }
        let rule = "absent for a program that reads a Config: it should read a ServerConfig";
        check.require(read.seeds.is_none(), "cluster.seeds", rule, "[...]");
        check.require(!read.etcd, "listen.etcd", rule, true);
        let memory_bytes = read.memory_bytes.unwrap_or(0);
        check.require(read.memory_bytes.is_none(), "node.memory_bytes", rule, memory_bytes);
        let is_absent = read.webhook_request == quorate_http::RequestOptions::default();
        check.require(is_absent, "health.webhook_request", rule, "{ ... }");
        if check.problems.is_empty() {
            Ok(read.config)
        } else {
            Err(ConfigError::Invalid(check.problems))
        }
    }

    /// Puts the data elsewhere, as a command line does. A path that begins with `~/` is in the home directory, which a
    /// shell does not see to in `--data-dir=~/data`.
    ///
    /// # Errors
    /// [`ConfigError::Invalid`] when it begins with `~/` and `HOME` is not set.
    pub fn set_data_dir(&mut self, path: &Path) -> Result<(), ConfigError> {
        let home = std::env::var("HOME").ok();
        self.node.data_dir = home::expand("node.data_dir", path, home.as_deref())?;
        Ok(())
    }

    /// Checks every rule.
    ///
    /// # Errors
    /// [`ConfigError::Invalid`] with everything that is wrong.
    pub fn validate(&self) -> Result<(), ConfigError> {
        let problems = validate::problems(self, None);
        if problems.is_empty() { Ok(()) } else { Err(ConfigError::Invalid(problems)) }
    }

    /// Where clients reach this member, host:port.
    #[must_use]
    pub fn client_address(&self) -> String {
        self.own_address().client.unwrap_or_else(|| self.listen.client.to_string())
    }

    /// Where peers reach this member, host:port.
    #[must_use]
    pub fn peer_address(&self) -> String {
        self.own_address().peer.unwrap_or_else(|| self.listen.peer.to_string())
    }

    /// What is said of this member's addresses.
    pub(crate) fn own_address(&self) -> OwnAddress {
        let own = self.cluster.initial_members.iter().find(|member| member.id == self.node.id);
        let Advertise { client, peer } = self.advertise.clone();
        let Listen { client: client_at, peer: peer_at, .. } = self.listen;
        let reachable = |at: SocketAddr| !at.ip().is_unspecified() && at.port() > 0;
        OwnAddress {
            peer: peer.or_else(|| own.map(|member| member.peer.clone())),
            client: client.or_else(|| own.map(|member| member.client.clone())),
            listens: (reachable(client_at) && reachable(peer_at))
                .then(|| (peer_at.to_string(), client_at.to_string())),
        }
    }
}

/// The text of a file.
fn text_of(path: &Path) -> Result<String, ConfigError> {
    let unreadable = |source| ConfigError::Read { path: path.to_owned(), source };
    text_file::decode(std::fs::read(path).map_err(unreadable)?)
        .map_err(|error| unreadable(std::io::Error::new(std::io::ErrorKind::InvalidData, error)))
}

/// What a configuration says of its own member's addresses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct OwnAddress {
    /// For peers, under `advertise` or in the list of members.
    pub(crate) peer: Option<String>,
    /// For clients, in the same places.
    pub(crate) client: Option<String>,
    /// Where it listens for peers and for clients, if others may reach it there.
    pub(crate) listens: Option<(String, String)>,
}

#[cfg(test)]
mod fuzz;
#[cfg(test)]
mod tests;
