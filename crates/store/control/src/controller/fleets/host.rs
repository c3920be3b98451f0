//! The programs of a [`World`]. Each is the host of a real lifecycle, and only decides how its work ends.

use std::{cell::RefCell, collections::BTreeMap, rc::Rc, time::Duration};

use quorate_client::internal::{DetachedHolder, Directive, HolderOptions, Notice, Step, following};
use quorate_core::{
    Command, Epoch, Event, Name, PartitionId, Record, SessionId,
    internal::{policy::PolicyCommand, status::Report},
};
use quorate_proto::convert::{WatchEvent, WatchedChange};
use tokio::time::Instant;

use super::{
    agent::{Agent, LOAD_ERROR, SAVE_ERROR, STOP_MS},
    world::World,
};

/// The kinds of work, which run between different controllers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Work {
    Follow,
    /// Warm-ups and handoffs.
    Move,
    Load,
}

/// A running process.
#[derive(Debug, Clone)]
pub(super) struct Run {
    pub(super) session: SessionId,
    pub(super) started_ms: u64,
    pub(super) held: BTreeMap<PartitionId, Holding>,
    /// After it has announced a stop: when it is killed, and how long it then stays down.
    pub(super) stop: Option<(u64, Option<u64>)>,
    /// When it has caught up with each partition, as the standby since an epoch.
    pub(super) following: BTreeMap<(PartitionId, Epoch), u64>,
    /// When the request ends that runs in each partition.
    requests: BTreeMap<PartitionId, u64>,
    holder: Rc<RefCell<DetachedHolder>>,
    /// The holder's time at `started_ms`.
    origin: Instant,
    /// The directives that it has yet to answer, and when it began to work on each.
    open: BTreeMap<PartitionId, (Rc<Directive>, Option<u64>)>,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Holding {
    pub(super) is_served: bool,
    accepts_requests: bool,
    pub(super) granted_ms: u64,
}

impl Run {
    pub(super) fn new(worker: &Name, session: SessionId, agent: &Agent, now_ms: u64) -> Self {
        let options = HolderOptions {
            reports_loads: agent.loads_ms.is_some(),
            keeps_state: agent.keeps_state,
            force_stop_after: if agent.keeps_state { None } else { Some(Duration::ZERO) },
            stop_warm_up: agent.warms_ms.map(Duration::from_millis),
            ..HolderOptions::default()
        };
        Self {
            session,
            started_ms: now_ms,
            held: BTreeMap::new(),
            stop: None,
            following: BTreeMap::new(),
            requests: BTreeMap::new(),
            holder: Rc::new(DetachedHolder::new(worker.clone(), session, &options).into()),
            origin: Instant::now(),
            open: BTreeMap::new(),
        }
    }

    pub(super) fn begin_stop(&mut self, now_ms: u64, down_ms: Option<u64>) {
        self.stop = Some((now_ms + STOP_MS, down_ms));
        self.holder.borrow_mut().stop(Duration::from_millis(STOP_MS), self.now(now_ms));
    }

    /// Starts a request in each partition that accepts one.
    pub(super) fn begin_requests(&mut self, until_ms: u64) {
        for (id, holding) in &self.held {
            if holding.accepts_requests {
                self.requests.insert(id.clone(), until_ms);
            }
        }
    }

    pub(super) fn is_busy(&self, id: &PartitionId, now_ms: u64) -> bool {
        self.requests.get(id).is_some_and(|until_ms| now_ms < *until_ms)
    }

    fn end_requests(&mut self, now_ms: u64) {
        let now = self.now(now_ms);
        let lifecycle = &mut self.holder.borrow_mut().lifecycle;
        for (id, _) in self.requests.extract_if(.., |_, until_ms| *until_ms <= now_ms) {
            if let Some(epoch) = lifecycle.epoch_of(&id) {
                lifecycle.caught_up(&id, epoch, now);
            }
        }
    }

    fn now(&self, now_ms: u64) -> Instant {
        self.origin + Duration::from_millis(now_ms - self.started_ms)
    }

