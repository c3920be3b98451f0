//! The coordinators' addresses and the connections to them.
//!
//! Connections are opened lazily and reopened when lost. A failed endpoint is avoided with
//! exponential backoff. The endpoint that responded last is tried first.
//!
//! Invariant: an endpoint counts as responsive for [`RESPONSIVE_FOR`] after a response.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use hyper_util::client::legacy::connect::HttpConnector;
use parking_lot::Mutex;
use quorate_platform::random;
use quorate_tls_core::internal::{HANDSHAKE_MAX, Name};
use rand::RngExt as _;
use tokio::time::Instant;
use tonic::transport::Endpoint as TonicEndpoint;

use crate::{
    access::security::Security,
    call::{
        authorized::{AuthorizedChannel, Transport},
        pipeline::Pipeline,
    },
    config::{Backoff, ClientConfig, Endpoint, FirstEndpoint},
    error::{Effect, Error},
    internal::Embedding,
};

/// The HTTP/2 flow-control window of a stream. It bounds what a slow consumer leaves unread.
const STREAM_WINDOW_BYTES: u32 = 1 << 20;
/// The window of a connection is HTTP/2's maximum, so that unread streams cannot stall other calls
/// and keep-alives. h2 also derives from it how many small unread frames close the connection.
const CONNECTION_WINDOW_BYTES: u32 = (1 << 31) - 1;

/// How long a response counts as evidence that an endpoint is alive.
const RESPONSIVE_FOR: Duration = Duration::from_secs(1);

/// An endpoint's index in its pool.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct EndpointIndex(usize);

/// The endpoints that a call has tried in the current round.
#[derive(Debug, Default)]
pub(crate) struct TriedEndpoints(Vec<EndpointIndex>);

impl TriedEndpoints {
    /// Marks an endpoint as tried, for example because it just failed.
    pub(crate) fn add(&mut self, index: EndpointIndex) {
        if !self.0.contains(&index) {
            self.0.push(index);
        }
    }

    /// Allows an endpoint to be tried again.
    pub(crate) fn remove(&mut self, index: EndpointIndex) {
        self.0.retain(|tried| *tried != index);
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }
}

/// The configured endpoints with their connections and health.
#[derive(Debug)]
pub(crate) struct EndpointPool {
    members: Vec<Member>,
    preferred: AtomicUsize,
    backoff: Backoff,
}

#[derive(Debug)]
struct Member {
    endpoint: Endpoint,
    /// Its host, unless that is an IP address.
    name: Option<Name>,
    channels: Vec<(AuthorizedChannel, Arc<Pipeline>)>,
    turn: AtomicUsize,
    health: Mutex<Health>,
    /// Held while probing this endpoint.
    probe_lock: tokio::sync::Mutex<()>,
}

#[derive(Debug, Default)]
struct Health {
    failures: u32,
    failed_at: Option<Instant>,
    retry_at: Option<Instant>,
    answered_at: Option<Instant>,
}

impl EndpointPool {
    pub(crate) fn new(
        config: &ClientConfig,
        security: &Security,
        embedding: &Embedding,
    ) -> Result<Self, Error> {
        if config.endpoints.is_empty() {
            return Err(Error::invalid("endpoints", "must not be empty"));
        }
        let members: Vec<_> = config
            .endpoints
            .iter()
            .map(|text| Member::new(text, config, security, embedding))
            .collect::<Result<_, _>>()?;
        let preferred = match config.first {
            FirstEndpoint::First => 0,
            FirstEndpoint::Random => random::generator().random_range(0..members.len()),
        };
        Ok(Self { members, preferred: AtomicUsize::new(preferred), backoff: config.backoff })
    }

    pub(crate) fn endpoints(&self) -> impl Iterator<Item = &Endpoint> {
        self.members.iter().map(|member| &member.endpoint)
    }

    /// Returns the number of endpoints, which is never 0.
    pub(crate) fn len(&self) -> usize {
        self.members.len()
    }

    pub(crate) fn find(&self, endpoint: &Endpoint) -> Option<EndpointIndex> {
        self.members.iter().position(|member| member.endpoint == *endpoint).map(EndpointIndex)
    }

    pub(crate) fn endpoint(&self, index: EndpointIndex) -> &Endpoint {
        &self.members[index.0].endpoint
    }

    /// Returns one of the endpoint's connections, round-robin.
    pub(crate) fn channel(&self, index: EndpointIndex) -> AuthorizedChannel {
        self.connection(index).0
    }

    /// Like `channel`, but also returns the connection's pipelining stream.
    pub(crate) fn connection(&self, index: EndpointIndex) -> (AuthorizedChannel, Arc<Pipeline>) {
        let member = &self.members[index.0];
        let turn = member.turn.fetch_add(1, Ordering::Relaxed);
        member.channels[turn % member.channels.len()].clone()
    }

    /// Picks the next untried endpoint: the first that is not in backoff, starting from the
    /// preferred one, or else the one whose backoff ends soonest. Returns `None` if all were tried.
    pub(crate) fn pick(&self, tried: &mut TriedEndpoints) -> Option<EndpointIndex> {
        let (count, now) = (self.members.len(), Instant::now());
        let preferred = self.preferred.load(Ordering::Relaxed);
        let in_turn = (0..count).map(|offset| EndpointIndex((preferred + offset) % count));
        let untried: Vec<_> = in_turn.filter(|index| !tried.0.contains(index)).collect();
        let wait = |index: &EndpointIndex| {
            let retry_at = self.members[index.0].health.lock().retry_at;
            retry_at.map_or(Duration::ZERO, |at| at.saturating_duration_since(now))
        };
        // `min_by_key` returns the first minimum, which keeps the order among endpoints that are
        // not in backoff.
        let picked = untried.into_iter().min_by_key(wait)?;
        tried.0.push(picked);
        Some(picked)
    }

