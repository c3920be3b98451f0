//! The ownership loop of a worker: register, follow what it owns, release what it is asked for.
//!
//! ```text
//!   session -> registered -> Assigned, Changed ----> the caller runs the processes
//!      ^                  -> ReleaseRequested, Deleted -> the caller stops them -> release -> Released
//!      |                  -> Lost -------------------> the caller stops them at once
//!      +--- next call --- SessionLost ---------------> the caller stops everything at once
//! ```
//!
//! Whoever runs the processes of partitions is told what to start and what to stop, and answers one thing:
//! that a partition has stopped. What it may rely on:
//!
//! - A partition is released only after its caller has said that it has stopped, so no two workers run it.
//! - [`OwnedPartition::may_act`] is false before the cluster may grant the partition to another worker,
//!   however long this process was paused. It needs no connection and no other task.
//!   [`SessionOptions::margin`](crate::SessionOptions::margin) is the time that is left to stop.
//! - No change is missed: a lost connection resumes on another coordinator. When the history there is gone, the
//!   difference to what the worker owned before is told.
//! - The epoch of a partition never goes back, and the end of one is told before the next begins.
//! - After a lost session the worker registers anew, and starts with nothing.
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
//! #           client.drain_worker(&Name::new("w1")?).await?;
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
//! Must not know what processes are, nor how they are run.

mod event;
mod holdings;
mod incarnation;
mod partition;
mod registration;

use std::{fmt, time::Duration};

use futures::future::BoxFuture;
use quorate_core::{Epoch, Name, PartitionId};
use quorate_proto::Reason;

pub use self::{event::OwnershipEvent, partition::OwnedPartition};
use self::{
    incarnation::Incarnation,
    registration::{RETRY_AFTER, Registration},
};
use crate::{
    client::Client,
    error::{Error, ErrorKind},
    session::{Session, SessionOptions},
    workers::WorkerProfile,
};

/// How many times its time to live a lost session is waited for. A new leader counts afresh.
const LOST_SESSION_TTLS: u32 = 3;

impl Client {
    /// Registers a worker when it is first asked for an event, and follows what the worker owns. See
    /// [`crate::ownership`].
    #[must_use]
    pub fn own_partitions(
        &self,
        worker: &Name,
        profile: WorkerProfile,
        session: SessionOptions,
    ) -> Ownership {
        let label = session.label.or_else(|| Some(format!("worker {worker}")));
        let options = SessionOptions { label, ..session };
        let (client, worker) = (self.clone(), worker.clone());
        let registration = Registration { client, worker, profile, options };
        let stage = Stage::Opening(registration.open(Duration::ZERO));
        Ownership { registration, stage, patience: Duration::ZERO }
    }

    /// Releases a partition for certain: asks again while nobody knows what came of it. That the
    /// ownership of this epoch has ended before is no error. For those who follow many workers at once;
    /// [`Ownership::release`] does it for one.
    ///
    /// # Errors
    /// When the cluster refuses.
    pub async fn release_for_certain(
        &self,
        partition: &PartitionId,
        epoch: Epoch,
    ) -> Result<(), Error> {
        loop {
            // Twice is once: the epoch says what is meant.
            match self.release_partition(partition, epoch).await {
                Ok(_) => return Ok(()),
                Err(error) if error.reason() == Some(Reason::StaleEpoch) => return Ok(()),
                Err(error) if is_in_doubt(&error) => {}
                Err(error) => return Err(error),
            }
        }
    }
}

/// Whether a call may be made again by whoever can make it twice: it took its full timeout.
fn is_in_doubt(error: &Error) -> bool {
    error.is_retryable() || error.kind() == ErrorKind::OutcomeUnknown
}

/// A worker and the partitions that it owns. When it is dropped its session is closed in the background: the
/// worker is down, and its partitions go to others.
pub struct Ownership {
    registration: Registration,
    stage: Stage,
    /// How long the name may be taken: by the worker's own session that was lost.
    patience: Duration,
}

/// Calls under way are kept here, so that [`Ownership::next`] can be cancelled.
enum Stage {
    Opening(BoxFuture<'static, Result<Session, Error>>),
    Registering(Session, BoxFuture<'static, Result<(), Error>>),
    Registered(Box<Incarnation>),
}

impl Ownership {
    /// What the worker must know next. Call it again and again: releases and the registration proceed only
    /// meanwhile. Do what takes long elsewhere. Cancelling it loses nothing.
    ///
    /// # Errors
    /// With reason `ALREADY_EXISTS` when another session that lives has the worker's name, and when the cluster
    /// does not answer or refuses. The next call tries again. Reason `WRONG_CLUSTER` is final: the cluster was restored or
    /// replaced, so start over with a new [`Client`].
    pub async fn next(&mut self) -> Result<OwnershipEvent, Error> {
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
                    let registered = self.registration.incarnation(session);
                    self.stage = Stage::Registered(Box::new(registered));
                    self.patience = Duration::ZERO;
                    return Ok(OwnershipEvent::Registered(id));
                }
                Stage::Registered(registered) => {
                    let event = registered.next().await?;
                    if matches!(event, OwnershipEvent::SessionLost(_)) {
                        self.patience = registered.session().ttl() * LOST_SESSION_TTLS;
                        self.open(Duration::ZERO);
                    }
                    return Ok(event);
                }
            }
        }
    }

    fn open(&mut self, pause: Duration) {
        self.stage = Stage::Opening(self.registration.open(pause));
    }

    fn register(&mut self, session: Session, pause: Duration) {
        let registering = self.registration.register(&session, pause, self.patience);
        self.stage = Stage::Registering(session, registering);
    }

    /// Gives a partition back, in the background of [`Ownership::next`]. The caller has stopped its processes: from
    /// now on they may not act. Also for a partition that nobody asked for, such as one that cannot run
    /// here. When the partition has changed meanwhile, an event says so, and that epoch is released in turn.
    pub fn release(&mut self, partition: &OwnedPartition) {
        if let Stage::Registered(registered) = &mut self.stage {
            registered.release(partition);
        }
    }

    /// The worker's session. None while there is none.
    #[must_use]
    pub fn session(&self) -> Option<&Session> {
        match &self.stage {
            Stage::Opening(_) => None,
            Stage::Registering(session, _) => Some(session),
            Stage::Registered(registered) => Some(registered.session()),
        }
    }

    /// Removes the worker and closes its session. The caller has stopped all processes. What it owned is nobody's
    /// at once, without waiting for the end of the session.
    ///
    /// # Errors
    /// When the cluster does not answer, or refuses. All that it owned goes to others after the session's
    /// time to live.
    pub async fn leave(self) -> Result<(), Error> {
        match self.stage {
            Stage::Opening(_) => Ok(()),
            Stage::Registering(session, _) => {
                incarnation::close(&session).await;
                Ok(())
            }
            Stage::Registered(registered) => registered.leave().await,
        }
    }
}

impl fmt::Debug for Ownership {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut ownership = f.debug_struct("Ownership");
        ownership.field("registration", &self.registration).field("session", &self.session());
        ownership.finish_non_exhaustive()
    }
}
