//! The tasks of one process on this worker.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use futures::{FutureExt as _, future::BoxFuture};
use quorate_client::{Client, OwnedPartition};
use quorate_core::{
    PartitionId, SessionId,
    internal::timing::QUICK_MS,
    internal::{Shard, lease::Units},
};
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};
use tokio_util::task::{AbortOnDropHandle, TaskTracker};

use super::{
    WorkerLimits,
    callers::{Callers, Recorder},
    throughput::Sample,
    undelivered::Undelivered,
};
use crate::{
    command::STOP_GRACE,
    components::Component,
    control_groups::ControlGroups,
    directory::{Placement, Setup},
    failed::DeadLetterQueue,
    flow::{ProcessId, ProcessName, ProcessStats},
    problems::{ProblemKind, Problems, ProcessProblems},
    process::{InstanceOptions, Pause, ProcessContext, Startup, StateHandle, Watchdog, supervise},
    shared_flow::SharedFlow,
    source::{self, SourceOptions},
    store::{Fence, ProcessStore},
};

const HOT_KEY_CHECKS: u32 = 5;

/// The context shared by all processes of a worker.
#[derive(Debug, Clone)]
pub(super) struct WorkerContext {
    pub(super) client: Client,
    pub(super) session: SessionId,
    pub(super) flow: SharedFlow,
    pub(super) problems: Problems,
    pub(super) limits: WorkerLimits,
    pub(super) watchdog: Watchdog,

    /// How long the worker's lease on its partitions lasts after a keep-alive.
    pub(super) session_ttl: Duration,
    /// The control groups that limit commands, if configured.
    pub(super) groups: Option<Arc<ControlGroups>>,
    /// The environment variables that commands do not inherit.
    pub(super) secret_variables: Arc<[String]>,
}

impl WorkerContext {
    fn context(
        &self,
        name: ProcessName,
        setup: &Setup,
        partition: watch::Receiver<OwnedPartition>,
        (units, kill_at): (&Units, watch::Receiver<Option<Instant>>),
    ) -> ProcessContext {
        ProcessContext {
            problems: self.problems.of_process(name.clone()),
            startup: Arc::default(),
            name: name.logical(),
            stored_name: name,
            config: Arc::new(setup.config.clone()),
            partition,
            tasks: TaskTracker::new(),
            session_ttl: self.session_ttl,
            groups: self.groups.clone(),
            units: Arc::new(units.clone()),
            secret_variables: self.secret_variables.clone(),
            kill_at,
            message_bytes_max: self.limits.emitted_bytes_max(),
            security: self.client.security().clone(),
        }
    }

    fn store(&self, context: &ProcessContext) -> ProcessStore {
        let ProcessContext { stored_name: name, problems, partition, .. } = context.clone();
        ProcessStore {
            client: self.client.clone(),
            name,
            problems,
            fence: Fence::Partition(partition),
            session: self.session,
            uses_reserve: false,
        }
    }

    /// Runs the instances of a process, or its source.
    fn spawn(
        &self,
        running: &mut Running,
        kind: Component,
        context: ProcessContext,
        alive: watch::Sender<()>,
    ) -> AbortOnDropHandle<()> {
        let (store, flow, process) = (self.store(&context), self.flow.clone(), running.id);
        let (placement, max) = (running.placement.subscribe(), self.limits.failed_messages_max);
        let failed = Arc::new(DeadLetterQueue::new(store.clone(), placement.clone(), max));
        let shard = Shard::of(&running.name.process);
        let undelivered = Undelivered { flow: flow.clone(), process, failed: failed.clone() };
        let undelivered = undelivered.run(running.is_source);
        let mut recorder = None;
        if !running.is_source {
            let (callers, requests) = Callers::new();
            running.callers = Some(callers);
            recorder = Some(Recorder::new(&store, flow.clone(), process).run(requests));
        }
        let work = match kind {
            Component::Process(maker) => supervise(InstanceOptions {
                store,
                flow,
                process,
                context,
                placement,
                number: 0,
                maker,
                state: None,
                state_handle: running.state.clone(),
                state_ttl: running.setup.state_ttl,
                batches: Arc::default(),
                failed,
                busy_us: running.busy_us.clone(),
                attempts_max: running.setup.attempts.unwrap_or(self.limits.attempts_max),
                timeout: running.setup.timeout,
                watchdog: self.watchdog.clone(),
                pause: running.pause.clone(),
            })
            .boxed(),
            Component::Source(_) if shard.index > 0 => {
                context.startup.loaded();
                let idle = idle(context.problems, running.stop.subscribe(), placement);
                running.state.hold.clone().run_until_cancelled_owned(idle).map(drop).boxed()
            }
            Component::Source(maker) => source::run(SourceOptions {
                store,
                failed,
                placement,
                flow,
                process,
                context,
                maker,
                stop: running.stop.subscribe(),
                hold: running.state.hold.clone(),
                held_us: running.held_us.clone(),
            })
            .boxed(),
        };
        AbortOnDropHandle::new(tokio::spawn(async move {
            let _undelivered = AbortOnDropHandle::new(tokio::spawn(undelivered));
            let _recorder = recorder.map(|recorder| AbortOnDropHandle::new(tokio::spawn(recorder)));
            work.await;
            drop(alive);
        }))
    }
}

