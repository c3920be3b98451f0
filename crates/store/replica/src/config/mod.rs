//! A coordinator's startup configuration.
//!
//! Defines the schema, the defaults, the merging of file and environment, and the validation rules.
//! Embedders build a [`Config`] in code; `quorate serve` reads one from TOML. Precedence, highest
//! first: flag (set by the caller on the result), environment, file, default.
//!
//! Invariant: a configuration that passed [`Config::validate`] needs no further validation. This
//! module must not depend on the code that uses the values.

mod actions;
mod environment;
mod etcd;
mod file;
mod http;
mod initial;
mod listeners;
mod number;
mod paths;
mod reserved;
mod section;
mod security;
mod seeds;
mod timing;
mod validate;

use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
};

use quorate_core::{MemberId, Name, base::text_file};
use quorate_platform::path::PathReader;

pub use actions::{RecoveryAction, RecoveryActions};
pub use etcd::EtcdLimits;
pub use http::Http;
pub use initial::{InitialSettings, default_settings_command};
pub use listeners::Listeners;
pub use reserved::ReservedPort;
pub use section::{
    Advertise, Cluster, Health, Limits, Listen, Log, LogFormat, Member, Metrics, Node, Raft,
    Storage,
};
pub use security::{NameSource, Security, SecurityMode, is_unprotected, open_certificates};
pub use seeds::Seeds;
pub use validate::Problem;
pub(crate) use validate::is_address;

/// A coordinator's startup configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Config {
    /// Member id and data directory.
    pub node: Node,
    /// Listen addresses.
    pub listen: Listen,
    /// `listen.http_data` and `listen.http_names`: access to the web UI and the HTTP API.
    pub http: Http,
    /// `listen.etcd`: whether the client address also serves etcd's v3 API. Needs the cargo feature `etcd`.
    pub etcd: bool,
    /// Advertised addresses, if they differ from those in the member list.
    pub advertise: Advertise,
    /// Cluster name and initial membership.
    pub cluster: Cluster,
    /// `cluster.seeds`: automatic membership. With it, `node.id` is 0 and the cluster assigns the id.
    pub seeds: Option<Seeds>,
    /// TLS and authentication.
    pub security: Security,
    /// Raft timing, batching and checkpoints.
    pub raft: Raft,
    /// Limits on client requests.
    pub limits: Limits,
    /// Cache sizes of the on-disk store.
    pub storage: Storage,
    /// Log filter and format.
    pub log: Log,
    /// The alert webhook and recovery actions.
    pub health: Health,
    /// Cardinality limits for metrics.
    pub metrics: Metrics,
    /// Initial values of the cluster's settings.
    pub settings: InitialSettings,
}

/// An error in loading or validating a configuration.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ConfigError {
    /// The file could not be read.
    #[error("cannot read {}: {source}", path.display())]
    Read {
        /// Path of the file.
        path: PathBuf,
        /// The underlying I/O error.
        source: std::io::Error,
    },
    /// The text is not TOML, or has an unknown, missing or mistyped field. The message names the
    /// line and the field.
    #[error("{0}")]
    Syntax(String),
    /// The value of an environment variable is invalid for the field that it sets.
    #[error("environment variable {variable}: {message}")]
    Environment {
        /// Name of the variable.
        variable: String,
        /// Why the value was rejected.
        message: String,
    },
    /// Validation failed. Lists every violated rule.
    #[error("{}", validate::list(.0))]
    Invalid(Vec<Problem>),
}

