//! A worker's ownership loop: register, watch the owned partitions, and release them on request.
//!
//! ```text
//!   session -> registered -> Assigned, Changed ----> the caller runs the processes
//!      ^                  -> ReleaseRequested, Deleted -> the caller stops them -> release -> Released
//!      |                  -> Lost -------------------> the caller stops them at once
//!      +--- next call --- SessionLost ---------------> the caller stops everything at once
//! ```
//!
//! The caller runs the partitions' processes. It receives events about what to start and stop, and
//! reports back only that a partition has stopped. Guarantees:
//!
//! - A partition is released only after the caller has reported it stopped, so no two workers run
//!   it.
//! - [`OwnedPartition::may_act`] turns false before the cluster may grant the partition to another
//!   worker, however long this OS process was paused. The check needs no connection and no other
//!   task. `SessionOptions::margin` is the time left to stop.
//! - No change is missed: after a lost connection, the watch resumes on another coordinator. If the
//!   history there is compacted, the events describe the difference from what the worker owned
//!   before.
//! - A partition's epoch is monotonic, and the end of one epoch is reported before the next begins.
//! - After losing its session, the worker re-registers and starts with no partitions.
//!
//! ```
//! use std::collections::BTreeMap;
//!
//! use quorate_client::{Client, ClientConfig, OwnedPartition, OwnershipEvent, SessionOptions, WorkerProfile};
//! use quorate_core::Name;
//! # use quorate_core::{MemberId, NetworkSpec, PartitionPolicy, Process};
//! # use quorate_node::{Node, config::{Config, Listeners}};
//!
//! async fn run(partition: OwnedPartition) {
//!     while partition.may_act() {
//!         // One effect, with `partition.epoch()`.
//!         tokio::task::yield_now().await;
//!     }
//! }
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let folder = tempfile::tempdir()?;
//! # let listeners = Listeners::local().await?;
//! # let members = [listeners.member(MemberId(1))?];
//! # let node = Node::start_on(Config::local(MemberId(1), &members, folder.path()), listeners).await?;
//! # let endpoint = members[0].client.clone();
//! let client = Client::new(ClientConfig::new([endpoint]))?;
//! # let spec = NetworkSpec {
//! #     processes: vec![Process::new(Name::new("p")?, "test")],
//! #     connections: vec![],
//! #     policy: PartitionPolicy::default(),
//! #     connection: Default::default(),
//! # };
//! # client.apply_network(&Name::new("net")?, spec).await?;
//! let profile = WorkerProfile { address: "10.0.0.7:7400".into(), ..Default::default() };
//! let mut ownership = client.own_partitions(&Name::new("w1")?, profile, SessionOptions::default());
//! let mut running = BTreeMap::new();
//! loop {
//!     match ownership.next().await? {
//!         OwnershipEvent::Assigned(partition) | OwnershipEvent::Changed(partition) => {
//!             // What ran in an earlier epoch ends by itself: it may not act any more.
//!             running.insert(partition.id().clone(), tokio::spawn(run(partition.clone())));
//! #           client.drain_worker(&Name::new("w1")?).force().await?;
//!         }
//!         OwnershipEvent::ReleaseRequested(partition) | OwnershipEvent::Deleted(partition) => {
//!             if let Some(task) = running.remove(partition.id()) {
//!                 task.abort();
//!                 let _ = task.await; // It has stopped.
//!             }
//!             ownership.release(&partition);
//!         }
//!         OwnershipEvent::Lost(partition) => drop(running.remove(partition.id())),
//!         OwnershipEvent::SessionLost(_) => running.clear(),
//! #       OwnershipEvent::Released(_) => break,
//!         _ => {}
//!     }
//! }
//! # ownership.leave().await?;
//! # node.shutdown().await;
//! # Ok(())
//! # }
//! ```
//!
//! This module must not know what processes are or how they run.

pub(crate) mod calls;
pub(crate) mod detached;
pub(crate) mod event;
pub(crate) mod holder;
mod holdings;
mod incarnation;
mod inquiry;
pub(crate) mod lifecycle;
pub(crate) mod outbox;
pub(crate) mod partition;
mod registration;
mod releases;
pub(crate) mod run_lock;
pub(crate) mod witness;
mod writes;

use std::{fmt, time::Duration};

