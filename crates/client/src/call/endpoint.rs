//! The connections to one endpoint: which of them a call or a watch uses, and when one is replaced.
//!
//! A peer limits the concurrent streams of a connection: HAProxy to 100, and nginx to 128. Further requests would wait for
//! a stream to end, which a watch never does. So watches get only a share of the streams, and the rest of them get
//! connections of their own.
//!
//! Invariant: while connections keep failing, they are replaced with exponential backoff. In a long outage, a client opens about
//! one connection per stagger, however many endpoints and calls it has.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use parking_lot::Mutex;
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
/// Likewise for a connection of watches only. A coordinator announces twice as many streams as it serves.
const OVERFLOW_STREAMS_PER_WATCH: usize = 2;

/// An endpoint and its connections.
#[derive(Debug)]
pub(super) struct EndpointState {
    pub(super) endpoint: Endpoint,
    factory: Factory,
    backoff: Backoff,
    redial_backoff: Backoff,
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
    /// Until when no broken connection is replaced.
    redial: Penalty,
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
        let backoff = config.backoff;
        let redial_backoff = Backoff { max: backoff.max.min(config.round()), ..backoff };
        Ok(Self { endpoint, factory, backoff, redial_backoff, table })
    }

    /// Returns the connection for the next call.
    pub(super) fn connection(&self) -> Arc<Connection> {
        self.table.lock().next_shared()
    }

    /// Returns a connection for calls that is not among `silent`, and replaces one if necessary.
    pub(super) fn connection_except(&self, silent: &[Arc<Connection>]) -> Arc<Connection> {
        let mut table = self.table.lock();
        let next = table.next_shared();
        if !silent.iter().any(|known| Arc::ptr_eq(known, &next)) {
            return next;
        }
        let fresh = self.factory.create();
        table.replace(&next, fresh.clone());
        fresh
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
        table.redial = Penalty::default();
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
    pub(super) fn failed(&self, connection: &Arc<Connection>, is_broken: bool) -> Duration {
        connection.note_failure(is_broken);
        let mut table = self.table.lock();
        let now = Instant::now();
        if is_broken && table.position(connection).is_some() && table.redial.left(now).is_zero() {
            table.replace(connection, self.factory.create());
            table.redial.extend(self.redial_backoff, now);
        }
        table.avoided.extend(self.backoff, now)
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

    fn replace(&mut self, old: &Arc<Connection>, new: Arc<Connection>) {
        let position = self.position(old).expect("only a shared connection is replaced");
        self.shared[position] = new;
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
