//! Makes faults, one at a time or several, and heals them.
//!
//! Owns the faults at work while a run lasts. Invariant: when it returns, by time, by interruption
//! or by a coordinator's own death, no fault is left. Must not know the workload.

pub(crate) mod ability;
pub(crate) mod aim;
pub(crate) mod bootstrap;
mod cpu;
mod dead_link;
mod drive;
pub(crate) mod fault;
mod hold;
mod kinds;
mod links;
mod members;
pub(crate) mod moves;
mod replication;
mod scenarios;
pub(crate) mod schedule;
pub(crate) mod topology;
pub(crate) mod world;

use std::{sync::Arc, time::Duration};

use anyhow::Context;
use quorate_core::MemberId;
use tokio::{
    task::JoinSet,
    time::{Instant, sleep_until},
};
use tokio_util::sync::CancellationToken;

use crate::{
    check::{coverage::Tracker, progress},
    history::What,
};
use drive::Fault;
use fault::FaultClass;
use schedule::Schedule;
use world::{LOOK_EVERY, Span, World};

/// So often a mixed run has a moment without faults.
const REST_EVERY: Duration = Duration::from_secs(30);

/// How long after `--time` faults are still repeated, to gather missing evidence.
const EXTENSION_MAX: Duration = Duration::from_secs(60);

/// How long the first fault waits for each kind of work to succeed. After such a time without any
/// success, more faults add no evidence.
pub(crate) const WORK_WITHIN: Duration = Duration::from_secs(20);

/// Everything a nemesis works with.
pub(crate) struct Nemesis {
    /// What faults work with.
    pub(crate) world: Arc<World>,
    /// What comes when.
    pub(crate) schedule: Schedule,
    /// How many faults may be at work at once.
    pub(crate) at_once: usize,
    /// Whether the user's program is tested.
    pub(crate) is_of_program: bool,
}

/// How the time of faults ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Ended {
    /// The time was up.
    InTime,
    /// From outside.
    Interrupted,
    /// A coordinator ended by itself.
    Crashed,
}

/// The faults at work.
struct AtWork {
    tasks: JoinSet<(FaultClass, anyhow::Result<()>)>,
    classes: Vec<FaultClass>,
    halt: CancellationToken,
    abandon: CancellationToken,
}

impl Nemesis {
    /// Makes faults until the time is up, and longer while evidence is missing; heals everything.
    pub(crate) async fn run(
        &mut self,
        until: Instant,
        stop: &CancellationToken,
    ) -> anyhow::Result<Ended> {
        let mut at_work = AtWork::new();
        let ended = self.make(&mut at_work, until, stop).await;
        if !matches!(ended, Ok(Ended::InTime)) {
            at_work.abandon.cancel();
        }
        at_work.halt.cancel();
        let healed = self.drain(&mut at_work, stop).await;
        let mut ended = ended?;
        healed?;
        if ended == Ended::InTime {
            ended = self.extend(until + EXTENSION_MAX, stop).await?;
        }
        self.world.cluster.start_missing()?;
        Ok(if self.world.look() { Ended::Crashed } else { ended })
    }

    /// Notes processes that ended by themselves.
    pub(crate) fn look(&self) -> bool {
        self.world.look()
    }

    async fn make(
        &mut self,
        at_work: &mut AtWork,
        until: Instant,
        stop: &CancellationToken,
    ) -> anyhow::Result<Ended> {
        let mut rest = Instant::now() + REST_EVERY;
        // The user's program has been waited for already.
        let mut is_first = !self.is_of_program;
        loop {
            let calm = Instant::now() + self.schedule.calm();
            if let Some(ended) = self.wait(calm, until, stop).await {
                return Ok(ended);
            }
            let resting = self.at_once > 1 && Instant::now() > rest;
            let room = if resting { 1 } else { self.at_once };
            while at_work.classes.len() >= room {
                if let Some(ended) = self.wait_for_one(at_work, until, stop).await? {
                    return Ok(ended);
                }
            }
            if resting {
                rest = Instant::now() + REST_EVERY;
                continue;
            }
            if std::mem::take(&mut is_first) {
                // By now the clients have tried each kind of their work.
                stop.run_until_cancelled(
                    self.world.until(WORK_WITHIN, |it| it.activity.is_working()),
                )
                .await;
            }
            if at_work.classes.is_empty() {
                // A fault that is meant for the leader would otherwise hit a random member.
                self.world.await_leader(stop).await;
            }
            self.begin_next(at_work);
            // One at a time: the calm comes after it, not during it.
            if self.at_once == 1
                && let Some(ended) = self.wait_for_one(at_work, until, stop).await?
            {
                return Ok(ended);
            }
        }
    }

