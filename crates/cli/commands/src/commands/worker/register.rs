//! `worker register`: a worker that owns partitions but runs nothing. It prints its ownership
//! events.
//!
//! Invariant: it claims to act for a partition only while its session is valid by the local clock,
//! and never after it has begun to release that partition.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use anyhow::{Context as _, Result};
use quorate_client::{
    Error, OwnedPartition, Ownership, OwnershipEvent, Reason, Session, SessionLoss, SessionOptions,
    WorkerProfile,
    sessions::session::{BootClock, Clock as _},
};
use quorate_core::{Epoch, Name, PartitionId};
use quorate_platform::log;
use tokio::time::{Instant, MissedTickBehavior};

use crate::{
    args::{DeclaredWorker, WorkerRegister},
    commands::Context,
    failure::{Exit, Failure},
    output::{self, workers::WorkerEvent},
    signals::StopSignal,
};

/// How many times per TTL the worker reports its lease deadline.
const REPORTS_PER_TTL: u32 = 20;

/// Registers the worker and runs it until a stop signal arrives.
pub(super) async fn run(context: &Context, args: WorkerRegister) -> Result<()> {
    let mut stop = StopSignal::install().context("cannot handle signals")?;
    let WorkerRegister { declared, address, wait } = args;
    let DeclaredWorker { name, capacity, labels, networks, ttl } = declared;
    let profile = WorkerProfile { address, capacity, labels: labels.into_iter().collect() }
        .serving(&networks);
    let client = context.client()?;
    let ownership = client.own_partitions(&name, profile, SessionOptions::new(ttl));
    let mut worker = Worker {
        context,
        name,
        ownership,
        acting: BTreeMap::new(),
        silent_releases: BTreeSet::new(),
        is_registered: false,
        name_wait: NameWait { max: wait.unwrap_or(ttl * 3 / 2), until: None },
    };
    let result = worker.work(ttl, &mut stop).await;
    let session = worker.ownership.session().filter(|session| session.is_valid()).cloned();
    if let Some(session) = session {
        if result.is_ok() && worker.is_registered {
            print_event(context, &WorkerEvent::Leaving { boot_ms: now_ms() })?;
            worker.ownership.leave().await.map_err(|error| context.explain(&error))?;
            print_event(context, &WorkerEvent::Left { boot_ms: now_ms() })?;
        } else if let Err(error) = session.close().await {
            // The session expires after its TTL.
            log::debug!(%error, "cannot close the session");
        }
    }
    result
}

struct Worker<'a> {
    context: &'a Context,
    name: Name,
    ownership: Ownership,
    /// The partitions that this worker may act for, with their epochs.
    acting: BTreeMap<PartitionId, Epoch>,
    /// Partitions that are being released without printing an event.
    silent_releases: BTreeSet<PartitionId>,
    is_registered: bool,
    name_wait: NameWait,
}

/// The wait for a worker name that another session holds. A dead worker's session holds it until
/// its TTL expires.
struct NameWait {
    max: Duration,
    /// The deadline, set when the name is first found taken.
    until: Option<Instant>,
}

impl NameWait {
    /// Returns whether to retry the registration. Prints a note the first time.
    fn should_retry(&mut self, error: &Error) -> bool {
        if error.reason() != Some(Reason::AlreadyExists) || self.max.is_zero() {
            return false;
        }
        let until = *self.until.get_or_insert_with(|| {
            let (why, max) = (error.message(), self.max);
            output::note(&format!("{why}; waiting up to {max:?} for it to expire"));
            Instant::now() + max
        });
        Instant::now() < until
    }
}

