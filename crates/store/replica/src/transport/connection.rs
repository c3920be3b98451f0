//! One long-lived HTTP/2 connection to an address, shared by all callers of a lane.
//!
//! ```text
//!             +--> open --> broken, or its name has moved --+
//! dialing ----+                                             +--> the next caller dials again
//!             +--> failed --> backoff ----------------------+
//! ```
//!
//! Dialing runs in a task of its own, with a timeout for each step. So a caller that gives up wastes neither a slow
//! lookup nor a handshake, and the next caller finds the connection open.
//!
//! Invariants: at most one attempt is in flight. An error names the step that failed, or that is still in progress.

use std::{
    error::Error,
    future::ready,
    io,
    net::IpAddr,
    sync::{Arc, OnceLock},
    time::Duration,
};

use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use quorate_platform::backoff::Backoff;
use quorate_tls::{
    Connector,
    internal::{self as tls, Name, Step},
};
use tokio::{
    runtime::Handle,
    sync::watch,
    time::{Instant, timeout},
};
use tonic::transport::{Channel, Endpoint};

use super::{PeerError, PeerErrorKind};
use crate::unauthenticated::{Control, Guarded};

const BACKOFF_MIN: Duration = Duration::from_millis(2);
/// The longest backoff after a failure that cost the peer nothing. A member that has restarted is reached that soon.
const BACKOFF_MAX: Duration = Duration::from_millis(20);
/// The longest backoff after a failed TLS handshake.
const HANDSHAKE_BACKOFF_MAX: Duration = Duration::from_secs(1);

/// What the connections of one transport share.
#[derive(Debug)]
pub(super) struct Dialer {
    pub(super) connector: Connector,
    /// The runtime of the first caller, which is that of consensus. Heartbeats must not depend on a later caller's.
    pub(super) runtime: OnceLock<Handle>,
    /// How long a call waits for an attempt.
    pub(super) wait_max: Duration,
    /// [`Connection::close`] spares a younger connection: its callers have spent their time on dialing.
    pub(super) age_min: Duration,
}

/// A connection that is opened on first use, and again when it has broken.
#[derive(Debug)]
pub(super) struct Connection {
    dialer: Arc<Dialer>,
    endpoint: Endpoint,
    name: Option<Name>,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    /// The last attempt. Its task ends when nobody observes it any more.
    attempt: Option<watch::Receiver<Attempt>>,
    backoff: Backoff,
    used_at: Instant,
    /// The failed attempts before the last one.
    failures: u64,
}

#[derive(Debug, Clone)]
enum Attempt {
    Dialing(Step),
    Open(Open),
    Failed { step: Step, cause: String, at: Instant },
}

#[derive(Debug, Clone)]
struct Open {
    channel: Channel,
    control: Arc<Control>,
    address: IpAddr,
    at: Instant,
}

/// Marks a connection as closed when its socket is dropped.
struct CloseOnDrop(Arc<Control>);

impl Drop for CloseOnDrop {
    fn drop(&mut self) {
        self.0.close();
    }
}

impl Connection {
    pub(super) fn new(dialer: Arc<Dialer>, endpoint: Endpoint) -> Self {
        let backoff = Backoff::new(BACKOFF_MIN, HANDSHAKE_BACKOFF_MAX);
        let state =
            Mutex::new(State { attempt: None, backoff, used_at: Instant::now(), failures: 0 });
        Self { dialer, name: endpoint.uri().host().and_then(Name::of), endpoint, state }
    }

    /// Returns the open connection. If dialing takes longer than a call may, it fails and dialing continues.
    pub(super) async fn channel(&self) -> Result<Channel, PeerError> {
        let mut attempt = self.attempt();
        drop(timeout(self.dialer.wait_max, attempt.wait_for(Attempt::has_ended)).await);
        attempt.borrow().result()
    }

    /// Waits until the connection is open, or dialing has failed.
    pub(super) async fn open(&self) -> Result<(), PeerError> {
        let mut attempt = self.attempt();
        drop(attempt.wait_for(Attempt::has_ended).await);
        attempt.borrow().result().map(drop)
    }

    /// Closes the connection, which ends its calls. Does not interrupt dialing.
    pub(super) fn close(&self) {
        if let Some(attempt) = &self.state.lock().attempt
            && let Attempt::Open(open) = &*attempt.borrow()
            && open.at.elapsed() >= self.dialer.age_min
        {
            open.control.close();
        }
    }