/// Runs a source's surplus shard, which only raises an alert: a source has one offset, so only its
/// first shard reads. Coordinators cannot reject this, since they do not know components.
async fn idle(
    problems: ProcessProblems,
    mut stop: watch::Receiver<bool>,
    mut placement: watch::Receiver<Placement>,
) {
    loop {
        let text = "a source cannot be sharded, and only its first shard reads; put shards on the next process instead";
        problems.note(ProblemKind::Source, text);
        tokio::select! {
            () = sleep(Duration::from_secs(5)) => {}
            _ = stop.changed() => return,
            changed = placement.changed() => if changed.is_err() {
                return;
            },
        }
    }
}

/// A handle to the tasks of a running process. Dropping it aborts them.
#[derive(Debug)]
pub(super) struct Running {
    pub(super) id: ProcessId,
    pub(super) name: ProcessName,
    pub(super) pause: Arc<Pause>,
    pub(super) state: Arc<StateHandle>,
    pub(super) startup: Arc<Startup>,
    /// `None` for a source, which takes no messages.
    pub(super) callers: Option<Callers>,
    pub(super) setup: Setup,
    pub(super) problems: ProcessProblems,
    /// Since when the process has had messages for a receiver without an open edge.
    pub(super) unreachable_since: Option<Instant>,
    started_at: Instant,
    /// Overrides when its commands are killed after a stop.
    pub(super) kill_at: watch::Sender<Option<Instant>>,
    /// Since when no instance that was removed runs any more. Its command may, for its grace.
    surplus_until: Option<Instant>,
    /// The key of most queued messages, and the number of consecutive checks that found it.
    hot_key: Option<(Bytes, u32)>,
    partition: watch::Sender<OwnedPartition>,
    placement: watch::Sender<Placement>,
    /// Set to true to stop a source from submitting more messages.
    stop: watch::Sender<bool>,
    pub(super) is_source: bool,
    /// Whether it is being drained for the release of its partition. It then cannot continue in another.
    pub(super) is_leaving: bool,
    /// Whether the process runs OS commands.
    pub(super) is_command: bool,
    task: Option<AbortOnDropHandle<()>>,
    /// Tasks, such as those of commands, that must end before the process counts as stopped.
    tasks: TaskTracker,
    /// Closed when `task` has ended.
    pub(super) ended: watch::Receiver<()>,
    /// The total busy time of all instances, in microseconds.
    busy_us: Arc<AtomicU64>,
    /// For a source: the total time that it was blocked by backpressure, in microseconds.
    held_us: Arc<AtomicU64>,
    /// The value of `busy_us` at the last `take_busy_us`.
    reported_us: u64,
}

impl Running {
    /// Spawns the tasks of a process that has been started in the flow.
    pub(super) fn start(
        surroundings: &WorkerContext,
        id: ProcessId,
        name: ProcessName,
        (setup, kind): (Setup, &Component),
        (partition, units): (OwnedPartition, &Units),
        placement: Placement,
    ) -> Self {
        let (partition, (alive, ended)) = (watch::Sender::new(partition), watch::channel(()));
        let kill_at = watch::Sender::new(None);
        let context = surroundings.context(
            name.clone(),
            &setup,
            partition.subscribe(),
            (units, kill_at.subscribe()),
        );
        let mut running = Self {
            id,
            name,
            pause: Arc::default(),
            state: Arc::default(),
            setup,
            startup: context.startup.clone(),
            callers: None,
            problems: context.problems.clone(),
            unreachable_since: None,
            started_at: Instant::now(),
            kill_at,
            surplus_until: None,
            hot_key: None,
            partition,
            placement: watch::Sender::new(placement),
            stop: watch::Sender::new(false),
            is_source: matches!(kind, Component::Source(_)),
            is_leaving: false,
            is_command: matches!(kind, Component::Process(maker) if maker.is_command),
            task: None,
            tasks: context.tasks.clone(),
            ended,
            busy_us: Arc::default(),
            held_us: Arc::default(),
            reported_us: 0,
        };
        running.task = Some(surroundings.spawn(&mut running, kind.clone(), context, alive));
        running
    }

    /// Returns whether the process's task has exited unexpectedly.
    pub(super) fn has_crashed(&self) -> bool {
        let is_held = self.is_source && self.state.hold.is_cancelled();
        self.ended.has_changed().is_err() && !*self.stop.borrow() && !is_held
    }

    /// Returns whether the process has read its state, and has not failed to start in the time that a waiting message takes to arrive.
    pub(super) fn has_run_quietly(&self) -> bool {
        let has_waited = self.started_at.elapsed() >= Duration::from_millis(QUICK_MS);
        has_waited && self.startup.is_loaded() && !self.startup.has_failed()
    }