    /// Records a response, and makes the endpoint the preferred one.
    pub(crate) fn succeeded(&self, index: EndpointIndex) {
        let answered_at = Some(Instant::now());
        *self.members[index.0].health.lock() = Health { answered_at, ..Health::default() };
        if self.preferred.load(Ordering::Relaxed) != index.0 {
            self.preferred.store(index.0, Ordering::Relaxed);
        }
    }

    /// Returns whether the endpoint responded recently enough to need no probe.
    pub(crate) fn responded_recently(&self, index: EndpointIndex) -> bool {
        self.answered_within(index, RESPONSIVE_FOR)
    }

    /// Returns whether the endpoint responded within `age_max` and has not failed since.
    pub(crate) fn answered_within(&self, index: EndpointIndex, age_max: Duration) -> bool {
        let answered_at = self.members[index.0].health.lock().answered_at;
        answered_at.is_some_and(|at| at.elapsed() < age_max)
    }

    /// Returns whether the endpoint failed at or after `since` and has not responded since that
    /// failure.
    pub(crate) fn failed_since(&self, index: EndpointIndex, since: Instant) -> bool {
        self.members[index.0].health.lock().failed_at.is_some_and(|at| at >= since)
    }

    /// Returns the error of a call that timed out, which names the endpoints that could not even be dialed.
    pub(crate) fn timed_out(&self, effect: Effect, after: Duration) -> Error {
        let names = self.members.iter().filter_map(|it| it.name.as_ref()?.unresolved());
        let names = names.collect::<Vec<_>>().join(", ");
        if names.is_empty() || effect == Effect::Write {
            return Error::timed_out(effect, after);
        }
        Error::deadline_exceeded(format!(
            "no response within {after:.1?}; the name server has not resolved {names}"
        ))
    }

    /// Acquires the endpoint's probe lock, so that only one call probes it at a time.
    pub(crate) async fn probe_lock(&self, index: EndpointIndex) -> tokio::sync::MutexGuard<'_, ()> {
        self.members[index.0].probe_lock.lock().await
    }

    /// Records that the endpoint is unreachable or cannot serve requests. Returns its backoff
    /// delay.
    pub(crate) fn failed(&self, index: EndpointIndex) -> Duration {
        let mut health = self.members[index.0].health.lock();
        let (delay, now) = (delay(self.backoff, health.failures), Instant::now());
        *health = Health {
            failures: health.failures.saturating_add(1),
            failed_at: Some(now),
            retry_at: Some(now + delay),
            answered_at: None,
        };
        delay
    }
}

/// Returns the backoff after `failures` earlier failures, jittered to between 50% and 100% of the
/// bound.
pub fn delay(backoff: Backoff, failures: u32) -> Duration {
    let doubled = backoff.min.saturating_mul(1_u32.checked_shl(failures).unwrap_or(u32::MAX));
    doubled.min(backoff.max).mul_f64(random::generator().random_range(0.5..=1.0))
}

impl Member {
    fn new(
        text: &str,
        config: &ClientConfig,
        security: &Security,
        embedding: &Embedding,
    ) -> Result<Self, Error> {
        let endpoint = Endpoint::parse(text)?;
        let transport = TonicEndpoint::from_shared(format!("http://{endpoint}"))
            .map_err(|error| Error::invalid("endpoints", format!("{text:?}: {error}")))?
            .http2_keep_alive_interval(config.keep_alive_interval)
            .keep_alive_timeout(config.keep_alive_timeout)
            .keep_alive_while_idle(true)
            .initial_stream_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
            // Responses to cancelled calls count toward this limit. It covers the connection's
            // whole lifetime, so any limit would eventually close the connection and its streams.
            .http2_max_local_error_reset_streams(None::<usize>);
        // A failover to this endpoint must not depend on the name server.
        let name = transport.uri().host().and_then(Name::of);
        if let Some(name) = name.as_ref().filter(|_| embedding.in_process.is_none()) {
            name.refresh();
        }
        let mut tcp = HttpConnector::new();
        tcp.set_nodelay(true);
        tcp.set_connect_timeout(Some(config.connect_timeout));
        #[cfg(target_os = "linux")]
        tcp.set_tcp_user_timeout(Some(config.keep_alive_timeout));
        let connector = security
            .connector(tcp, config.connect_timeout.max(HANDSHAKE_MAX))
            .map_err(|error| Error::invalid("security", error.to_string()))?;
        let channels = (0..config.connections_per_endpoint.get()).map(|_| {
            let carrier = match &embedding.in_process {
                Some(connect) => Transport::InProcess(connect(&endpoint)),
                None => {
                    Transport::Network(transport.connect_with_connector_lazy(connector.clone()))
                }
            };
            let channel = AuthorizedChannel::new(carrier, security.token());
            let pipeline = Pipeline::new(channel.clone(), config.message_bytes_max, embedding);
            (channel, Arc::new(pipeline))
        });
        let channels = channels.collect();
        Ok(Self {
            endpoint,
            name,
            channels,
            turn: AtomicUsize::new(0),
            health: Mutex::default(),
            probe_lock: tokio::sync::Mutex::default(),
        })
    }
}