use futures::future::BoxFuture;
use quorate_core::{
    Epoch, Name, PartitionId, internal::LABEL_BYTES_MAX, internal::lease::Units,
    internal::policy::WARM_UP_LABEL, internal::status::Abilities,
};
use quorate_proto::Reason;
use tokio::time::{Instant, sleep_until};

pub(crate) use self::writes::FencedWrites;
pub use self::{
    event::{IncomingPartition, OwnershipEvent},
    partition::OwnedPartition,
};
use self::{
    incarnation::{Change, Incarnation},
    registration::{RETRY_AFTER, Registration},
};
use crate::{
    client::Client,
    error::{Error, ErrorKind},
    registry::workers::WorkerProfile,
    sessions::session::{Session, SessionOptions},
};

/// How many TTLs to wait for a lost session to expire. A new leader restarts the countdown.
const LOST_SESSION_TTLS: u32 = 3;

impl Client {
    /// Creates a worker's ownership loop, which registers the worker when the first event is
    /// requested and then watches its partitions. See [`crate::registry::ownership`].
    #[must_use]
    pub fn own_partitions(
        &self,
        worker: &Name,
        profile: WorkerProfile,
        session: SessionOptions,
    ) -> Ownership {
        let mut label = format!("worker {worker}");
        label.truncate(LABEL_BYTES_MAX); // Names are ASCII.
        let label = session.label.or(Some(label));
        let options = SessionOptions { label, ..session };
        let (client, worker) = (self.clone(), worker.clone());
        let registration = Registration {
            client,
            predecessor: None,
            worker,
            profile,
            units: Units::new(),
            options,
            lock: None,
            abilities: Abilities::default(),
        };
        let stage = Stage::Opening(registration.open(Duration::ZERO));
        Ownership { registration, stage, name_wait_timeout: Duration::ZERO }
    }

    /// Releases a partition, retrying until the outcome is known. Succeeds if the ownership of
    /// `epoch` has already ended. Meant for callers that manage many workers;
    /// [`Ownership::release`] does this for a single worker.
    ///
    /// # Errors
    /// Fails if the cluster rejects the release, or with reason `WRONG_CLUSTER` if it was restored
    /// or replaced.
    pub async fn release_for_certain(
        &self,
        partition: &PartitionId,
        epoch: Epoch,
    ) -> Result<(), Error> {
        loop {
            let retry_at = Instant::now() + RETRY_AFTER;
            // Idempotent: the epoch identifies the ownership to end.
            match self.release_partition(partition, epoch).await {
                Ok(_) => return Ok(()),
                Err(error) if error.reason() == Some(Reason::StaleEpoch) => return Ok(()),
                Err(error) if is_in_doubt(&error) => sleep_until(retry_at).await,
                Err(error) => return Err(error),
            }
        }
    }
}

/// Returns whether an idempotent call should be retried. Such an error can be immediate, so the
/// caller must pace its retries. A response from another cluster is permanent.
pub(crate) fn is_in_doubt(error: &Error) -> bool {
    (error.is_retryable() || error.kind() == ErrorKind::OutcomeUnknown)
        && error.reason() != Some(Reason::WrongCluster)
}

/// A worker and the partitions that it owns. Dropping it closes the session in the background,
/// which marks the worker as down and reassigns its partitions.
pub struct Ownership {
    registration: Registration,
    stage: Stage,
    /// How long to wait for the worker's own lost session to free its name.
    name_wait_timeout: Duration,
}

