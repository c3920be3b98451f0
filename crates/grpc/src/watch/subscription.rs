//! One subscriber's stream: advances its cursor whenever there is a newer view, and sends progress
//! notices while idle.

use std::{pin::Pin, time::Duration};

use bytes::Bytes;
use quorate_core::Revision;
use quorate_proto::{ErrorDetails, Reason};
use quorate_replica::watch::{
    cursor::{Cursor, Step},
    frame::Frame,
};
use tokio::{
    sync::watch,
    time::{Instant, Sleep},
};
use tonic::Status;

use super::{
    hub::{Ended, Permit, Tick},
    watcher::Watcher,
};
use crate::rpc::response_memory::Share;

/// An open stream.
pub(super) struct Subscription {
    permit: Permit,
    cursor: Cursor,
    ticks: watch::Receiver<Tick>,
    progress: Progress,
    watcher: Watcher,
    share: Share,
}

/// When to send a progress notice.
struct Progress {
    interval: Duration,
    /// When the last message was sent. `None`: none yet, so a notice is due as soon as the stream
    /// is idle, to give the subscriber a resume token.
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
        let progress = Progress { interval, sent: None, timer };
        Self { permit, cursor, ticks, progress, watcher, share }
    }

    /// Waits for the next message. The stream ends only with an error.
    pub(super) async fn next(&mut self) -> Result<Bytes, Status> {
        loop {
            let tick = *self.ticks.borrow_and_update();
            if let Some(ended) = tick.ended {
                return Err(self.end(ended));
            }
            self.watcher
                .reauthorize(tick.access_changed, &self.permit.0.coordinator.view().state)?;
            let step = match self.step(tick.revision) {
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
                Step::Idle => {
                    if let Some(notice) = self.wait().await? {
                        return Ok(self.send(notice));
                    }
                }
            }
        }
    }

    /// Steps the cursor against the newest view, unless it has caught up with `reported`, the revision
    /// of the last tick. An error holds the size of a message that must wait for memory.
    fn step(&mut self, announced: Revision) -> Result<Step, usize> {
        if self.cursor.waits_beyond(announced) {
            return Ok(Step::Idle);
        }
        let view = self.permit.0.coordinator.view();
        self.cursor.step_within(&view, |bytes| self.share.try_reserve_next(bytes))
    }

    /// Waits for a newer view, or until a progress notice is due.
    async fn wait(&mut self) -> Result<Option<Frame>, Status> {
        if self.progress.sent.is_none() {
            return Ok(self.notice());
        }
        tokio::select! {
            biased;
            changed = self.ticks.changed() => match changed {
                Ok(()) => Ok(None),
                Err(_) => Err(self.end(Ended::Stopping)),
            },
            () = self.watcher.ended() => Ok(None),
            () = self.progress.due() => Ok(self.notice()),
        }
    }

    fn notice(&self) -> Option<Frame> {
        self.cursor.progress(&self.permit.0.coordinator.view())
    }

    fn send(&mut self, frame: Frame) -> Bytes {
        let metrics = &self.permit.0.metrics;
        metrics.messages.inc();
        metrics.changes.inc_by(u64::try_from(frame.changes).unwrap_or(u64::MAX));
        metrics.bytes.inc_by(u64::try_from(frame.bytes.len()).unwrap_or(u64::MAX));
        self.progress.sent = Some(Instant::now());
        frame.bytes
    }

    fn end(&self, ended: Ended) -> Status {
        self.permit.0.metrics.ended.inc();
        self.permit.0.ending(ended)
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

/// Returns the status for a subscriber whose position was compacted.
pub(super) fn compacted(oldest: Revision) -> Status {
    let message = format!(
        "the requested changes are no longer in the history, which begins at revision {oldest}"
    );
    ErrorDetails::new(Reason::Compacted, message).with_oldest(oldest).into()
}
