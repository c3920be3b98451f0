//! One subscriber's stream: advances its cursor whenever a change concerns it, and sends progress
//! notices while idle. Snapshots and catching up wait in the queue of heavy reads.

use std::{pin::Pin, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{FutureExt as _, future::BoxFuture};
use parking_lot::Mutex;
use quorate_core::Revision;
use quorate_proto::{ErrorDetails, Reason};
use quorate_replica::watch::{
    cursor::{Cursor, Step},
    frame::Frame,
    index::Interest,
};
use tokio::time::{Instant, Sleep, timeout_at};
use tonic::Status;

use super::{
    hub::{Permit, Ticks},
    watcher::Watcher,
};
use crate::rpc::response_memory::Share;

/// An open stream.
pub(super) struct Subscription {
    permit: Permit,
    /// Locked by a heavy step while it runs.
    cursor: Arc<Mutex<Cursor>>,
    heavy_step: Option<HeavyStep>,
    ticks: Ticks,
    interest: Interest,
    progress: Progress,
    watcher: Watcher,
    share: Share,
}

/// A step, or the size of its message if that must wait for memory.
type Stepped = Result<Step, usize>;

/// A step that waits for its turn, or runs.
struct HeavyStep {
    result: BoxFuture<'static, Result<Stepped, Status>>,
    /// Sent meanwhile, since clients give up a stream that is silent.
    sign_of_life: Frame,
}

/// When to send a progress notice.
struct Progress {
    interval: Duration,
    /// When the last message was sent. `None`: a notice is due as soon as the stream is idle. The
    /// first one gives the subscriber a resume token.
    sent: Option<Instant>,
    timer: Pin<Box<Sleep>>,
}

impl Subscription {
    /// Opens a stream.
    pub(super) fn new(
        permit: Permit,
        watcher: Watcher,
        cursor: Cursor,
        interval: Duration,
        share: Share,
    ) -> Self {
        let timer = Box::pin(tokio::time::sleep(interval));
        let ticks = permit.0.ticks();
        let interest = ticks.subscribe(cursor.topic(), 0);
        let progress = Progress { interval, sent: None, timer };
        let cursor = Arc::new(Mutex::new(cursor));
        Self { permit, cursor, heavy_step: None, ticks, interest, progress, watcher, share }
    }

    /// Waits for the next message. The stream ends only with an error.
    pub(super) async fn next(&mut self) -> Result<Bytes, Status> {
        loop {
            self.ticks.take().inspect_err(|_| self.permit.0.metrics.ended.inc())?;
            let step = match self.step().await? {
                Ok(step) => step,
                Err(bytes) => {
                    self.share.wait_for_next(bytes, &self.watcher.identity).await;
                    continue;
                }
            };

            match step {
                Step::Send(frame) => return Ok(self.send(frame)),
                Step::Resync(frame) => {
                    self.permit.0.metrics.resyncs.inc();
                    return Ok(self.send(frame));
                }
                Step::Again => tokio::task::yield_now().await,
                Step::Lost { oldest } => {
                    self.permit.0.metrics.compacted.inc();
                    return Err(compacted(oldest));
                }
                Step::RolesChanged => {
                    self.permit.0.metrics.compacted.inc();
                    return Err(roles_changed());
                }
                Step::Idle => {
                    if let Some(notice) = self.wait().await {
                        return Ok(self.send(notice));
                    }
                }
            }
        }
    }

    /// Steps the cursor against the newest view, if its subscriber may still read that.
    async fn step(&mut self) -> Result<Stepped, Status> {
        // In this order, so that the view is not older than the candidates.
        let candidates = self.interest.candidates();
        let view = self.permit.0.coordinator.view();
        self.watcher.reauthorize(&view.state)?;

        let mut heavy = match self.heavy_step.take() {
            Some(heavy) => heavy,
            None => {
                let mut cursor = self.cursor.lock();
                if cursor.is_light(&view, &candidates) {
                    let fits = |bytes| self.share.try_reserve_next(bytes);
                    return Ok(cursor.step_within(&view, &candidates, fits));
                }

                let sign_of_life = cursor.sign_of_life(&view);
                let (cursor, share) = (Arc::clone(&self.cursor), self.share.clone());
                let step = move || {
                    cursor
                        .lock()
                        .step_within(&view, &candidates, |bytes| share.try_reserve_next(bytes))
                };
                HeavyStep {
                    result: self.permit.0.in_turn(&self.watcher.identity, step).boxed(),
                    sign_of_life,
                }
            }
        };

        // A step that does not wait sends its changes before any notice.
        let due = Instant::now() + self.progress.interval;
        let due = self.progress.sent.map_or(due, |sent| sent + self.progress.interval);
        match timeout_at(due, &mut heavy.result).await {
            Ok(stepped) => stepped,
            Err(_) => Ok(Ok(Step::Send(self.heavy_step.insert(heavy).sign_of_life.clone()))),
        }
    }

    /// Returns a progress notice if one is due. Otherwise waits for a reason to step again.
    async fn wait(&mut self) -> Option<Frame> {
        if self.progress.sent.is_none() {
            return self.cursor.lock().progress(&self.permit.0.coordinator.view());
        }

        tokio::select! {
            biased;
            // A step comes before the notice, to skip the revisions that did not wake the stream.
            () = self.progress.due() => self.progress.sent = None,
            () = self.ticks.changed() => {}
            () = self.watcher.ended() => {}
        }
        None
    }

    fn send(&mut self, frame: Frame) -> Bytes {
        let metrics = &self.permit.0.metrics;
        metrics.messages.inc();
        metrics.changes.inc_by(u64::try_from(frame.changes).unwrap_or(u64::MAX));
        metrics.bytes.inc_by(u64::try_from(frame.bytes.len()).unwrap_or(u64::MAX));
        self.progress.sent = Some(Instant::now());
        frame.bytes
    }
}

impl Progress {
    /// Waits until nothing has been sent for an interval. The timer is reset once per interval, not
    /// once per message.
    async fn due(&mut self) {
        loop {
            self.timer.as_mut().await;
            let now = Instant::now();
            let due = self.sent.map_or(now, |sent| sent + self.interval);
            if due <= now {
                self.timer.as_mut().reset(now + self.interval);
                return;
            }
            self.timer.as_mut().reset(due);
        }
    }
}

/// Has the reason `COMPACTED`, after which subscribers of every release know to read again.
fn roles_changed() -> Status {
    let message =
        "the caller's roles have changed which records match: start again from a snapshot";
    ErrorDetails::new(Reason::Compacted, message).into()
}

/// Returns the status for a subscriber whose position was compacted.
pub(super) fn compacted(oldest: Revision) -> Status {
    let message = format!(
        "the requested changes are no longer in the history, which begins at revision {oldest}"
    );
    ErrorDetails::new(Reason::Compacted, message).with_oldest(oldest).into()
}