/// The registration stage. Holds the calls in flight, so that [`Ownership::next`] is cancel safe.
enum Stage {
    Opening(BoxFuture<'static, Result<Session, Error>>),
    Registering(Session, BoxFuture<'static, Result<bool, Error>>),
    Registered(Box<Incarnation>),
}

impl Ownership {
    /// Declares that the caller handles [`OwnershipEvent::WarmUp`], for networks that set `warm_up_ms`. Call it before the
    /// first [`Ownership::next`].
    #[must_use]
    pub fn with_warm_up(mut self) -> Self {
        let (name, value) = WARM_UP_LABEL;
        self.registration.profile.labels.insert(name.to_owned(), value.to_owned());
        self
    }

    /// Declares the worker's resources that consist of named units, such as its GPUs. A partition that needs some is
    /// [assigned with them](OwnedPartition::units). Call it before the first [`Ownership::next`].
    #[must_use]
    pub fn with_units(mut self, units: Units) -> Self {
        self.registration.units = units;
        self
    }

    /// Reports that the caller has warmed up for a partition, so that its owner is asked to release it. The report is sent
    /// during [`Ownership::next`].
    pub fn ready(&mut self, partition: &PartitionId) {
        if let Stage::Registered(registered) = &mut self.stage {
            registered.ready(partition);
        }
    }

    /// Waits for the next ownership event. Call it in a loop and do slow work elsewhere: releases
    /// and registration make progress only during this call. Cancel safe.
    ///
    /// # Errors
    /// Fails with reason `ALREADY_EXISTS` if another live session holds the worker's name, and also
    /// fails if the cluster is unavailable or rejects a call. The next call retries. Reason
    /// `WRONG_CLUSTER` is permanent: the cluster was restored or replaced, so start over with a new
    /// [`Client`].
    pub async fn next(&mut self) -> Result<OwnershipEvent, Error> {
        loop {
            if let Change::Event(event) = self.next_change().await? {
                return Ok(event);
            }
        }
    }

    async fn next_change(&mut self) -> Result<Change, Error> {
        loop {
            match &mut self.stage {
                Stage::Opening(opening) => match opening.await {
                    Ok(session) => self.register(session, Duration::ZERO),
                    Err(error) => {
                        self.open(RETRY_AFTER);
                        return Err(error);
                    }
                },
                Stage::Registering(session, registering) => {
                    let (registered, session) = (registering.await, session.clone());
                    if let Err(error) = registered {
                        match session.is_valid() {
                            true => self.register(session, RETRY_AFTER),
                            false => self.open(RETRY_AFTER),
                        }
                        return Err(error);
                    }
                    let id = session.id();
                    let registered =
                        self.registration.incarnation(session, registered.unwrap_or(false));
                    self.stage = Stage::Registered(Box::new(registered));
                    self.name_wait_timeout = Duration::ZERO;
                    return Ok(Change::Event(OwnershipEvent::Registered(id)));
                }
                Stage::Registered(registered) => {
                    let event = registered.next().await?;
                    if matches!(event, Change::Event(OwnershipEvent::SessionLost(_))) {
                        self.name_wait_timeout = registered.session().ttl() * LOST_SESSION_TTLS;
                        self.open(Duration::ZERO);
                    }
                    return Ok(event);
                }
            }
        }
    }

    /// Registers with another cluster, which knows none of the worker's sessions.
    fn start_over(&mut self, client: Client) {
        self.registration.client = client;
        self.registration.predecessor = None;
        self.name_wait_timeout = Duration::ZERO;
        self.open(Duration::ZERO);
    }

    fn open(&mut self, pause: Duration) {
        self.stage = Stage::Opening(self.registration.open(pause));
    }

    fn register(&mut self, session: Session, pause: Duration) {
        let registering = self.registration.register(&session, pause, self.name_wait_timeout);
        self.stage = Stage::Registering(session, registering);
    }

    /// Releases a partition whose processes the caller has stopped; they may no longer act. The
    /// request is sent during [`Ownership::next`]. A release need not have been requested: use it
    /// also for a partition that cannot run here. If the partition has changed in the meantime, an
    /// event reports the new epoch, which is released in turn.
    pub fn release(&mut self, partition: &OwnedPartition) {
        if let Stage::Registered(registered) = &mut self.stage {
            registered.release(partition);
        }
    }

    /// Returns the worker's session, or `None` while one is being opened.
    #[must_use]
    pub fn session(&self) -> Option<&Session> {
        match &self.stage {
            Stage::Opening(_) => None,
            Stage::Registering(session, _) => Some(session),
            Stage::Registered(registered) => Some(registered.session()),
        }
    }

    /// Deregisters the worker and closes its session. All processes must have stopped. Its
    /// partitions become unowned immediately, without waiting for the session to expire.
    ///
    /// # Errors
    /// Fails if the cluster is unavailable or rejects the call. The partitions are then reassigned
    /// after the session's TTL.
    pub async fn leave(self) -> Result<(), Error> {
        let left = match self.stage {
            Stage::Opening(_) => Ok(()),
            Stage::Registering(session, _) => {
                incarnation::close(&session).await;
                Ok(())
            }
            Stage::Registered(registered) => registered.leave().await,
        };
        self.registration.lock.iter().filter(|_| left.is_ok()).for_each(|lock| lock.clear());
        left
    }
}

impl fmt::Debug for Ownership {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut ownership = f.debug_struct("Ownership");
        ownership.field("registration", &self.registration).field("session", &self.session());
        ownership.finish_non_exhaustive()
    }
}
