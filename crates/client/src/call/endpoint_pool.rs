//! The client's endpoints, and the order in which calls try them.
//!
//! The endpoint that responded last is tried first, except that writes prefer the leader (see `leader`). A failed one is avoided with exponential backoff. If its connection
//! was silent, was lost or led to a coordinator without a quorum, it is replaced once it is old enough (see `endpoint`). So a
//! client with one endpoint, such as a load balancer, fails over too.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use quorate_platform::random;
use quorate_proto::Reason;
use rand::RngExt as _;
use tokio::time::Instant;

use crate::{
    access::security::Security,
    call::{
        connection::{Connection, WatchSlot},
        endpoint::{ENDPOINTS_OF_A_CLUSTER, EndpointState, Fault},
        leader::KnownLeader,
    },
    config::{Backoff, ClientConfig, Endpoint, FirstEndpoint},
    error::{Effect, Error},
    internal::Embedding,
};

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
    members: Vec<EndpointState>,
    preferred: AtomicUsize,
    pub(super) leader: KnownLeader,
    stagger: Duration,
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
        let mut members = Vec::new();
        for text in &config.endpoints {
            let index = EndpointIndex(members.len());
            let endpoint = Endpoint::parse(text)?;
            members.push(EndpointState::new(index, endpoint, config, security, embedding)?);
        }

        let preferred = match config.first {
            FirstEndpoint::First => 0,
            FirstEndpoint::Random => random::generator().random_range(0..members.len()),
        };
        let stagger = config.stagger();
        Ok(Self {
            members,
            preferred: AtomicUsize::new(preferred),
            leader: KnownLeader::default(),
            stagger,
        })
    }

    pub(crate) fn endpoints(&self) -> impl Iterator<Item = &Endpoint> {
        self.members.iter().map(|member| &member.endpoint)
    }

    /// Returns the number of endpoints, which is never 0.
    pub(crate) fn len(&self) -> usize {
        self.members.len()
    }

    /// Returns how many other coordinators a client can turn to. `None`: its few endpoints may be load balancers.
    pub(crate) fn alternatives(&self) -> Option<u32> {
        u32::try_from(self.len() - 1).ok().filter(|_| self.len() >= ENDPOINTS_OF_A_CLUSTER)
    }

    /// Returns how long a connection may be silent before others are tried too.
    pub(crate) fn stagger(&self) -> Duration {
        self.stagger
    }

    pub(crate) fn find(&self, endpoint: &Endpoint) -> Option<EndpointIndex> {
        self.members.iter().position(|member| member.endpoint == *endpoint).map(EndpointIndex)
    }

    pub(crate) fn endpoint(&self, index: EndpointIndex) -> &Endpoint {
        &self.members[index.0].endpoint
    }

    /// Returns the endpoint's connection for the next call.
    pub(crate) fn connection(&self, index: EndpointIndex) -> Arc<Connection> {
        self.members[index.0].connection()
    }

    /// Like `connection`, for one more try of a request that waits on the `silent` ones. `None` if that is not worth it.
    pub(crate) fn connection_except(
        &self,
        index: EndpointIndex,
        silent: &[Arc<Connection>],
    ) -> Option<Arc<Connection>> {
        self.members[index.0].connection_except(silent)
    }

    /// Reserves a stream for a watch on one of the endpoint's connections.
    pub(crate) fn watch_slot(&self, index: EndpointIndex) -> WatchSlot {
        self.members[index.0].watch_slot()
    }

    /// Returns whether a watch must give up its slot, because the peer allows fewer streams than was known.
    pub(crate) fn is_crowded(&self, slot: &WatchSlot) -> bool {
        self.member(slot.connection()).is_crowded(slot.connection())
    }

    /// Picks the next untried endpoint: the first that is not in backoff, starting from the
    /// preferred one, or else the one whose backoff ends soonest. Returns `None` if all were tried.
    pub(crate) fn pick(&self, tried: &mut TriedEndpoints) -> Option<EndpointIndex> {
        let now = Instant::now();
        let untried = self.starting_with(self.preferred()).filter(|index| !tried.0.contains(index));
        // `min_by_key` returns the first minimum, which keeps the order among endpoints that are
        // not in backoff.
        let picked = untried.min_by_key(|index| self.members[index.0].avoided_for(now))?;
        tried.0.push(picked);
        Some(picked)
    }

    /// Like `pick`, but begins another round if all were tried.
    pub(crate) fn pick_again(&self, tried: &mut TriedEndpoints) -> EndpointIndex {
        if tried.len() >= self.len() {
            *tried = TriedEndpoints::default();
        }
        self.pick(tried).expect("a pool is never empty")
    }

    /// Like `pick_again`, but begins with the leader.
    pub(crate) fn pick_for_write(&self, tried: &mut TriedEndpoints) -> EndpointIndex {
        match self.leader.endpoint().filter(|leader| !tried.0.contains(leader)) {
            Some(leader) => {
                tried.add(leader);
                leader
            }
            None => self.pick_again(tried),
        }
    }

    /// Returns all endpoints, in turn.
    pub(super) fn starting_with(
        &self,
        first: EndpointIndex,
    ) -> impl Iterator<Item = EndpointIndex> {
        let count = self.members.len();
        (0..count).map(move |offset| EndpointIndex((first.0 + offset) % count))
    }

    fn preferred(&self) -> EndpointIndex {
        EndpointIndex(self.preferred.load(Ordering::Relaxed))
    }

    /// Records a response, and makes its endpoint the preferred one. The leader only replaces one that has failed, or it would
    /// get the watches of all clients that write.
    pub(crate) fn succeeded(&self, connection: &Connection) {
        self.member(connection).succeeded(connection);
        let (responder, preferred) = (connection.endpoint, self.preferred());
        if responder != preferred
            && (self.leader.endpoint() != Some(responder) || self.members[preferred.0].has_failed())
        {
            self.preferred.store(responder.0, Ordering::Relaxed);
        }
    }

    /// Like `succeeded`, for a call or a probe. Its connection gets the next calls, even if another is being tried.
    pub(crate) fn served(&self, connection: &Arc<Connection>) {
        self.member(connection).take_back(connection);
        self.succeeded(connection);
    }

    /// Records that a request from `sent_at` was not served. Returns the endpoint's backoff delay.
    pub(crate) fn failed(
        &self,
        connection: &Arc<Connection>,
        sent_at: Instant,
        error: &Error,
    ) -> Duration {
        let fault = match error.reason() {
            Some(Reason::NoQuorum) => Fault::Refused,
            // A new connection would only add to the load of a coordinator that is at a limit.
            Some(_) => Fault::Unrelated,
            None if !error.is_timeout() => Fault::Refused,
            // A caller's short timeout says nothing about the connection, unless it keeps passing.
            None if connection.note_timeout(sent_at) < self.stagger => Fault::Unrelated,
            None => Fault::Silent,
        };
        self.leader.failed(connection.endpoint);
        self.member(connection).failed(connection, fault)
    }

    /// Records that a connection was silent while another responded.
    pub(crate) fn was_silent(&self, connection: &Arc<Connection>) {
        self.leader.failed(connection.endpoint);
        self.member(connection).failed(connection, Fault::Silent);
    }

    /// Returns the error of a call that timed out, which names the endpoints that could not even be dialed.
    pub(crate) fn timed_out(&self, effect: Effect, after: Duration) -> Error {
        let names: Vec<_> = self.members.iter().filter_map(EndpointState::unresolved).collect();
        if names.is_empty() || effect == Effect::Write {
            return Error::timed_out(effect, after);
        }
        Error::deadline_exceeded(format!(
            "no response within {after:.1?}; the name server has not resolved {}",
            names.join(", ")
        ))
    }

    fn member(&self, connection: &Connection) -> &EndpointState {
        &self.members[connection.endpoint.0]
    }
}

/// Returns the backoff after `failures` earlier failures, jittered to between 50% and 100% of the
/// bound.
pub fn delay(backoff: Backoff, failures: u32) -> Duration {
    let doubled = backoff.min.saturating_mul(1_u32.checked_shl(failures).unwrap_or(u32::MAX));
    doubled.min(backoff.max).mul_f64(random::generator().random_range(0.5..=1.0))
}