    /// Returns how many attempts have failed.
    pub(super) fn failed_dials(&self) -> u64 {
        let state = self.state.lock();
        let has_failed = |it: &watch::Receiver<_>| matches!(*it.borrow(), Attempt::Failed { .. });
        state.failures + u64::from(state.attempt.as_ref().is_some_and(has_failed))
    }

    /// Returns the time since the last use.
    pub(super) fn idle_for(&self) -> Duration {
        self.state.lock().used_at.elapsed()
    }

    /// Returns the last attempt if its outcome still holds, or else starts the next.
    fn attempt(&self) -> watch::Receiver<Attempt> {
        let state = &mut *self.state.lock();
        state.used_at = Instant::now();
        if let Some(attempt) = &state.attempt {
            let has_task = attempt.has_changed().is_ok();
            match &*attempt.borrow() {
                Attempt::Dialing(_) if has_task => return attempt.clone(),
                Attempt::Open(open) if self.is_usable(open) => return attempt.clone(),
                Attempt::Dialing(_) | Attempt::Open(_) => state.backoff.reset(),
                Attempt::Failed { step, at, .. } => {
                    let max = if *step == Step::Tls { HANDSHAKE_BACKOFF_MAX } else { BACKOFF_MAX };
                    if at.elapsed() < state.backoff.peek().min(max) {
                        return attempt.clone();
                    }
                    state.backoff.next_delay();
                    state.failures += 1;
                }
            }
        }
        let (progress, attempt) = watch::channel(Attempt::Dialing(Step::Tcp));
        let dialing = dial(self.dialer.connector.clone(), self.endpoint.clone(), progress);
        self.dialer.runtime.get_or_init(Handle::current).spawn(dialing);
        state.attempt.insert(attempt).clone()
    }

    /// After a name has moved, its former address may belong to another member. A young connection is kept, in case
    /// each lookup returns another of several addresses.
    fn is_usable(&self, open: &Open) -> bool {
        let is_current = self.name.as_ref().is_none_or(|name| {
            name.refresh();
            name.has(open.address) || open.at.elapsed() < self.dialer.age_min
        });
        is_current && !open.control.is_closed()
    }
}

impl Attempt {
    fn has_ended(&self) -> bool {
        !matches!(self, Self::Dialing(_))
    }

    fn result(&self) -> Result<Channel, PeerError> {
        let message = match self {
            Self::Open(open) => return Ok(open.channel.clone()),
            Self::Failed { cause, .. } => cause,
            Self::Dialing(Step::Lookup) => "the name server has not responded yet",
            Self::Dialing(Step::Tcp) => "the TCP connection is not established yet",
            Self::Dialing(Step::Tls) => {
                "the TLS handshake is not complete yet: either side may be short of CPU"
            }
        };
        Err(PeerError::new(PeerErrorKind::Unreachable, message))
    }
}

async fn dial(connector: Connector, endpoint: Endpoint, progress: watch::Sender<Attempt>) {
    let report = |step| drop(progress.send_replace(Attempt::Dialing(step)));
    let opened = tokio::select! {
        biased;
        () = progress.closed() => return,
        opened = open(&connector, &endpoint, &report) => opened,
    };
    progress.send_modify(|attempt| {
        let step = if let Attempt::Dialing(step) = attempt { *step } else { Step::Tcp };
        *attempt = opened.map_or_else(
            |error| Attempt::Failed { step, cause: root_cause(&*error), at: Instant::now() },
            Attempt::Open,
        );
    });
}

async fn open(
    connector: &Connector,
    endpoint: &Endpoint,
    report: &(dyn Fn(Step) + Sync),
) -> Result<Open, Box<dyn Error + Send + Sync>> {
    let (stream, address) = tls::dial(connector, endpoint.uri(), report).await?;
    let control = Control::new(None);
    let mut socket = Some(Guarded::new(stream, control.clone(), CloseOnDrop(control.clone())));
    // tonic asks again when the peer has begun to close the connection.
    let closing = control.clone();
    let once = tower::service_fn(move |_| {
        ready(socket.take().map(TokioIo::new).ok_or_else(|| {
            closing.close();
            io::Error::new(io::ErrorKind::ConnectionReset, "the peer has closed the connection")
        }))
    });
    let channel = endpoint.connect_with_connector(once).await?;
    Ok(Open { channel, control, address, at: Instant::now() })
}

/// Returns the innermost cause: the outer ones, such as "transport error", say nothing.
fn root_cause(error: &(dyn Error + 'static)) -> String {
    error.source().map_or_else(|| error.to_string(), root_cause)
}
