//! One loaded shard: its entry in the routing table, its task and its saves.
//!
//! Invariant: a save that was given up keeps running, and holds a guard. So the next handoff waits for it as for a request,
//! and its write cannot overtake a later one. It is cancelled only if the handoff is forced.

use std::time::Duration;

use futures::{FutureExt as _, future::BoxFuture};
use quorate_platform::task;
use tokio::{
    sync::oneshot,
    time::{Instant, timeout},
};
use tokio_util::task::AbortOnDropHandle;

use super::{
    Shard, job::supervise, owner::Owner, shard::Remark, state::AnyState, traffic::InFlight,
};

/// How long cancelled work may take to drop its guards.
const CANCEL_MAX: Duration = Duration::from_secs(1);

/// What a handoff does about work that has outlasted its timeout.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Overrun {
    /// The shard is served again.
    Stay,
    /// A stop waits for the work.
    Wait,
    /// The shard leaves all the same.
    Force,
}

/// A shard that requests could reach. Dropping it reports how the ownership ended.
pub(super) struct Serving<'a> {
    owner: &'a Owner,
    /// The handle that requests and the task get.
    shard: Shard,
    state: Option<AnyState>,
    is_published: bool,
    task: Option<AbortOnDropHandle<()>>,
    save: Option<AbortOnDropHandle<()>>,
    periodic_saves: Option<AbortOnDropHandle<()>>,
    /// Whether a stop has failed the requests that wait for a route.
    has_interrupted: bool,
    /// When a stop last saved it beside work that it waits for.
    interim_save_at: Option<Instant>,
    /// Why a save that succeeds may still be incomplete.
    doubt: Option<&'static str>,
    /// Why the shard is lost if it ends now. `None` once it is handed off.
    loss: Option<String>,
}

impl<'a> Serving<'a> {
    pub(super) fn begin(owner: &'a Owner, shard: Shard, state: Option<AnyState>) -> Self {
        let mut serving = Self {
            owner,
            shard: shard.new_handle(),
            state,
            is_published: false,
            task: None,
            save: None,
            periodic_saves: None,
            has_interrupted: false,
            interim_save_at: None,
            doubt: None,
            loss: Some("the ownership ended without a handoff".to_owned()),
        };
        owner.metrics.owned.inc();
        serving.publish();
        owner.events.gained(&serving.shard);
        serving
    }

    pub(super) fn serve_again(&mut self) {
        if !self.is_published {
            self.publish();
        }
    }

    fn publish(&mut self) {
        self.is_published = true;
        self.shard.set_leaving(false);
        self.owner.table.publish(&self.shard, self.state.clone());
        if let Some(job) = self.owner.job.clone() {
            let guard = self.shard.guard(self.state.clone());
            self.task = Some(after(self.task.take(), supervise(job, guard)));
        }
        if let Some((saves, state)) = self.owner.periodic_saves.clone().zip(self.state.clone()) {
            let saving = saves.run(self.shard.clone(), state);
            self.periodic_saves = Some(after(self.periodic_saves.take(), saving));
        }
    }

    /// Continues in the epoch of `first`, once the suspension ends. A save of the old epoch is paused for good, and is cancelled.
    pub(super) fn continue_as(&mut self, first: &Shard) {
        self.owner.table.withdraw(&self.shard);
        // A state that was loaded with other units is only saved.
        self.is_published &= first.all_units() == self.shard.all_units();
        self.shard = first.new_handle();
        self.save = None;
        self.periodic_saves = None;
    }

    /// Stops requests and the task, whose handle ends.
    pub(super) fn suspend(&self) {
        self.shard.end_handle();
        let cause = "this worker is suspended until a coordinator confirms its session";
        self.owner.table.explain(&self.shard, cause);
    }

    pub(super) fn resume(&mut self) {
        self.shard.end_handle();
        self.shard = self.shard.new_handle();
        if self.is_published {
            self.publish();
        }
    }

