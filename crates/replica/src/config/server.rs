//! Configuration of a coordinator that serves on sockets: a [`Config`], whose structs are frozen
//! since the first release, plus the options added since.

use std::path::{Path, PathBuf};

use quorate_core::{MemberId, Name};
use quorate_http::RequestOptions;

use super::{
    Cluster, Config, ConfigError, Http, Listen, RecoveryActions, Seeds, environment, file, home,
    security::Security, validate,
};

/// Everything that `quorate serve` reads from its file.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ServerConfig {
    /// The base configuration.
    pub config: Config,
    /// TLS and authentication.
    pub security: Security,
    /// Access to the web UI and the HTTP API.
    pub http: Http,
    /// `listen.etcd`: whether the client address also serves etcd's v3 API. Needs the cargo feature `etcd`.
    pub etcd: bool,
    /// `limits.etcd_write_bytes_max`: the largest write through etcd's API, at most `limits.request_bytes_max`.
    /// None: 1.5 MiB, as in etcd.
    pub etcd_write_bytes_max: Option<usize>,
    /// `raft.silence_ms_max`: how long followers wait without hearing from the leader before they
    /// request votes, in milliseconds. Ranges from three heartbeats to `raft.election_ms_min`,
    /// which is the default for `None`.
    pub silence_ms_max: Option<u64>,
    /// `[health.webhook_request]`: headers, credentials and retry policy of the alert webhook.
    pub webhook_request: RequestOptions,
    /// `[health.actions]`: what this coordinator does when it raises an alert, by the name of the check.
    pub health_actions: RecoveryActions,
    /// `cluster.seeds`: automatic membership. With it, `node.id` is 0 and the cluster assigns the id.
    pub seeds: Option<Seeds>,
    /// `node.memory_bytes`: the memory that this coordinator may use, if that is less than the limit of its process.
    /// The default store quota follows the smallest member's.
    pub memory_bytes: Option<u64>,
    /// `log.slow_request_ms`: requests that take longer are logged. 0: none is. `None`: 100.
    pub slow_request_ms: Option<u64>,
}

/// The configured limits of etcd's API.
#[derive(Debug, Clone, Copy)]
pub struct EtcdLimits {
    #[cfg_attr(not(feature = "etcd"), expect(dead_code, reason = "only the API reads it"))]
    write_bytes_max: Option<usize>,
}

#[cfg(feature = "etcd")]
impl EtcdLimits {
    /// The largest write, in bytes.
    pub fn write_bytes_max(self) -> usize {
        self.write_bytes_max.unwrap_or(quorate_etcd_api::request::WRITE_BYTES_DEFAULT)
    }

    /// Returns the maximum size of a decoded message. As in etcd, it leaves headroom above the
    /// largest write.
    pub fn message_bytes_max(self) -> usize {
        self.write_bytes_max() + (512 << 10)
    }
}

impl From<Config> for ServerConfig {
    fn from(config: Config) -> Self {
        Self {
            config,
            security: Security::default(),
            http: Http::default(),
            etcd: false,
            etcd_write_bytes_max: None,
            silence_ms_max: None,
            webhook_request: RequestOptions::default(),
            health_actions: RecoveryActions::new(),
            seeds: None,
            memory_bytes: None,
            slow_request_ms: None,
        }
    }
}

impl ServerConfig {
    /// A configuration with defaults for a coordinator that founds, joins or rejoins the cluster at
    /// these [`Seeds`]. It listens on the default addresses of member 1.
    #[must_use]
    pub fn seeded(name: Name, data_dir: impl Into<PathBuf>, seeds: Vec<String>) -> Self {
        let config = Config::new(MemberId(0), data_dir, Cluster { name, ..Cluster::default() });
        let seeds = Some(Seeds { addresses: seeds, replace_voters_after_ms: None });
        Self { seeds, ..Config { listen: Listen::of(MemberId(1)), ..config }.into() }
    }

