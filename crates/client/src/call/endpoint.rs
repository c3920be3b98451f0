//! The connections to one endpoint: which of them a call or a watch uses, and when one is replaced.
//!
//! A peer limits the concurrent streams of a connection: HAProxy to 100, and nginx to 128. Further requests would wait for
//! a stream to end, which a watch never does. So watches get only a share of the streams, and the rest of them get
//! connections of their own.
//!
//! A new connection costs its coordinator a TLS handshake, and a coordinator that is short of CPU looks just like a broken
//! connection. Invariant: the longer replacements do not help, the longer a connection is kept, until a slow handshake can
//! finish.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use parking_lot::Mutex;
use quorate_tls::internal::HANDSHAKE_MAX;
use tokio::time::Instant;

use crate::{
    access::{security::Security, token_file::TokenFile},
    call::{
        authorized::{AuthorizedChannel, Transport},
        connection::{Connection, WatchSlot},
        endpoint_pool::{EndpointIndex, delay},
        http2::{Dialer, Http2},
        pipeline::Pipeline,
    },
    config::{Backoff, ClientConfig, Endpoint},
    error::Error,
    internal::{Connect, Embedding},
};

/// Watches may use one in this many streams of a connection that also carries calls and keep-alives.
const SHARED_STREAMS_PER_WATCH: usize = 4;
/// Likewise for a connection of watches only. A coordinator of 0.6.0 announces twice as many streams as it serves.
const OVERFLOW_STREAMS_PER_WATCH: usize = 2;

/// With this many endpoints, a failover goes to another endpoint. They are most likely the coordinators' own addresses, where
/// a new connection would lead to the same one.
pub(super) const ENDPOINTS_OF_A_CLUSTER: usize = 3;
/// How much longer a connection is kept than the one before it, while none responds. It allows a dozen tries in 3 s.
const PATIENCE_GROWTH: f64 = 1.4;

/// What has gone wrong on a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fault {
    /// Nothing that another connection would cure, such as a coordinator's limit.
    Unrelated,
    /// It has failed a request: it was lost, or its peer cannot serve.
    Refused,
    /// It has not responded.
    Silent,
}

/// An endpoint and its connections.
#[derive(Debug)]
pub(super) struct EndpointState {
    pub(super) endpoint: Endpoint,
    factory: Factory,
    backoff: Backoff,
    has_alternatives: bool,
    table: Mutex<Table>,
}

#[derive(Debug, Default)]
struct Table {
    /// The connections that new calls use, round-robin. Never empty.
    shared: Vec<Arc<Connection>>,
    turn: usize,
    /// The connections for the watches that do not fit on the shared ones. Each closes with its last watch.
    overflow: Vec<Weak<Connection>>,
    /// Until when other endpoints are preferred.
    avoided: Penalty,
    /// The number of connections that were replaced since the last response.
    replaced: i32,
}

/// Exponential backoff since the last response.
#[derive(Debug, Default)]
struct Penalty {
    count: u32,
    until: Option<Instant>,
}

/// Creates the connections to an endpoint.
#[derive(Debug)]
struct Factory {
    index: EndpointIndex,
    way: Way,
    token: Option<Arc<TokenFile>>,
    message_bytes_max: usize,
    embedding: Embedding,
}

enum Way {
    Network(Arc<Dialer>),
    InProcess(Connect, Endpoint),
}

impl EndpointState {
    pub(super) fn new(
        index: EndpointIndex,
        endpoint: Endpoint,
        config: &ClientConfig,
        security: &Security,
        embedding: &Embedding,
    ) -> Result<Self, Error> {
        let way = match &embedding.in_process {
            Some(connect) => Way::InProcess(connect.clone(), endpoint.clone()),
            None => Way::Network(Arc::new(Dialer::new(&endpoint, config, security)?)),
        };
        let factory = Factory {
            index,
            way,
            token: security.token(),
            message_bytes_max: config.message_bytes_max,
            embedding: embedding.clone(),
        };

        let shared = (0..config.connections_per_endpoint.get()).map(|_| factory.create()).collect();
        let table = Mutex::new(Table { shared, ..Table::default() });
        let has_alternatives = config.endpoints.len() >= ENDPOINTS_OF_A_CLUSTER;
        Ok(Self { endpoint, factory, backoff: config.backoff, has_alternatives, table })
    }

    /// Returns the connection for the next call.
    pub(super) fn connection(&self) -> Arc<Connection> {
        self.table.lock().next_shared()
    }

    /// Returns a connection for one more try of a request that waits on the `silent` ones. Such a connection is replaced first,
    /// unless it is too young. `None`: another try would only add to the queue of the same coordinator.
    pub(super) fn connection_except(&self, silent: &[Arc<Connection>]) -> Option<Arc<Connection>> {
        let mut table = self.table.lock();
        let next = table.next_shared();
        if !silent.iter().any(|known| Arc::ptr_eq(known, &next)) {
            return Some(next);
        }
        if self.has_alternatives {
            return None;
        }
        Some(self.replace(&mut table, &next, Fault::Silent).unwrap_or(next))
    }

    /// Replaces a connection for calls, if it has had its chance.
    fn replace(
        &self,
        table: &mut Table,
        old: &Arc<Connection>,
        fault: Fault,
    ) -> Option<Arc<Connection>> {
        let position = table.position(old)?;
        if old.age() < self.patience(table.replaced, fault)? {
            return None;
        }
        table.replaced = table.replaced.saturating_add(1);
        table.shared[position] = self.factory.create();
        Some(table.shared[position].clone())
    }

