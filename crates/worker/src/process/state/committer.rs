//! Commits the results of an instance in the background, while the instance handles further messages.
//!
//! Invariants: one commit is in flight at a time, in the order of handling. A message is reported, and so sends its outputs
//! and is acknowledged, only after its own commit and all earlier ones of its key.
//!
//! When a quota rejects a commit, the committer is *starved*. Results that free space then overtake
//! those of other keys and may use the quota's reserve, so timers and expiry free space for the
//! waiting results.

use std::{sync::Arc, time::Duration};

use quorate_client::{Error, Reason};
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};
use tokio_util::task::AbortOnDropHandle;

use super::{
    SavedState,
    backlog::{Backlog, Done},
};
use crate::{
    backoff::Backoff,
    message::Cause,
    problems::Retrying,
    process::{InstanceOptions, Pause, pause::Working},
};

/// A commit waits for more results until the instance has been idle for this long, and no longer than the maximum.
const IDLE: Duration = Duration::from_millis(1);
const LINGER_MAX: Duration = Duration::from_millis(25);
/// While starved: how often to poll for firings, how long downstream state has precedence, and the
/// maximum backoff.
const STARVED_POLL: Duration = Duration::from_millis(50);
const YIELD_MAX: Duration = Duration::from_secs(3);
const RETRY_MAX: Duration = Duration::from_secs(1);

/// A handle to an instance's background commit task. Its lanes share one; the task ends with the
/// last clone.
#[derive(Debug, Clone)]
pub(in crate::process) struct Committer {
    shared: watch::Sender<Shared>,
    pause: Arc<Pause>,
    _task: Arc<AbortOnDropHandle<()>>,
}

#[derive(Debug, Default)]
struct Shared {
    backlog: Backlog,
    /// Whether the instance is handling messages.
    is_busy: bool,
    /// Whether a quota has refused the last commit that needed space.
    is_starved: bool,
    /// Makes a move wait for unreported results.
    working: Option<Working>,
}

/// The outcome of a flush.
#[derive(Debug)]
pub(in crate::process) enum Flushed {
    /// The results of the lane are reported.
    Done,
    /// The results wait for a quota. The lane should handle the messages that its timers have
    /// queued.
    Starved,
    /// Why a result was refused, that result, and the later ones of its key. The caller rolls them back.
    Refused(Cause, Vec<Done>),
}

impl Committer {
    /// Starts the commit task. Returns `None` if the process keeps no state.
    pub(in crate::process) fn start(options: &InstanceOptions) -> Option<Self> {
        let (state, shared) = (options.state.clone()?, watch::Sender::default());
        let task = Task {
            options: options.clone(),
            state,
            shared: shared.clone(),
            count_max: usize::MAX,
            starved: None,
        };
        let task = AbortOnDropHandle::new(tokio::spawn(task.run()));
        Some(Self { shared, pause: options.pause.clone(), _task: Arc::new(task) })
    }

    pub(in crate::process) fn set_busy(&self, is_busy: bool) {
        self.shared.send_if_modified(|it| {
            it.is_busy = is_busy;
            false
        });
    }

    /// Queues results for commit. Returns whether the instance must [`Self::flush`] before it
    /// continues.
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

    /// Waits until a lane's results are reported, rejected, or blocked by a quota.
    pub(in crate::process) async fn flush(&self, lane: usize) -> Flushed {
        if self.shared.borrow().backlog.is_reported(lane) {
            return Flushed::Done;
        }
        self.shared.send_modify(|it| it.backlog.hurry());
        let has_ended = |it: &Backlog| it.is_reported(lane) || it.has_refusal(lane);
        while timeout(STARVED_POLL, until(&self.shared, has_ended)).await.is_err() {
            if self.shared.borrow().is_starved {
                return Flushed::Starved;
            }
        }
        let mut refused = None;
        self.shared.send_if_modified(|it| {
            refused = it.backlog.take_refused(lane);
            it.working.take_if(|_| it.backlog.is_empty());
            refused.is_some()
        });
        refused.map_or(Flushed::Done, |(why, results)| Flushed::Refused(why, results))
    }

    /// Waits until the cluster refuses a result of a lane.
    pub(in crate::process) async fn refusal(&self, lane: usize) {
        until(&self.shared, |it| it.has_refusal(lane)).await;
    }
}