    fn take_directives(&mut self, now_ms: u64) {
        let now = self.now(now_ms);
        while let Some(directive) = self.holder.borrow_mut().directive(now) {
            let id = match &directive {
                Directive::Own(it, _, step) => {
                    let granted =
                        Holding { is_served: false, accepts_requests: false, granted_ms: now_ms };
                    let holding = self.held.entry(it.id().clone()).or_insert(granted);
                    holding.accepts_requests = *step == Step::Resume;
                    it.id().clone()
                }
                Directive::Prepare(it) => it.id().clone(),
                Directive::Cancel(it) => {
                    self.open.remove(it.id());
                    continue;
                }
                Directive::Suspend
                | Directive::Continue(_)
                | Directive::Resume
                | Directive::Restored(_) => {
                    unreachable!("its lease never runs out")
                }
            };
            self.open.insert(id, (Rc::new(directive), None));
        }
    }
}

impl World {
    /// Delivers an event to the workers that its records name.
    pub(super) fn deliver(&mut self, event: &Event) {
        let mut streams = BTreeMap::<&Name, Vec<WatchedChange>>::new();
        for change in &event.changes {
            let records = change.previous.iter().chain(&change.current);
            for worker in records.flat_map(|it| workers_of(&it.value)) {
                let stream = streams.entry(worker).or_default();
                if stream.last().is_none_or(|it| it.key != change.key) {
                    let key = change.key.clone();
                    stream.push(WatchedChange {
                        key,
                        current: change.current.clone(),
                        created: false,
                        previous: None,
                    });
                }
            }
        }
        for (worker, changes) in streams {
            let Some(run) = self.agents.get_mut(worker).and_then(|it| it.run.as_mut()) else {
                continue;
            };
            let event = WatchEvent::Changes {
                revision: event.revision,
                changes,
                origin: event.origin.clone(),
                time_ms: event.time_ms,
                previous_left_out: false,
            };
            run.holder.borrow_mut().observe(event, run.now(self.now_ms));
            run.take_directives(self.now_ms);
        }
    }

    /// Lets every program finish the work of this kind that is due.
    pub(super) fn work(&mut self, work: Work) {
        let mut busy = Vec::new();
        for (worker, agent) in &mut self.agents {
            let Some(run) = &mut agent.run else { continue };
            if work == Work::Follow {
                run.end_requests(self.now_ms);
                run.take_directives(self.now_ms);
            }
            if work == Work::Move || !run.open.is_empty() {
                busy.push(worker.clone());
            }
        }
        // They work concurrently, so none sees what another reports in this tick.
        for worker in &busy {
            while self.answer(worker, work) {}
        }
        busy.iter().for_each(|worker| self.notify(worker));
    }

    pub(super) fn end_stops(&mut self) {
        let has_stopped = |(name, agent): (&Name, &Agent)| {
            let run = agent.run.as_ref()?;
            let (until_ms, down_ms) = run.stop?;
            let is_killed = !agent.keeps_state && until_ms <= self.now_ms;
            let is_over = run.holder.borrow().lifecycle.is_finished() || is_killed;
            is_over.then(|| (name.clone(), down_ms))
        };
        for (worker, down_ms) in self.agents.iter().filter_map(has_stopped).collect::<Vec<_>>() {
            self.stop(&worker, down_ms);
        }
    }