    /// Parses a TOML configuration, applies overrides such as `QUORATE_DATA_DIR`, and validates the
    /// result.
    ///
    /// # Errors
    /// Fails with a [`ConfigError`] that names the field or variable and the violated rule.
    pub fn from_toml_with(
        text: &str,
        variables: impl IntoIterator<Item = (String, String)>,
    ) -> Result<Self, ConfigError> {
        let variables: Vec<_> = variables.into_iter().collect();
        let home = variables.iter().find(|(name, _)| name == "HOME").map(|(_, home)| home.clone());
        let mut file = environment::overlay(file::parse(text)?, text, variables)?;
        let security = std::mem::take(&mut file.security).expand_home(home.as_deref())?;
        let (http, silence_ms_max) = (file.http(), file.raft.silence_ms_max);
        let (webhook_request, seeds) = (file.webhook_request(), file.seeds()?);
        let (memory_bytes, etcd) = (file.memory_bytes(), file.etcd());
        let (etcd_write_bytes_max, health_actions) =
            (file.limits.etcd_write_bytes_max, file.actions());
        let slow_request_ms = file.log.slow_request_ms;
        let mut config = Config::from(file);
        config.node.data_dir =
            home::expand("node.data_dir", &config.node.data_dir, home.as_deref())?;
        let server = Self {
            config,
            security,
            http,
            etcd,
            etcd_write_bytes_max,
            silence_ms_max,
            webhook_request,
            health_actions,
            seeds,
            memory_bytes,
            slow_request_ms,
        };
        server.validate()?;
        Ok(server)
    }

    /// Reads a file, applies overrides from the process environment, and validates the result.
    ///
    /// # Errors
    /// Fails with a [`ConfigError`] if the file is unreadable or the configuration is invalid.
    pub fn load(path: &Path) -> Result<Self, ConfigError> {
        Self::from_toml_with(&super::text_of(path)?, environment::variables()?)
    }

    /// Validates the configuration.
    ///
    /// # Errors
    /// Fails with [`ConfigError::Invalid`], which lists every violated rule.
    pub fn validate(&self) -> Result<(), ConfigError> {
        let mut problems = validate::problems(&self.config, self.seeds.as_ref());
        let mut check = validate::Check::default();
        if let Some(silence_ms) = self.silence_ms_max {
            validate::silence(&self.config, silence_ms, &mut check);
        }
        if let Some(bytes) = self.memory_bytes {
            check.within("node.memory_bytes", bytes, 64 << 20..=1 << 50);
        }
        if let Some(bytes) = self.etcd_write_bytes_max {
            let most = self.config.limits.request_bytes_max;
            let rule = format!("from 1024 to limits.request_bytes_max, which is {most}");
            check.require(
                (1 << 10..=most).contains(&bytes),
                "limits.etcd_write_bytes_max",
                rule,
                bytes,
            );
        }
        let is_built = cfg!(feature = "etcd") || !self.etcd;
        check.require(is_built, "listen.etcd", "needs a build with the cargo feature `etcd`", true);
        validate::webhook_request(&self.config, &self.webhook_request, &mut check);
        super::actions::validate(&self.health_actions, &mut check);
        self.security.check(&mut check);
        problems.extend(check.problems);
        if problems.is_empty() { Ok(()) } else { Err(ConfigError::Invalid(problems)) }
    }
}

/// Methods of [`ServerConfig`] for our other crates. This trait is not exported, so they are not public API.
pub trait ServerConfigExt {
    /// Returns `None` if etcd's API is disabled.
    fn etcd_limits(&self) -> Option<EtcdLimits>;
}

impl ServerConfigExt for ServerConfig {
    fn etcd_limits(&self) -> Option<EtcdLimits> {
        self.etcd.then_some(EtcdLimits { write_bytes_max: self.etcd_write_bytes_max })
    }
}
