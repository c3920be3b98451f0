//! Commits the results of an instance in the background, while the instance handles further messages.
//!
//! Invariants: one commit is in flight at a time, in the order of handling. A message is reported, and so sends its outputs
//! and is acknowledged, only after its own commit and all earlier ones.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use tokio::{
    sync::watch,
    time::{Instant, timeout},
};
use tokio_util::task::AbortOnDropHandle;

use super::{
    Area, SavedState,
    backlog::{Backlog, Done},
};
use crate::{
    message::Cause,
    process::{InstanceOptions, Pause, pause::Working},
};

/// A commit waits for more results until the instance has been idle for this long, and no longer than the maximum.
const IDLE: Duration = Duration::from_millis(1);
const LINGER_MAX: Duration = Duration::from_millis(25);

/// See the module. The lanes of an instance share one; its task ends with the last clone.
#[derive(Debug, Clone)]
pub(in crate::process) struct Committer {
    shared: watch::Sender<Shared>,
    pause: Arc<Pause>,
    _task: Arc<AbortOnDropHandle<()>>,
}

#[derive(Debug, Default)]
struct Shared {
    backlog: Backlog,
    /// Whether the instance has messages in hand.
    is_busy: bool,
    /// Makes a move wait for unreported results.
    working: Option<Working>,
}

impl Committer {
    /// None: the process keeps no state.
    pub(in crate::process) fn start(options: &InstanceOptions) -> Option<Self> {
        let (state, shared) = (options.state.clone()?, watch::Sender::default());
        let task =
            AbortOnDropHandle::new(tokio::spawn(run(options.clone(), state, shared.clone())));
        Some(Self { shared, pause: options.pause.clone(), _task: Arc::new(task) })
    }

    pub(in crate::process) fn set_busy(&self, is_busy: bool) {
        self.shared.send_if_modified(|it| {
            it.is_busy = is_busy;
            false
        });
    }

    /// Takes results over. Returns whether the instance must [`Self::flush`] before it goes on.
    pub(in crate::process) fn push(&self, lane: usize, done: &mut Vec<Done>) -> bool {
        let mut must_flush = false;
        self.shared.send_if_modified(|Shared { backlog, working, .. }| {
            let (before, count) = (backlog.ready(), done.len());
            backlog.push(lane, done);
            if count > 0 {
                working.get_or_insert_with(|| self.pause.hold());
            }
            must_flush = backlog.is_full() || backlog.has_refusal(lane);
            count > 0 && (before == 0 || backlog.is_due())
        });
        must_flush
    }

    /// Waits until the results of a lane are reported, or one is refused. Then returns why, that result, and the later ones of
    /// its key: the caller rolls them back.
    pub(in crate::process) async fn flush(&self, lane: usize) -> Option<(Cause, Vec<Done>)> {
        if self.shared.borrow().backlog.is_reported(lane) {
            return None;
        }
        self.shared.send_modify(|it| it.backlog.hurry());
        until(&self.shared, |it| it.is_reported(lane) || it.has_refusal(lane)).await;
        let mut refused = None;
        self.shared.send_if_modified(|it| {
            refused = it.backlog.take_refused(lane);
            it.working.take_if(|_| it.backlog.is_empty());
            refused.is_some()
        });
        refused
    }

    /// Waits until the cluster refuses a result of a lane.
    pub(in crate::process) async fn refusal(&self, lane: usize) {
        until(&self.shared, |it| it.has_refusal(lane)).await;
    }
}

async fn until(shared: &watch::Sender<Shared>, holds: impl Fn(&Backlog) -> bool) {
    // It cannot fail: this is the sender.
    let _ = shared.subscribe().wait_for(|it| holds(&it.backlog)).await;
}

async fn run(options: InstanceOptions, state: Arc<SavedState>, shared: watch::Sender<Shared>) {
    // Halved by a refusal, to find the message that causes it, or the size that the cluster's limits allow.
    let mut count_max = usize::MAX;
    loop {
        until(&shared, |it| it.ready() > 0).await;
        linger(&shared).await;
        let is_current = options.workers_are_current.load(Ordering::Relaxed);
        let (area, mut taken) = (if is_current { Area::Commits } else { Area::Marks }, Vec::new());
        shared.send_if_modified(|it| {
            taken = it.backlog.take(count_max, area);
            false
        });
        if taken.iter().any(|it| it.save.is_some())
            && let Err(error) = state.commit(&options.store, &taken, area).await
        {
            count_max = (taken.len() / 2).max(1);
            let why = format!("its key or state cannot be stored: {error}").into();
            shared.send_modify(|it| it.backlog.refuse(taken, why));
            continue;
        }
        count_max = count_max.saturating_add(count_max / 4 + 1);
        let lanes: Vec<_> = taken.iter().map(|it| it.lane).collect();
        report(&options, taken);
        shared.send_modify(|it| {
            it.backlog.reported(lanes);
            it.working.take_if(|_| it.backlog.is_empty());
        });
    }
}

/// Waits for more results: a key that changes many times is written once.
async fn linger(shared: &watch::Sender<Shared>) {
    let began = Instant::now();
    while began.elapsed() < LINGER_MAX {
        let before = shared.borrow().backlog.ready();
        let is_due = timeout(IDLE, until(shared, Backlog::is_due)).await.is_ok();
        let now = shared.borrow();
        if is_due || !now.is_busy && now.backlog.ready() == before {
            return;
        }
    }
}

/// Sends the outputs and answers of messages, which can then be acknowledged.
pub(in crate::process) fn report(options: &InstanceOptions, done: impl IntoIterator<Item = Done>) {
    options.flow.with(|flow| {
        for Done { work, sent, answer, .. } in done {
            if let Some(answer) = answer {
                flow.answer(options.process, work.ticket, answer);
            }
            flow.handled(options.process, work.ticket, Ok(sent));
        }
    });
}