impl Worker<'_> {
    /// Handles ownership events until a stop signal arrives or the session is lost.
    async fn work(&mut self, ttl: Duration, stop: &mut StopSignal) -> Result<()> {
        let mut tick =
            tokio::time::interval((ttl / REPORTS_PER_TTL).max(Duration::from_millis(10)));
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                biased;
                event = self.ownership.next() => match event {
                    Ok(event) => self.handle_event(event)?,
                    Err(error) if self.name_wait.should_retry(&error) => {}
                    Err(error) => return Err(self.refused(&error)),
                },
                _ = stop.requested() => return Ok(()),
                _ = tick.tick() => self.report_lease()?,
            }
        }
    }

    fn handle_event(&mut self, event: OwnershipEvent) -> Result<()> {
        match event {
            OwnershipEvent::Registered(session) => {
                self.is_registered = true;
                let ttl = self.ownership.session().map(Session::ttl).unwrap_or_default();
                self.print_event(WorkerEvent::Registered {
                    worker: self.name.to_string(),
                    session: session.to_string(),
                    ttl_ms: u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX),
                    pid: std::process::id(),
                    boot_ms: now_ms(),
                })
            }
            OwnershipEvent::Assigned(partition) | OwnershipEvent::Changed(partition) => {
                self.assigned(&partition)
            }
            OwnershipEvent::Deleted(partition) if !self.acting.contains_key(partition.id()) => {
                // A request to stop processes of a partition that this worker does not act for. It
                // runs none, so it releases silently.
                self.silent_releases.insert(partition.id().clone());
                self.ownership.release(&partition);
                Ok(())
            }
            OwnershipEvent::ReleaseRequested(partition) | OwnershipEvent::Deleted(partition) => {
                self.acting.remove(partition.id());
                let (id, epoch, token) = ownership_fields(&partition);
                self.print_event(WorkerEvent::Releasing {
                    partition: id,
                    epoch,
                    token,
                    boot_ms: now_ms(),
                })?;
                // Nothing runs here that would have to be stopped first.
                self.ownership.release(&partition);
                Ok(())
            }
            OwnershipEvent::Released(partition) if self.silent_releases.remove(partition.id()) => {
                Ok(())
            }
            OwnershipEvent::Released(partition) | OwnershipEvent::Lost(partition) => {
                self.acting.remove(partition.id());
                let (id, epoch, token) = ownership_fields(&partition);
                self.print_event(WorkerEvent::Released {
                    partition: id,
                    epoch,
                    token,
                    boot_ms: now_ms(),
                })
            }
            OwnershipEvent::SessionLost(why) => Err(lost(&self.name, why)),
            _ => Ok(()),
        }
    }

    fn assigned(&mut self, partition: &OwnedPartition) -> Result<()> {
        let boot_ms = now_ms();
        let known = self.acting.get(partition.id()) == Some(&partition.epoch());
        // Check the lease again: this process may have been paused since it read the assignment.
        if known || !partition.may_act() {
            return Ok(());
        }
        self.acting.insert(partition.id().clone(), partition.epoch());
        let (id, epoch, token) = ownership_fields(partition);
        self.print_event(WorkerEvent::Assigned { partition: id, epoch, token, boot_ms })?;
        self.report_lease()
    }

    fn report_lease(&self) -> Result<()> {
        let boot_ms = now_ms();
        let session = self.ownership.session().filter(|_| self.is_registered);
        let remaining = session.map(Session::remaining).unwrap_or_default();
        let remaining = u64::try_from(remaining.as_millis()).unwrap_or(u64::MAX);
        if !self.context.output.is_json() || remaining == 0 {
            return Ok(());
        }
        self.print_event(WorkerEvent::Valid {
            partitions: self.acting.len(),
            until_boot_ms: boot_ms + remaining,
            boot_ms,
        })
    }

    fn refused(&self, error: &Error) -> anyhow::Error {
        if error.reason() == Some(Reason::AlreadyExists) {
            let hint = match self.name_wait.until {
                Some(_) => "another process keeps that session alive: stop it, or use another name",
                None => {
                    "without `--wait 0`, this waits until the session of a dead worker has expired"
                }
            };
            return Failure::rejected(error.message()).hint(hint).into();
        }
        self.context.explain(error)
    }

    fn print_event(&self, event: WorkerEvent) -> Result<()> {
        print_event(self.context, &event)
    }
}

/// Returns a partition's id, epoch and fencing token for the output.
fn ownership_fields(partition: &OwnedPartition) -> (String, String, i64) {
    (partition.id().to_string(), partition.epoch().to_string(), partition.epoch().token())
}

fn print_event(context: &Context, event: &WorkerEvent) -> Result<()> {
    match event.line() {
        None if !context.output.is_json() => Ok(()),
        line => context.output.one(&line.unwrap_or_default(), event),
    }
}

fn lost(name: &Name, why: SessionLoss) -> anyhow::Error {
    let why = match why {
        SessionLoss::Unheard => {
            "this process was suspended, or the cluster was unreachable, for too long"
        }
        _ => "its session has ended",
    };
    Failure::new(Exit::Unavailable, format!("worker {name} lost its session: {why}")).into()
}

fn now_ms() -> u64 {
    u64::try_from(BootClock.now().as_millis()).unwrap_or(u64::MAX)
}
