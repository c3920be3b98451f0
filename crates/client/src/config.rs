//! Client configuration: endpoints, timeouts and retries.

use std::{fmt, num::NonZeroUsize, sync::Arc, time::Duration};

use quorate_proto::v1;

use crate::{
    error::Error,
    sessions::session::{BootClock, Clock},
};

/// The default of `ClientConfig::exactly_once`.
const EXACTLY_ONCE_DEFAULT: bool = true;

/// `attempt_timeout` divided by this is the stagger: 250 ms by default.
const STAGGERS_PER_ATTEMPT: u32 = 8;

/// The longest label that a coordinator accepts.
const LABEL_BYTES_MAX: usize = 128;

/// The address of a coordinator, as in the configuration: `host:port`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Endpoint(Arc<str>);

impl Endpoint {
    /// Parses `host:port` or `http://host:port`.
    ///
    /// # Errors
    /// Fails if `text` is not a valid address.
    pub fn parse(text: &str) -> Result<Self, Error> {
        let address = text.trim().trim_start_matches("http://").trim_end_matches('/');
        let invalid = || Error::invalid("endpoints", format!("{text:?} is not host:port"));
        let (host, port) = address.rsplit_once(':').ok_or_else(invalid)?;
        let valid = !host.is_empty()
            && !host.contains(['/', '@', ' '])
            && port.parse::<u16>().is_ok_and(|port| port != 0);
        if valid { Ok(Self(address.into())) } else { Err(invalid()) }
    }

    /// Returns the address as `host:port`.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The endpoint that a client tries first. The client then sticks to a responsive one, except that
/// repeated writes go to the leader if that is among its endpoints.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum FirstEndpoint {
    /// The first in the list.
    #[default]
    First,
    /// A random one: spreads many clients over the coordinators.
    Random,
}

/// Exponential backoff with jitter. The bound doubles from `min` to `max`, and each delay is a
/// random fraction of it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Backoff {
    /// The first delay's upper bound.
    pub min: Duration,
    /// Every delay's upper bound.
    pub max: Duration,
}

/// Client configuration: endpoints, timeouts and retries.
///
/// ```
/// use quorate_client::ClientConfig;
///
/// let config = ClientConfig::new(["127.0.0.1:7101", "127.0.0.1:7102", "127.0.0.1:7103"]);
/// assert_eq!(config.timeout.as_secs(), 5);
/// ```
#[derive(Debug, Clone)]
pub struct ClientConfig {
    /// The coordinators' client addresses, as `host:port`. Must not be empty. One address is enough if it is that of a
    /// load balancer, or a name with the addresses of all coordinators.
    pub endpoints: Vec<String>,
    /// Which endpoint to try first.
    pub first: FirstEndpoint,
    /// The default timeout of a call, including all retries.
    pub timeout: Duration,
    /// The timeout of a call's first attempt, after which another endpoint is tried. Later attempts
    /// may get longer. An endpoint that is unresponsive for an eighth of this time is abandoned as
    /// soon as another one responds. An attempt that cannot be retried (a write whose outcome would
    /// be unknown) or is long-running (such as a plan) gets the call's whole timeout and goes to an
    /// endpoint known to be responsive.
    pub attempt_timeout: Duration,
    /// The timeout for establishing a TCP connection. A TLS handshake gets at least 10 s more.
    pub connect_timeout: Duration,
    /// The interval between HTTP/2 pings, which are also sent on idle connections.
    pub keep_alive_interval: Duration,
    /// How long a ping, or sent data (`TCP_USER_TIMEOUT`, on Linux), may go unacknowledged before
    /// the connection is closed.
    pub keep_alive_timeout: Duration,
    /// The number of connections to each endpoint. Calls use them round-robin. Watches get further connections if they
    /// would use more than a quarter of the streams that the peer allows.
    pub connections_per_endpoint: NonZeroUsize,
    /// The backoff between attempts once every endpoint has been tried.
    pub backoff: Backoff,
    /// The largest message accepted from a coordinator.
    pub message_bytes_max: usize,
    /// The client's audit label, at most 128 bytes. It is stored with every revision that the
    /// client creates. Defaults to the program's name.
    pub label: String,
    /// The audit reason for writes that do not set their own
    /// ([`Call::reason`](crate::Call::reason)). May be empty.
    pub reason: String,
    /// Whether writes are deduplicated, so that each is applied at most once despite retries. The
    /// first write opens a session for this. If false, a write with an unknown outcome is not
    /// retried.
    pub exactly_once: bool,
    /// How long the cluster keeps the outcomes of writes after its last contact with this client.
    pub exactly_once_ttl: Duration,
    /// The clock that times session leases. Replace it only in tests.
    pub clock: Arc<dyn Clock>,
}