    /// Accepts no new work. The future waits for the work in flight.
    pub(super) fn quiesce(&mut self) -> impl Future<Output = ()> + use<'a> {
        let table = &self.owner.table;
        let shard = self.shard.clone();
        self.is_published = false;
        shard.set_leaving(true);
        table.drain(&shard);
        async move {
            shard.unguarded().await;
            table.withdraw(&shard);
            // A request of another shard may have been admitted just before that.
            shard.unguarded().await;
        }
    }

    /// Cancels what still keeps the state from being saved. The future gives it a moment to end.
    pub(super) fn interrupt(&mut self, overrun: Overrun) -> impl Future<Output = ()> + use<> {
        let shard = self.shard.clone();
        let is_late = shard.is_guarded();
        let cancels_task = is_late && self.task.take().is_some_and(|it| !it.is_finished());
        if cancels_task {
            tracing::warn!(shard = %shard.partition().id(), "cancelling a task that did not return after `leaving`");
        }

        let cancels_saves = is_late && overrun == Overrun::Force && self.state.is_some();
        if cancels_saves {
            if self.is_saving() {
                self.doubt = Some(
                    "an earlier save hung and was cancelled, and its write may still replace the last one",
                );
            }
            self.save = None;
            self.periodic_saves = None;
        }

        // The overdue request may itself be waiting for this handoff.
        let interrupts =
            overrun != Overrun::Stay && !self.has_interrupted && !self.requests().is_empty();
        if interrupts {
            self.has_interrupted = true;
            self.owner.table.interrupted.notify_waiters();
        }

        let limit = CANCEL_MAX.min(self.owner.handoff_timeout / 2);
        async move {
            if cancels_task || cancels_saves {
                drop(timeout(limit, shard.unguarded()).await);
            }
        }
    }

    pub(super) fn requests(&self) -> InFlight {
        self.shard.traffic().in_flight()
    }

    /// Starts `save`, or has the host read and drop `Leaving`.
    pub(super) fn save(&mut self, overrun: Overrun) -> BoxFuture<'a, Result<(), String>> {
        // Until then, a request that is waited for may route further keys.
        if overrun == Overrun::Force || !self.shard.is_guarded() {
            self.owner.table.withdraw(&self.shard);
        }
        if !self.shard.is_guarded() {
            return self.start_save();
        }

        if overrun == Overrun::Force {
            // A stuck request must not cost the changes of all others, so the state is saved regardless.
            self.doubt.get_or_insert("it was saved while a request still held it, or its task, so their last changes may be missing");
            return if self.state.is_some() { self.start_save() } else { async { Ok(()) }.boxed() };
        }
        if self.is_saving() {
            return std::future::ready(Err(self.warn("an earlier save has not returned"))).boxed();
        }

        let cause = self.warn("a request or task still holds it after the handoff timeout");
        // The process may be killed before the work ends.
        let is_due =
            self.interim_save_at.is_none_or(|at| at.elapsed() >= self.owner.handoff_timeout);
        if overrun == Overrun::Wait && is_due {
            self.interim_save_at = Some(Instant::now());
            tracing::warn!(shard = %self.shard.partition().id(), "the stop is waiting for a request or task that holds the shard");
            if self.owner.periodic_saves.is_some() {
                return self.start_save().map(|saved| saved.and(Err(cause))).boxed();
            }
        }
        std::future::ready(Err(cause)).boxed()
    }

    fn start_save(&mut self) -> BoxFuture<'a, Result<(), String>> {
        let owner = self.owner;
        let shard = self.shard.clone();
        let Some((keeper, state)) = owner.state.clone().zip(self.state.clone()) else {
            return Box::pin(async move {
                owner.events.leaving(&shard).await;
                shard.unguarded().await;
                Ok(())
            });
        };
        let (sender, saved) = oneshot::channel();
        let guard = shard.guard(None);
        let save = async move {
            let result = keeper.save(guard, state).await;
            // Nobody receives the result of a save that was given up.
            if let Err(Ok(())) = sender.send(result) {
                shard.say(Remark::SavedLate);
            }
        };
        self.save = Some(AbortOnDropHandle::new(task::spawn(save)));
        saved.map(|it| it.unwrap_or_else(|_| Err("save was cancelled".to_owned()))).boxed()
    }

    /// Logs why the shard cannot be saved, and returns that.
    pub(super) fn warn(&self, cause: &str) -> String {
        self.owner
            .state
            .iter()
            .fold(cause.to_owned(), |cause, it| it.warn(self.shard.name(), cause))
    }

    /// Records that it is handed off, and drops the state. The future waits for the destructor, which may free what the
    /// next owner needs, such as a file lock.
    pub(super) fn saved(&mut self) -> impl Future<Output = ()> + use<> {
        self.loss = self.doubt.map(str::to_owned);
        self.periodic_saves = None;
        let dropped = self.state.take().filter(|_| self.doubt.is_none()).map(|it| it.dropped());
        timeout(self.owner.handoff_timeout, futures::future::OptionFuture::from(dropped)).map(drop)
    }

    /// Records why it ends, unless it is handed off already.
    pub(super) fn lose(&mut self, cause: &str) {
        self.loss = self.loss.as_ref().map(|_| cause.to_owned());
    }

    /// Reports the end now. The future waits for the requests in flight, and for the state's destructor.
    pub(super) fn discard(mut self, cause: &str) -> impl Future<Output = ()> + use<> {
        self.lose(cause);
        let shard = self.shard.clone();
        let dropped = self.state.as_ref().map(AnyState::dropped);
        async move {
            shard.unguarded().await;
            futures::future::OptionFuture::from(dropped).await;
        }
    }

    /// Returns why changes may be missing although the save has succeeded.
    pub(super) fn doubt(&self) -> Option<&'static str> {
        self.doubt
    }

    pub(super) fn is_handed_off(&self) -> bool {
        self.loss.is_none()
    }

    fn is_saving(&self) -> bool {
        self.shard.save_lock().try_lock().is_err()
    }
}

/// Starts `work` when `previous` has ended, which may be finishing for a move that was cancelled.
fn after(
    previous: Option<AbortOnDropHandle<()>>,
    work: impl Future<Output = ()> + Send + 'static,
) -> AbortOnDropHandle<()> {
    AbortOnDropHandle::new(task::spawn(async move {
        if let Some(previous) = previous {
            drop(previous.await);
        }
        work.await;
    }))
}

impl Drop for Serving<'_> {
    fn drop(&mut self) {
        let Owner { events, state, metrics, table, .. } = self.owner;
        table.withdraw(&self.shard);
        self.shard.set_leaving(true);
        metrics.owned.dec();
        let Some(cause) = self.loss.take() else { return metrics.handed_off.inc() };
        metrics.lost.inc();
        if let Some(callbacks) = state {
            return callbacks.report_loss(&self.shard, cause);
        }
        events.lost(&self.shard);
    }
}