    /// Makes one whole fault after the other, while one is needed.
    async fn extend(&mut self, until: Instant, stop: &CancellationToken) -> anyhow::Result<Ended> {
        let mut is_first = true;
        while (Instant::now() < until || self.schedule.has_required()) && self.needs_fault() {
            let calm = Instant::now() + self.schedule.calm();
            if let Some(ended) = self.wait(calm, calm, stop).await.filter(|it| *it != Ended::InTime)
            {
                return Ok(ended);
            }
            // The effects of the last fault may have shown meanwhile.
            if !self.needs_fault() {
                break;
            }
            if !self.schedule.has_required() {
                for class in self.world.tracked(Tracker::uncovered_classes) {
                    self.schedule.require(class);
                }
            }
            if std::mem::take(&mut is_first) {
                eprintln!(
                    "--time is over; the run continues until it has made the faults that it needs"
                );
            }
            self.world.await_leader(stop).await;
            let mut at_work = AtWork::new();
            at_work.halt = at_work.abandon.clone();
            self.begin_next(&mut at_work);
            self.drain(&mut at_work, stop).await?;
        }
        Ok(if stop.is_cancelled() { Ended::Interrupted } else { Ended::InTime })
    }

    fn needs_fault(&self) -> bool {
        let recently =
            self.world.recorder.now().minus(WORK_WITHIN + self.world.tracked(Tracker::load_time));
        let is_futile = self.world.tracked(|it| {
            it.has_stopped()
                || (!it.activity.kinds.is_empty() && it.activity.last_success() < Some(recently))
        });
        // Aimed faults take an unknown time, so --time alone may not reach the minimums.
        let is_short = self.is_of_program && self.world.recorder.with_lines(progress::lacks_faults);
        !is_futile
            && (is_short
                || self.schedule.has_required()
                || !self.world.tracked(Tracker::uncovered_classes).is_empty())
    }

    fn begin_next(&mut self, at_work: &mut AtWork) {
        let is_required = self.schedule.has_required();
        let leader = self.world.monitor.leader();
        let Some(injection) = self.schedule.next(leader, &at_work.classes) else { return };
        let class = injection.kind.class();
        at_work.classes.push(class);
        let span = Span {
            until: Instant::now() + injection.stays,
            halt: if is_required { at_work.abandon.clone() } else { at_work.halt.clone() },
            abandon: at_work.abandon.clone(),
        };
        let kind = injection.kind;
        let id = self.world.next_fault();
        let fault = Fault { id, injection, world: self.world.clone(), span, bootstrap: false };
        at_work.tasks.spawn(async move { (class, fault.run().await.context(kind.to_string())) });
    }

    /// Waits until a fault is over, or until the run is.
    async fn wait_for_one(
        &self,
        at_work: &mut AtWork,
        until: Instant,
        stop: &CancellationToken,
    ) -> anyhow::Result<Option<Ended>> {
        tokio::select! {
            joined = at_work.tasks.join_next() => self.over(at_work, joined)?,
            ended = self.wait(until, until, stop) => return Ok(ended),
        }
        Ok(None)
    }

    /// Waits until every fault is over.
    async fn drain(&self, at_work: &mut AtWork, stop: &CancellationToken) -> anyhow::Result<()> {
        let mut failed = Ok(());
        while !at_work.classes.is_empty() {
            tokio::select! {
                joined = at_work.tasks.join_next() => {
                    failed = failed.and(self.over(at_work, joined));
                }
                () = stop.cancelled(), if !at_work.abandon.is_cancelled() => {
                    at_work.abandon.cancel();
                }
                () = sleep_until(Instant::now() + LOOK_EVERY) => {
                    self.look();
                }
            }
        }
        failed
    }

    fn over(
        &self,
        at_work: &mut AtWork,
        joined: Option<Result<(FaultClass, anyhow::Result<()>), tokio::task::JoinError>>,
    ) -> anyhow::Result<()> {
        let Some(joined) = joined else {
            at_work.classes.clear();
            return Ok(());
        };
        let (class, done) = joined.context("a fault")?;
        at_work.classes.retain(|other| *other != class);
        if at_work.classes.is_empty() {
            self.world.recorder.add(What::Heal);
        }
        done
    }

    /// Waits for a time, at most until the end of the run; tells when the run is over.
    async fn wait(&self, time: Instant, until: Instant, stop: &CancellationToken) -> Option<Ended> {
        loop {
            if stop.is_cancelled() {
                return Some(Ended::Interrupted);
            }
            if self.look() {
                return Some(Ended::Crashed);
            }
            let now = Instant::now();
            if now >= until {
                return Some(Ended::InTime);
            }
            if now >= time {
                return None;
            }
            tokio::select! {
                () = sleep_until(time.min(until).min(now + LOOK_EVERY)) => {}
                () = stop.cancelled() => {}
            }
        }
    }
}

impl AtWork {
    fn new() -> Self {
        Self {
            tasks: JoinSet::new(),
            classes: Vec::new(),
            halt: CancellationToken::new(),
            abandon: CancellationToken::new(),
        }
    }
}

/// The host that is spare in a cluster of so many.
pub(crate) fn spare(nodes: u64) -> MemberId {
    MemberId(nodes + 1)
}
