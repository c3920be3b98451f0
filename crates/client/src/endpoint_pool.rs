//! The coordinators' addresses and the connections to them.
//!
//! Connections are made when first used and again when lost. An endpoint that failed is left
//! alone for a while, longer each time; the one that answered last is asked first.
//!
//! Invariant: an endpoint counts as one that answers for [`ANSWERED_LATELY`] after an answer.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use hyper_util::client::legacy::connect::HttpConnector;
use parking_lot::Mutex;
use rand::RngExt as _;
use tokio::time::Instant;
use tonic::transport::Endpoint as Transport;

use crate::{
    authorized::{AuthorizedChannel, Carrier},
    config::{Backoff, ClientConfig, Endpoint, FirstEndpoint},
    error::Error,
    internal::Embedding,
    pipeline::Pipeline,
    security::Security,
};

/// How much of one stream, and of all streams of a connection, a coordinator may send before the
/// client takes it. Bounds what a slow consumer keeps in memory.
const STREAM_WINDOW_BYTES: u32 = 1 << 20;
const CONNECTION_WINDOW_BYTES: u32 = 16 << 20;

/// After so long without an answer it is not known whether an endpoint still answers.
const ANSWERED_LATELY: Duration = Duration::from_secs(1);

/// An endpoint's number in its pool.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct EndpointIndex(usize);

/// Which endpoints a call has tried since it last waited.
#[derive(Debug, Default)]
pub(crate) struct TriedEndpoints(Vec<EndpointIndex>);

impl TriedEndpoints {
    /// One that needs no trying, because it just failed.
    pub(crate) fn add(&mut self, index: EndpointIndex) {
        if !self.0.contains(&index) {
            self.0.push(index);
        }
    }

    /// One that may be tried again.
    pub(crate) fn remove(&mut self, index: EndpointIndex) {
        self.0.retain(|tried| *tried != index);
    }

    /// How many.
    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }
}

/// See the module.
#[derive(Debug)]
pub(crate) struct EndpointPool {
    members: Vec<Member>,
    preferred: AtomicUsize,
    backoff: Backoff,
}

#[derive(Debug)]
struct Member {
    endpoint: Endpoint,
    channels: Vec<(AuthorizedChannel, Arc<Pipeline>)>,
    turn: AtomicUsize,
    health: Mutex<Health>,
    /// Held by who asks whether it answers.
    asking: tokio::sync::Mutex<()>,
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
            FirstEndpoint::Random => rand::rng().random_range(0..members.len()),
        };
        Ok(Self { members, preferred: AtomicUsize::new(preferred), backoff: config.backoff })
    }

    pub(crate) fn endpoints(&self) -> impl Iterator<Item = &Endpoint> {
        self.members.iter().map(|member| &member.endpoint)
    }

    /// How many endpoints there are; never 0.
    pub(crate) fn len(&self) -> usize {
        self.members.len()
    }

    pub(crate) fn find(&self, endpoint: &Endpoint) -> Option<EndpointIndex> {
        self.members.iter().position(|member| member.endpoint == *endpoint).map(EndpointIndex)
    }

    pub(crate) fn endpoint(&self, index: EndpointIndex) -> &Endpoint {
        &self.members[index.0].endpoint
    }

    /// A connection to an endpoint; they take turns.
    pub(crate) fn channel(&self, index: EndpointIndex) -> AuthorizedChannel {
        self.connection(index).0
    }

    /// The same, with its stream for small calls.
    pub(crate) fn connection(&self, index: EndpointIndex) -> (AuthorizedChannel, Arc<Pipeline>) {
        let member = &self.members[index.0];
        let turn = member.turn.fetch_add(1, Ordering::Relaxed);
        member.channels[turn % member.channels.len()].clone()
    }

    /// The next endpoint to try: from the preferred one on, the first that has not failed lately;
    /// if all have, the one that may be tried soonest. None when all were tried.
    pub(crate) fn pick(&self, tried: &mut TriedEndpoints) -> Option<EndpointIndex> {
        let (count, now) = (self.members.len(), Instant::now());
        let preferred = self.preferred.load(Ordering::Relaxed);
        let in_turn = (0..count).map(|offset| EndpointIndex((preferred + offset) % count));
        let untried: Vec<_> = in_turn.filter(|index| !tried.0.contains(index)).collect();
        let wait = |index: &EndpointIndex| {
            let retry_at = self.members[index.0].health.lock().retry_at;
            retry_at.map_or(Duration::ZERO, |at| at.saturating_duration_since(now))
        };
        // The first of the least: in turn among those that need no waiting.
        let picked = untried.into_iter().min_by_key(wait)?;
        tried.0.push(picked);
        Some(picked)
    }

    /// The endpoint answered.
    pub(crate) fn succeeded(&self, index: EndpointIndex) {
        let answered_at = Some(Instant::now());
        *self.members[index.0].health.lock() = Health { answered_at, ..Health::default() };
        if self.preferred.load(Ordering::Relaxed) != index.0 {
            self.preferred.store(index.0, Ordering::Relaxed);
        }
    }

    /// Whether the endpoint answered so lately that it need not be asked whether it does.
    pub(crate) fn answered_lately(&self, index: EndpointIndex) -> bool {
        self.answered_within(index, ANSWERED_LATELY)
    }

    /// Whether the last thing heard of the endpoint is an answer, and is no older than this.
    pub(crate) fn answered_within(&self, index: EndpointIndex, age_max: Duration) -> bool {
        let answered_at = self.members[index.0].health.lock().answered_at;
        answered_at.is_some_and(|at| at.elapsed() < age_max)
    }

    /// Whether the endpoint failed since then, and has not answered after that.
    pub(crate) fn failed_since(&self, index: EndpointIndex, since: Instant) -> bool {
        self.members[index.0].health.lock().failed_at.is_some_and(|at| at >= since)
    }

    /// Waits until nobody else asks whether the endpoint answers. Held while one does.
    pub(crate) async fn asking(&self, index: EndpointIndex) -> tokio::sync::MutexGuard<'_, ()> {
        self.members[index.0].asking.lock().await
    }

    /// The endpoint did not answer, or cannot serve. How long to leave it alone.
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

