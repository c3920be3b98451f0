//! The configuration of a coordinator: its sections, defaults, file, environment variables and rules.

pub use quorate_http::RequestOptions;
pub use quorate_replica::config::{
    Advertise, Cluster, Config, ConfigError, Health, Http, InitialSettings, Limits, Listen,
    Listeners, Log, LogFormat, Member, Metrics, NameSource, Node, Problem, Raft, RecoveryAction,
    RecoveryActions, ReservedPort, Security, SecurityMode, Seeds, Storage,
};
pub use quorate_tls::Mode as TlsMode;