impl Config {
    /// Creates a default configuration that listens on loopback, on ports derived from `id`.
    #[must_use]
    pub fn new(id: MemberId, data_dir: impl Into<PathBuf>, cluster: Cluster) -> Self {
        Self {
            node: Node { id, data_dir: data_dir.into(), memory_bytes: None },
            http: Http::default(),
            etcd: false,
            seeds: None,
            security: Security::default(),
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

    /// Creates a default configuration for a coordinator that founds, joins or rejoins the cluster at
    /// these [`Seeds`]. It listens on the default addresses of member 1.
    #[must_use]
    pub fn seeded(name: Name, data_dir: impl Into<PathBuf>, seeds: Vec<String>) -> Self {
        Self {
            listen: Listen::of(MemberId(1)),
            seeds: Some(Seeds { addresses: seeds, replace_voters_after_ms: None }),
            ..Self::new(MemberId(0), data_dir, Cluster { name, ..Cluster::default() })
        }
    }

    /// Creates the configuration of one member of a loopback cluster, in one process or on one
    /// machine. It uses any free ports, and election timeouts long enough for a busy machine. Serve
    /// it with [`Listeners::local`].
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

    /// Parses and validates a TOML configuration.
    ///
    /// # Errors
    /// Fails with a [`ConfigError`] that names the field and the violated rule.
    pub fn from_toml(text: &str) -> Result<Self, ConfigError> {
        Self::from_toml_with(text, std::iter::empty())
    }

    /// Parses a TOML configuration, applies overrides such as `QUORATE_DATA_DIR` or
    /// `QUORATE_RAFT_HEARTBEAT_MS`, and validates the result.
    ///
    /// # Errors
    /// Fails with a [`ConfigError`] that names the field or variable and the violated rule.
    pub fn from_toml_with(
        text: &str,
        variables: impl IntoIterator<Item = (String, String)>,
    ) -> Result<Self, ConfigError> {
        let variables: Vec<_> = variables.into_iter().collect();
        let home = variables.iter().find(|(name, _)| name == "HOME").map(|(_, home)| home.into());
        let mut config = Self::parse(text, &variables)?;

        paths::resolve(&mut config, &PathReader { home, base: PathBuf::new() }, &[])?;
        config.validate()?;
        Ok(config)
    }

    /// Reads a file, applies overrides from the process environment, and validates the result.
    /// Relative paths in the file start at the file's directory.
    ///
    /// # Errors
    /// Fails with a [`ConfigError`] if the file is unreadable or the configuration is invalid. Also fails
    /// if a relative `node.data_dir`, taken from the working directory, leads to other data.
    pub fn load(path: &Path) -> Result<Self, ConfigError> {
        Self::load_with_data_dir(path, None)
    }

    /// Like [`Config::load`]. `data_dir` overrides `node.data_dir`, as the command-line flag does.
    ///
    /// # Errors
    /// Same as [`Config::load`].
    pub fn load_with_data_dir(path: &Path, data_dir: Option<&Path>) -> Result<Self, ConfigError> {
        let variables = environment::variables()?;
        let mut config = Self::parse(&text_of(path)?, &variables)?;
        let mut overridden = environment::fields(&variables);
        if let Some(dir) = data_dir {
            config.node.data_dir = dir.to_owned();
            overridden.push(paths::DATA_DIR.to_owned());
        }

        let written = config.node.data_dir.clone();
        let directory = quorate_platform::path::directory_of(path)
            .map_err(|source| ConfigError::Read { path: path.to_owned(), source })?;
        paths::resolve(&mut config, &PathReader::new(directory), &overridden)?;
        config.validate()?;

        let is_from_file = overridden.iter().all(|field| field != paths::DATA_DIR);
        if is_from_file && config.node.data_dir.is_relative() {
            let rule = "an absolute path, because the configuration is not a file in a directory";
            return Err(paths::invalid(paths::DATA_DIR, &written, rule.to_owned()));
        }
        paths::check_no_data_is_left(&written, &config.node.data_dir)?;
        Ok(config)
    }

    /// Overrides the data directory. Expands a leading `~/`, and leaves any other relative path
    /// relative to the working directory.
    ///
    /// # Errors
    /// Fails with [`ConfigError::Invalid`] if `path` has a variable such as `${HOME}`, or begins with
    /// `~/` while `HOME` is not set or a folder named `~` holds data at that path.
    pub fn set_data_dir(&mut self, path: &Path) -> Result<(), ConfigError> {
        let resolved = paths::read(&PathReader::new(""), paths::DATA_DIR, path)?;
        paths::check_no_data_is_left(path, &resolved)?;
        self.node.data_dir = resolved;
        Ok(())
    }

    /// Parses a configuration with its overrides. Its paths are as they were written.
    fn parse(text: &str, variables: &[(String, String)]) -> Result<Self, ConfigError> {
        Self::try_from(environment::overlay(file::parse(text)?, text, variables.iter().cloned())?)
    }

    /// Validates the configuration.
    ///
    /// # Errors
    /// Fails with [`ConfigError::Invalid`], which lists every violated rule.
    pub fn validate(&self) -> Result<(), ConfigError> {
        let problems = validate::problems(self);
        if problems.is_empty() { Ok(()) } else { Err(ConfigError::Invalid(problems)) }
    }

    /// Returns this member's advertised client address, as host:port.
    #[must_use]
    pub fn client_address(&self) -> String {
        self.own_address().client.unwrap_or_else(|| self.listen.client.to_string())
    }

    /// Returns this member's advertised peer address, as host:port.
    #[must_use]
    pub fn peer_address(&self) -> String {
        self.own_address().peer.unwrap_or_else(|| self.listen.peer.to_string())
    }

    /// Collects this member's addresses from `advertise`, the member list and `listen`.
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

/// Reads and decodes a text file.
fn text_of(path: &Path) -> Result<String, ConfigError> {
    let unreadable = |source| ConfigError::Read { path: path.to_owned(), source };
    text_file::decode(std::fs::read(path).map_err(unreadable)?)
        .map_err(|error| unreadable(std::io::Error::new(std::io::ErrorKind::InvalidData, error)))
}

/// The local member's addresses as given in the configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct OwnAddress {
    /// Peer address from `advertise`, or else from the member list.
    pub(crate) peer: Option<String>,
    /// Client address from `advertise`, or else from the member list.
    pub(crate) client: Option<String>,
    /// The (peer, client) listen addresses. `None` if either has an unspecified IP or port 0.
    pub(crate) listens: Option<(String, String)>,
}

#[cfg(test)]
mod fuzz;
#[cfg(test)]
mod tests;