    /// Returns the age at which a connection is given up for `fault`, after `replaced` others. `None`: never.
    fn patience(&self, replaced: i32, fault: Fault) -> Option<Duration> {
        let most = match fault {
            Fault::Unrelated => return None,
            _ if self.has_alternatives => return Some(HANDSHAKE_MAX),
            _ if replaced == 0 => return Some(Duration::ZERO),
            Fault::Refused => self.backoff.max,
            Fault::Silent => HANDSHAKE_MAX,
        };
        let grown = self.backoff.min.as_secs_f64() * PATIENCE_GROWTH.powi(replaced);
        Some(Duration::try_from_secs_f64(grown).map_or(most, |grown| grown.min(most)))
    }

    /// Reserves a stream for a watch.
    pub(super) fn watch_slot(&self) -> WatchSlot {
        let mut table = self.table.lock();
        table.overflow.retain(|connection| connection.strong_count() > 0);
        let shared = table.next_shared();
        let overflow = table.overflow.iter().filter_map(Weak::upgrade);
        let overflow = overflow.filter(|connection| !connection.is_broken());
        for connection in [shared].into_iter().chain(overflow) {
            if connection.watches() < self.watches_max(&table, &connection) {
                return WatchSlot::new(connection);
            }
        }

        let fresh = self.factory.create();
        table.overflow.push(Arc::downgrade(&fresh));
        WatchSlot::new(fresh)
    }

    /// Returns whether a connection has too many watches. It got them before the peer's limit was known.
    pub(super) fn is_crowded(&self, connection: &Arc<Connection>) -> bool {
        connection.watches() > self.watches_max(&self.table.lock(), connection)
    }

    fn watches_max(&self, table: &Table, connection: &Arc<Connection>) -> usize {
        let Way::Network(dialer) = &self.factory.way else { return usize::MAX };
        match table.position(connection) {
            Some(_) => dialer.streams_max() / SHARED_STREAMS_PER_WATCH,
            None => (dialer.streams_max() / OVERFLOW_STREAMS_PER_WATCH).max(1),
        }
    }

    /// Returns for how long other endpoints are preferred.
    pub(super) fn avoided_for(&self, now: Instant) -> Duration {
        self.table.lock().avoided.left(now)
    }

    /// Returns whether it has failed since its last response.
    pub(super) fn has_failed(&self) -> bool {
        self.table.lock().avoided.count > 0
    }

    /// Returns the host name, if no lookup of it has succeeded yet.
    pub(super) fn unresolved(&self) -> Option<&str> {
        match &self.factory.way {
            Way::Network(dialer) => dialer.unresolved(),
            Way::InProcess(..) => None,
        }
    }

    pub(super) fn succeeded(&self, connection: &Connection) {
        connection.note_response();
        let mut table = self.table.lock();
        table.avoided = Penalty::default();
        table.replaced = 0;
    }

    /// Takes a connection back that was replaced because it seemed silent, but has responded before its replacement.
    pub(super) fn take_back(&self, connection: &Arc<Connection>) {
        let mut table = self.table.lock();
        if table.position(connection).is_none()
            && !connection.is_broken()
            && let Some(unproven) = table.shared.iter_mut().find(|shared| !shared.is_proven())
        {
            *unproven = connection.clone();
        }
    }

    /// Records a failure, and replaces the connection if it is broken. Returns the endpoint's backoff delay.
    pub(super) fn failed(&self, connection: &Arc<Connection>, fault: Fault) -> Duration {
        connection.note_failure(fault != Fault::Unrelated);
        let mut table = self.table.lock();
        self.replace(&mut table, connection, fault);
        table.avoided.extend(self.backoff, Instant::now())
    }
}

impl Table {
    fn next_shared(&mut self) -> Arc<Connection> {
        self.turn = (self.turn + 1) % self.shared.len();
        self.shared[self.turn].clone()
    }

    fn position(&self, connection: &Arc<Connection>) -> Option<usize> {
        self.shared.iter().position(|shared| Arc::ptr_eq(shared, connection))
    }
}

impl Penalty {
    fn left(&self, now: Instant) -> Duration {
        self.until.map_or(Duration::ZERO, |until| until.saturating_duration_since(now))
    }

    /// Begins the next delay, and returns its length.
    fn extend(&mut self, backoff: Backoff, now: Instant) -> Duration {
        let length = delay(backoff, self.count);
        self.count = self.count.saturating_add(1);
        self.until = Some(now + length);
        length
    }
}

impl Factory {
    fn create(&self) -> Arc<Connection> {
        let transport = match &self.way {
            Way::Network(dialer) => Transport::Network(Arc::new(Http2::new(dialer.clone()))),
            Way::InProcess(connect, endpoint) => Transport::InProcess(connect(endpoint)),
        };
        let channel = AuthorizedChannel::new(transport, self.token.clone());
        let pipeline = Pipeline::new(channel.clone(), self.message_bytes_max, &self.embedding);
        Connection::new(self.index, channel, pipeline)
    }
}

impl std::fmt::Debug for Way {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Network(dialer) => dialer.fmt(f),
            Self::InProcess(..) => f.write_str("InProcess"),
        }
    }
}