async fn until(shared: &watch::Sender<Shared>, holds: impl Fn(&Backlog) -> bool) {
    // Cannot fail: `shared` is the sender.
    let _ = shared.subscribe().wait_for(|it| holds(&it.backlog)).await;
}

/// The task of a committer.
struct Task {
    options: InstanceOptions,
    state: Arc<SavedState>,
    shared: watch::Sender<Shared>,
    /// Maximum number of results per commit. Halved after a rejection, to isolate the offending
    /// message or find the size that the cluster's limits allow.
    count_max: usize,
    /// `None` unless a quota is blocking commits.
    starved: Option<Starved>,
}

struct Starved {
    retrying: Retrying,
    backoff: Backoff,
    /// Like [`Task::count_max`], for results that free space.
    freeing_max: usize,
    /// When a result that needs space was tried last.
    tried_at: Instant,
    /// Lets timers fire during a drain.
    _starved: Option<Arc<()>>,
}

impl Task {
    async fn run(mut self) {
        loop {
            until(&self.shared, |it| it.ready() > 0).await;
            linger(&self.shared).await;
            let mut freeing = 0;
            if let Some(starved) = &self.starved {
                self.shared.send_if_modified(|it| {
                    freeing = it.backlog.prioritize().min(starved.freeing_max);
                    false
                });
                // Downstream state gets freed space first: it must take the outputs of firings before those can be deleted.
                let InstanceOptions { flow, process, .. } = &self.options;
                if freeing == 0
                    && starved.tried_at.elapsed() < YIELD_MAX
                    && flow.with(|flow| flow.has_unfinished_outputs(*process))
                {
                    sleep(STARVED_POLL).await;
                    continue;
                }
            }
            self.commit(freeing).await;
        }
    }

    /// Commits the oldest results. If `freeing` is above 0, commits at most that many, using the
    /// quota's reserve.
    async fn commit(&mut self, freeing: usize) {
        let mut taken = Vec::new();
        self.shared.send_if_modified(|it| {
            taken = it.backlog.take(if freeing > 0 { freeing } else { self.count_max });
            false
        });
        if taken.iter().any(|it| it.save.is_some())
            && let Err(error) =
                self.state.commit(&self.options.store.with_reserve(freeing > 0), &taken).await
        {
            return self.refused(taken, freeing > 0, &error).await;
        }
        let lanes: Vec<_> = taken.iter().map(|it| it.lane).collect();
        report(&self.options, taken);
        self.shared.send_modify(|it| {
            it.backlog.reported(lanes);
            it.working.take_if(|_| it.backlog.is_empty());
            it.is_starved &= freeing > 0 && !it.backlog.is_empty();
            if self.starved.take_if(|_| !it.is_starved).is_some() {
                self.count_max = usize::MAX;
            }
        });
        if freeing == 0 {
            self.count_max = self.count_max.saturating_add(self.count_max / 4 + 1);
        }
    }

    async fn refused(&mut self, taken: Vec<Done>, is_freeing: bool, error: &Error) {
        let (half, is_quota) = (taken.len() / 2, error.reason() == Some(Reason::QuotaExceeded));
        let why = (!is_quota).then(|| format!("its key or state cannot be stored: {error}").into());
        self.shared.send_modify(|it| {
            it.backlog.refuse(taken, why);
            it.is_starved |= is_quota;
        });
        match &mut self.starved {
            Some(starved) if is_freeing => {
                starved.freeing_max = if half > 0 { half } else { usize::MAX }
            }
            _ => self.count_max = half.max(1),
        }
        if !is_quota {
            return;
        }
        let starved = self.starved.get_or_insert_with(|| Starved {
            retrying: Retrying::default(),
            backoff: Backoff::up_to(RETRY_MAX),
            freeing_max: usize::MAX,
            tried_at: Instant::now(),
            _starved: self.options.flow.with(|flow| flow.starve(self.options.process)),
        });
        if half == 0 {
            starved
                .retrying
                .failed(&self.options.store.problems, format!("cannot write its state: {error}"));
            self.state.sweep(&self.options.store).await;
            starved.backoff.wait().await;
            starved.tried_at = Instant::now();
        }
    }
}

/// Waits for more results (group commit), so that a key that changes many times is written once.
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

/// Sends the outputs and responses of messages, which can then be acknowledged.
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