    /// Publishes the current partition, epoch and placement to the process's tasks.
    pub(super) fn update(&mut self, partition: &OwnedPartition, placement: Placement) {
        if placement.instances < self.instances() {
            self.surplus_until = Some(Instant::now());
        }
        self.partition.send_if_modified(|known| {
            let differs = (known.id(), known.epoch()) != (partition.id(), partition.epoch());
            if differs {
                known.clone_from(partition);
            }
            differs
        });
        self.placement.send_if_modified(|known| std::mem::replace(known, placement) != *known);
    }

    /// Returns whether instances that were removed, or their commands, may still run.
    pub(super) fn has_surplus(&self) -> bool {
        self.surplus_until.is_some()
    }

    /// Notes when the removed instances have ended, and the grace of their commands after that. Called every second.
    pub(super) fn check_surplus(&mut self, interval: Duration) {
        let now = Instant::now();
        let is_left = self.state.instances.load(Ordering::Relaxed) > self.instances();
        let grace = if self.is_command { STOP_GRACE } else { Duration::ZERO };
        self.surplus_until = self
            .surplus_until
            .map(|at| if is_left { now + interval } else { at })
            .filter(|at| now < *at + interval + grace);
    }

    /// Returns whether the process can go on in this partition with the units that it has started with.
    pub(super) fn has_units_of(&self, partition: &OwnedPartition) -> bool {
        self.partition.borrow().all_units() == partition.all_units()
    }

    pub(super) fn partition(&self) -> PartitionId {
        self.partition.borrow().id().clone()
    }

    pub(super) fn follow_partition(&self) -> watch::Receiver<OwnedPartition> {
        self.partition.subscribe()
    }

    /// Stops a source from submitting more messages.
    pub(super) fn stop_source(&self) {
        self.stop.send_replace(true);
    }

    /// Stops whatever originates messages here: the source, or timers and callers. The future waits
    /// until their messages are finished.
    pub(super) fn quiesce(
        &self,
        worker: &WorkerContext,
        is_drained: bool,
    ) -> BoxFuture<'static, ()> {
        self.state.hold.cancel();
        let Some(callers) = self.callers.clone() else {
            let mut ended = self.ended.clone();
            return async move { while ended.changed().await.is_ok() {} }.boxed();
        };

        let flow = worker.flow.clone();
        let state = self.state.clone();
        let id = self.id;
        let quiet = async move {
            if !is_drained {
                callers.redelivered().await;
            }
            while !flow.with(|flow| flow.hold_callers(id)) {
                sleep(Duration::from_millis(10)).await;
            }
            callers.flush().await;
            state.quiet.cancelled().await;
        };
        quiet.boxed()
    }

    /// Reports a key that has dominated the queue for several checks in a row. Called every second.
    pub(super) fn check_for_hot_key(&mut self, flow: &SharedFlow) {
        let found = flow.with(|flow| flow.hot_key(self.id));
        let count =
            self.hot_key.take().filter(|(key, _)| found.as_ref() == Some(key)).map_or(0, |it| it.1);
        self.hot_key = found.map(|key| (key, count.saturating_add(1)));
        let hot = self.hot_key.as_ref().filter(|(_, count)| *count >= HOT_KEY_CHECKS);
        let text = hot.map(|(key, _)| match &key[..key.len().min(100)] {
            [] => "no key".to_owned(),
            key => format!("the key {:?}", String::from_utf8_lossy(key)),
        });
        self.problems.set_status("hot_key", text);
    }

    /// Returns the busy time since the last call, in microseconds, summed over the instances.
    pub(super) fn take_busy_us(&mut self) -> u64 {
        let all = self.busy_us.load(Ordering::Relaxed);
        all - std::mem::replace(&mut self.reported_us, all)
    }

    /// Returns the live counter of the total busy time, in microseconds.
    pub(super) fn busy_us(&self) -> Arc<AtomicU64> {
        self.busy_us.clone()
    }

    /// Returns a snapshot of the process's counters.
    pub(super) fn sample(&self, stats: ProcessStats) -> Sample {
        let held_us = self.is_source.then(|| self.held_us.load(Ordering::Relaxed));
        Sample {
            partition: self.partition(),
            instances: u32::try_from(self.instances()).unwrap_or(u32::MAX),
            busy_us: self.busy_us.load(Ordering::Relaxed),
            held_us,
            stats,
        }
    }

    pub(super) fn instances(&self) -> usize {
        self.placement.borrow().instances
    }

    /// Stops the tasks, and waits until all have ended.
    pub(super) async fn end(self) {
        let Self { task, tasks, placement, .. } = self;
        drop(placement);
        if let Some(task) = task {
            // The task's result does not matter.
            let _ = task.await;
        }
        tasks.close();
        tasks.wait().await;
    }
}