/// How long to wait after `failures` earlier failures: a random half to whole of the bound.
pub(crate) fn delay(backoff: Backoff, failures: u32) -> Duration {
    let doubled = backoff.min.saturating_mul(1_u32.checked_shl(failures).unwrap_or(u32::MAX));
    doubled.min(backoff.max).mul_f64(rand::rng().random_range(0.5..=1.0))
}

impl Member {
    fn new(
        text: &str,
        config: &ClientConfig,
        security: &Security,
        embedding: &Embedding,
    ) -> Result<Self, Error> {
        let endpoint = Endpoint::parse(text)?;
        let transport = Transport::from_shared(format!("http://{endpoint}"))
            .map_err(|error| Error::invalid("endpoints", format!("{text:?}: {error}")))?
            .http2_keep_alive_interval(config.keep_alive_interval)
            .keep_alive_timeout(config.keep_alive_timeout)
            .keep_alive_while_idle(true)
            .initial_stream_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
            // Answers to calls that were cancelled meanwhile count here. A limit would end the
            // connection with its streams after so many in all its life.
            .http2_max_local_error_reset_streams(None::<usize>);
        let mut tcp = HttpConnector::new();
        tcp.set_nodelay(true);
        tcp.set_connect_timeout(Some(config.connect_timeout));
        #[cfg(target_os = "linux")]
        tcp.set_tcp_user_timeout(Some(config.keep_alive_timeout));
        let connector = security
            .connector(tcp, config.connect_timeout)
            .map_err(|error| Error::invalid("security", error.to_string()))?;
        let channels = (0..config.connections_per_endpoint.get()).map(|_| {
            let carrier = match &embedding.in_process {
                Some(service) => Carrier::InProcess(service.clone()),
                None => Carrier::Network(transport.connect_with_connector_lazy(connector.clone())),
            };
            let channel = AuthorizedChannel::new(carrier, security.token());
            let pipeline = Pipeline::new(channel.clone(), config.message_bytes_max, embedding);
            (channel, Arc::new(pipeline))
        });
        let channels = channels.collect();
        Ok(Self {
            endpoint,
            channels,
            turn: AtomicUsize::new(0),
            health: Mutex::default(),
            asking: tokio::sync::Mutex::default(),
        })
    }
}