    /// Returns whether the program has answered any directive.
    fn answer(&mut self, worker: &Name, work: Work) -> bool {
        let now_ms = self.now_ms;
        let agent = self.agents.get_mut(worker).unwrap();
        let Some(run) = agent.run.as_mut().filter(|it| !it.open.is_empty()) else { return false };
        let now = run.now(now_ms);
        let reports = agent.loads_ms.is_some();
        let open_before = run.open.len();
        let mut has_failed_load = false;

        run.open.retain(|id, (directive, began_ms)| {
            let lifecycle = &mut run.holder.borrow_mut().lifecycle;
            let is_unloadable = reports && (agent.cannot_load || self.unloadable.contains(id));
            let is_busy = run.requests.get(id).is_some_and(|until_ms| now_ms < *until_ms);
            match (&**directive, work) {
                (Directive::Prepare(it), _) => match (following(it), work) {
                    (Some(_), Work::Follow) if agent.cannot_load => {
                        lifecycle.preload_failed(id, LOAD_ERROR)
                    }
                    (Some(it), Work::Follow) => {
                        let ready_ms =
                            now_ms + agent.follows_ms.expect("it has declared that it can follow");
                        if now_ms < *run.following.entry((id.clone(), it.since)).or_insert(ready_ms)
                        {
                            return true;
                        }
                        lifecycle.prepared(id);
                    }
                    (None, Work::Move)
                        if Some(now_ms - *began_ms.get_or_insert(now_ms)) < agent.warms_ms =>
                    {
                        return true;
                    }
                    (None, Work::Move) if is_unloadable => lifecycle.preload_failed(id, LOAD_ERROR),
                    (None, Work::Move) => lifecycle.prepared(id),
                    _ => return true,
                },
                (Directive::Own(_, epoch, Step::Load), _) => {
                    let holding = run.held.get_mut(id).unwrap();
                    if work != Work::Load
                        || now_ms < holding.granted_ms + agent.loads_ms.unwrap_or(0)
                    {
                        return true;
                    } else if is_unloadable {
                        has_failed_load = true;
                        lifecycle.failed(id, *epoch, LOAD_ERROR, now);
                    } else {
                        holding.is_served = true;
                        holding.accepts_requests = true;
                        self.oracle.served(id);
                        lifecycle.loaded(id, *epoch, now);
                    }
                }
                (Directive::Own(_, epoch, step), Work::Move) if !agent.hangs => match step {
                    Step::Quiesce if is_busy => return true,
                    Step::Quiesce => lifecycle.quiesced(id, *epoch, now),
                    Step::Save { .. } if reports && agent.cannot_save => {
                        lifecycle.failed(id, *epoch, SAVE_ERROR, now)
                    }
                    Step::Save { is_forced: false } if is_busy => {
                        lifecycle.held_up(id, *epoch, now)
                    }
                    Step::Save { .. }
                        if now_ms < *began_ms.get_or_insert(now_ms) + agent.saves_ms =>
                    {
                        return true;
                    }
                    Step::GiveUp => lifecycle.failed(id, *epoch, SAVE_ERROR, now),
                    Step::Resume => {}
                    _ => assert!(lifecycle.stopped(id, *epoch, now)),
                },
                _ => return true,
            }
            false
        });

        // `loads_ms` covers all attempts of a load, so the holder's clock skips the pause between them.
        if has_failed_load {
            run.origin += Duration::from_millis(400);
        }
        let has_answered = run.open.len() < open_before;
        run.take_directives(now_ms);
        has_answered
    }

    /// Applies what a worker's lifecycle has to tell the cluster.
    fn notify(&mut self, worker: &Name) {
        let run = self.agents.get_mut(worker).unwrap().run.as_mut().unwrap();
        let session = run.session;
        let mut commands = Vec::new();
        let mut reports = Vec::new();
        for notice in run.holder.borrow_mut().notices() {
            match notice {
                Notice::Ready(id) => {
                    commands.push(Command::Policy(PolicyCommand::Ready(id, session)))
                }
                Notice::Release(it) => {
                    run.held.remove(it.id());
                    commands
                        .push(Command::ReleasePartition { id: it.id().clone(), epoch: it.epoch() });
                }
                Notice::GiveBack(it, error) => {
                    run.held.remove(it.id());
                    self.oracle.note_failure(it.id(), self.now_ms);
                    self.oracle.gave_back(
                        it.id(),
                        (worker, session),
                        self.unloadable.contains(it.id()),
                    );
                    reports.push((it.id().clone(), Report::Failed(it.epoch(), error)));
                }
                Notice::Report(id, report) => {
                    if matches!(report, Report::PreloadFailed(_)) {
                        self.oracle.failed.insert((id.clone(), session));
                    }
                    if matches!(report, Report::SaveFailed(..)) {
                        self.oracle.unsaved.insert(id.clone());
                        self.oracle.note_failure(&id, self.now_ms);
                    }
                    reports.push((id, report));
                }
            }
        }
        if !reports.is_empty() {
            commands.push(Command::Policy(PolicyCommand::Report(session, reports)));
        }
        for command in commands {
            self.apply(command);
        }
    }
}

fn workers_of(record: &Record) -> Vec<&Name> {
    match record {
        Record::Partition(it) => it.owner.iter().map(|it| &it.worker).chain(&it.target).collect(),
        Record::Replicas(it) => {
            it.standbys.iter().map(|it| &it.worker).chain(&it.owner).chain(&it.target).collect()
        }
        _ => Vec::new(),
    }
}