impl Default for ClientConfig {
    fn default() -> Self {
        let endpoints = ["127.0.0.1:7101", "127.0.0.1:7102", "127.0.0.1:7103"];
        Self {
            endpoints: endpoints.map(str::to_owned).into(),
            first: FirstEndpoint::First,
            timeout: Duration::from_secs(5),
            attempt_timeout: Duration::from_secs(2),
            connect_timeout: Duration::from_secs(1),
            keep_alive_interval: Duration::from_secs(5),
            keep_alive_timeout: Duration::from_secs(3),
            connections_per_endpoint: NonZeroUsize::MIN,
            backoff: Backoff { min: Duration::from_millis(20), max: Duration::from_secs(1) },
            message_bytes_max: 64 << 20,
            label: program_name(),
            reason: String::new(),
            exactly_once: EXACTLY_ONCE_DEFAULT,
            exactly_once_ttl: Duration::from_secs(10),
            clock: Arc::new(BootClock),
        }
    }
}

impl ClientConfig {
    /// Returns the default configuration with the given endpoints.
    #[must_use]
    pub fn new(endpoints: impl IntoIterator<Item = impl Into<String>>) -> Self {
        let endpoints = endpoints.into_iter().map(Into::into).collect();
        Self { endpoints, ..Self::default() }
    }

    /// Sets the default timeout of a call.
    #[must_use]
    pub fn with_timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// Sets the number of connections to each endpoint.
    #[must_use]
    pub fn with_connections_per_endpoint(self, connections: NonZeroUsize) -> Self {
        Self { connections_per_endpoint: connections, ..self }
    }

    /// Sets how the first endpoint is chosen.
    #[must_use]
    pub fn with_first(self, first: FirstEndpoint) -> Self {
        Self { first, ..self }
    }

    /// Sets the client's audit label.
    #[must_use]
    pub fn with_label(self, label: impl Into<String>) -> Self {
        Self { label: label.into(), ..self }
    }

    /// Sets the audit reason for writes that do not set their own.
    #[must_use]
    pub fn with_reason(self, reason: impl Into<String>) -> Self {
        Self { reason: reason.into(), ..self }
    }

    /// Enables deduplication, so that writes are applied at most once.
    #[must_use]
    pub fn with_exactly_once(self) -> Self {
        Self { exactly_once: true, ..self }
    }

    /// Disables deduplication. The client opens no session for writes, and does not retry a write
    /// with an unknown outcome.
    #[must_use]
    pub fn without_exactly_once(self) -> Self {
        Self { exactly_once: false, ..self }
    }
}

impl ClientConfig {
    /// Returns how long a connection may be silent before another one is tried too.
    pub(crate) fn stagger(&self) -> Duration {
        self.attempt_timeout / STAGGERS_PER_ATTEMPT
    }

    /// Returns how long it takes to try all endpoints, if each is silent.
    pub(crate) fn round(&self) -> Duration {
        self.stagger().saturating_mul(u32::try_from(self.endpoints.len()).unwrap_or(u32::MAX))
    }

    /// Returns the audit label and reason for a change, or `None` if both are empty.
    pub(crate) fn audit(&self, reason: Option<&str>) -> Option<v1::WriteContext> {
        let (label, reason) = (self.label.clone(), reason.unwrap_or(&self.reason).to_owned());
        (!label.is_empty() || !reason.is_empty()).then(|| v1::WriteContext {
            label,
            reason,
            ..v1::WriteContext::default()
        })
    }
}

/// Returns the program's file name, truncated to the label limit.
fn program_name() -> String {
    let path = std::env::args_os().next().map(std::path::PathBuf::from).unwrap_or_default();
    let mut name = path.file_name().map(|name| name.to_string_lossy().into_owned());
    if let Some(name) = &mut name {
        let end = (0..=LABEL_BYTES_MAX.min(name.len())).rev();
        let end = end.into_iter().find(|&at| name.is_char_boundary(at)).unwrap_or(0);
        name.truncate(end);
    }
    name.unwrap_or_default()
}
