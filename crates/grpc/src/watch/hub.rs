//! State shared by all change streams of a coordinator: change notification, and the limit on their
//! number.
//!
//! The pacer notifies every stream of a newer revision. With many streams it pauses between
//! notifications, so that one message carries several revisions instead of each revision waking
//! every stream. Invariants: the newest revision is always announced eventually; an isolated change
//! is announced immediately.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use quorate_control::coordinator::{Coordinator, HasStore};
use quorate_core::{LogIndex, Revision};
use quorate_proto::{ErrorDetails, Reason};
use quorate_replica::config::Limits;
use quorate_replica::watch::group::Groups;
use tokio::sync::watch;
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use tonic::{Code, Status};

use crate::metrics::StreamMetrics;

/// Delay between notifications per open stream. A message costs about 15 microseconds from waking
/// the stream to the socket, so notifying takes at most about 10% of a core and leaves the rest for
/// writes.
const PACE_PER_STREAM: Duration = Duration::from_micros(150);

/// The longest delay between notifications.
const PACE_MAX: Duration = Duration::from_millis(100);

/// Shorter delays are below the timer's resolution, and are skipped.
const PACE_MIN: Duration = Duration::from_millis(1);

/// A cloneable handle to the change streams of a coordinator.
#[derive(Clone)]
pub struct Watches(pub(super) Arc<Hub>);

/// The shared state behind [`Watches`].
pub(super) struct Hub {
    pub(super) coordinator: Coordinator,
    pub(super) limits: Limits,
    pub(super) metrics: StreamMetrics,
    pub(super) groups: Groups,
    ticks: watch::Sender<Tick>,
    open: AtomicUsize,
}

/// The notification that all streams receive.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Tick {
    /// The newest published revision.
    pub(super) revision: Revision,
    /// The revision at which roles or accounts last changed.
    pub(super) access_changed: Revision,
    /// Why every stream must end now.
    pub(super) ended: Option<Ended>,
}

/// Why every stream must end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Ended {
    /// This coordinator has had no contact with a quorum for too long.
    NoContact,
    /// This coordinator is stopping.
    Stopping,
}

impl Watches {
    /// Starts the pacer, which runs until `shutdown`.
    #[must_use]
    pub fn start(
        coordinator: Coordinator,
        limits: Limits,
        metrics: StreamMetrics,
        tasks: &TaskTracker,
        shutdown: CancellationToken,
    ) -> Self {
        let groups = Groups::new(coordinator.member_id(), metrics.encoded.clone());
        let stop = shutdown.clone();
        let pacer =
            Pacer { applied: coordinator.applied(), contact: coordinator.in_contact(), shutdown };
        let start = Revision(0);
        let ticks =
            watch::Sender::new(Tick { revision: start, access_changed: start, ended: None });
        let open = AtomicUsize::new(0);
        let hub = Arc::new(Hub { coordinator, limits, metrics, groups, ticks, open });
        let pacing = pacer.run(Arc::clone(&hub));
        tasks.spawn(hub.coordinator.store().critical("watches", &stop, pacing));
        Self(hub)
    }
}

/// A receiver of the hub's paced revision notifications.
pub struct Ticks(Arc<Hub>, watch::Receiver<Tick>);

impl Ticks {
    /// Returns the newest announced revision, or an error if every stream must end.
    pub fn revision(&mut self) -> Result<Revision, Status> {
        let tick = *self.1.borrow_and_update();
        tick.ended.map_or(Ok(tick.revision), |ended| Err(self.0.ending(ended)))
    }

    /// Waits for the next notification.
    pub async fn changed(&mut self) {
        // It cannot fail: the hub has the sender.
        let _ = self.1.changed().await;
    }
}

impl Hub {
    /// Admits one more stream, or fails at `limits.watchers_max`.
    pub(super) fn admit(self: &Arc<Self>) -> Result<Permit, Status> {
        let max = self.limits.watchers_max;
        let admitted = self.open.fetch_update(Ordering::Relaxed, Ordering::Relaxed, |open| {
            (open < max).then_some(open + 1)
        });
        if admitted.is_err() {
            self.metrics.refused.inc();
            let message = format!("this coordinator already serves the maximum of {max} watches");
            return Err(ErrorDetails::new(Reason::LimitExceeded, message)
                .with_code(Code::ResourceExhausted)
                .with_field("", format!("limits.watchers_max = {max}"))
                .into());
        }
        self.metrics.watchers.inc();
        Ok(Permit(Arc::clone(self)))
    }

    /// Subscribes to revision notifications.
    pub(super) fn ticks(&self) -> watch::Receiver<Tick> {
        self.ticks.subscribe()
    }

    /// Returns the status with which a stream ends.
    pub(super) fn ending(&self, ended: Ended) -> Status {
        let message = match ended {
            Ended::NoContact => "this coordinator has lost contact with the quorum",
            Ended::Stopping => "this coordinator is shutting down",
        };
        let leader = self.coordinator.status().leader;
        ErrorDetails::new(Reason::NoQuorum, message).with_leader(leader).into()
    }

    fn notify(&self, ended: Option<Ended>) {
        let state = &self.coordinator.view().state;
        let (revision, access_changed) = (state.revision(), state.access_changed());
        let tick = Tick { revision, access_changed, ended };
        self.ticks.send_if_modified(|last| std::mem::replace(last, tick) != tick);
    }

    fn pace(&self) -> Option<Duration> {
        let open = u32::try_from(self.open.load(Ordering::Relaxed)).unwrap_or(u32::MAX);
        let pace = PACE_PER_STREAM.saturating_mul(open).min(PACE_MAX);
        (pace >= PACE_MIN).then_some(pace)
    }
}

/// An open stream's slot under `limits.watchers_max`. Released on drop.
pub struct Permit(pub(super) Arc<Hub>);

impl Drop for Permit {
    fn drop(&mut self) {
        self.0.open.fetch_sub(1, Ordering::Relaxed);
        self.0.metrics.watchers.dec();
    }
}

struct Pacer {
    applied: watch::Receiver<LogIndex>,
    contact: watch::Receiver<bool>,
    shutdown: CancellationToken,
}

impl Pacer {
    async fn run(mut self, hub: Arc<Hub>) {
        while self.run_once(&hub).await {}
        hub.notify(Some(Ended::Stopping));
    }

    /// Announces the current revision and waits for the next change. Returns false on shutdown.
    async fn run_once(&mut self, hub: &Hub) -> bool {
        // Mark as seen before loading the view, so that anything published later wakes the wait
        // below.
        self.applied.mark_unchanged();
        let in_contact = *self.contact.borrow_and_update();
        hub.notify((!in_contact).then_some(Ended::NoContact));
        if let Some(pace) = hub.pace() {
            tokio::select! {
                biased;
                () = self.shutdown.cancelled() => return false,
                () = tokio::time::sleep(pace) => {}
            }
        }
        tokio::select! {
            biased;
            () = self.shutdown.cancelled() => false,
            changed = self.applied.changed() => changed.is_ok(),
            changed = self.contact.changed() => changed.is_ok(),
        }
    }
}

/// Methods of [`Watches`] for our other crates. This trait is not exported, so they are not public API.
pub trait WatchesExt {
    /// Admits one more watch, or fails at the limit.
    fn admit(&self) -> Result<Permit, Status>;

    /// Subscribes to the paced revision notifications.
    fn ticks(&self) -> Ticks;
}

impl WatchesExt for Watches {
    fn admit(&self) -> Result<Permit, Status> {
        self.0.admit()
    }

    fn ticks(&self) -> Ticks {
        Ticks(Arc::clone(&self.0), self.0.ticks())
    }
}
