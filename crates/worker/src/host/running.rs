//! The tasks of one process on this worker.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use futures::{FutureExt as _, future::BoxFuture};
use quorate_client::{Client, OwnedPartition};
use quorate_core::{PartitionId, SessionId, internal::Shard};
use tokio::{
    sync::watch,
    time::{Instant, sleep, sleep_until},
};
use tokio_util::task::{AbortOnDropHandle, TaskTracker};

use super::{WorkerLimits, throughput::Sample, undelivered::Undelivered};
use crate::{
    components::Component,
    control_groups::ControlGroups,
    directory::{Placement, Setup},
    failed::DeadLetterQueue,
    flow::{ProcessId, ProcessName, ProcessStats},
    problems::{ProblemKind, Problems, ProcessProblems},
    process::{InstanceOptions, Pause, ProcessContext, StateHandle, Watchdog, supervise},
    shared_flow::SharedFlow,
    source::{self, SourceOptions},
    store::{Fence, ProcessStore},
};

/// For this long after its start, a draining process takes messages from callers: they redeliver what its last run left.
const REDELIVERY_MAX: Duration = Duration::from_secs(2);
const HOT_KEY_LOOKS: u32 = 5;

/// What every process of a worker uses.
#[derive(Debug, Clone)]
pub(super) struct Surroundings {
    pub(super) client: Client,
    pub(super) session: SessionId,
    pub(super) flow: SharedFlow,
    pub(super) problems: Problems,
    pub(super) limits: WorkerLimits,
    pub(super) watchdog: Watchdog,
    /// Whether the cluster is known to have no worker of release 0.1.
    pub(super) workers_are_current: Arc<AtomicBool>,
    /// How long partitions stay the worker's after a sign of life.
    pub(super) session_ttl: Duration,
    /// What limits commands. None: nothing.
    pub(super) groups: Option<Arc<ControlGroups>>,
}

impl Surroundings {
    fn context(
        &self,
        name: ProcessName,
        setup: &Setup,
        partition: watch::Receiver<OwnedPartition>,
    ) -> ProcessContext {
        ProcessContext {
            problems: self.problems.of_process(name.clone()),
            name: name.logical(),
            stored_name: name,
            config: Arc::new(setup.config.clone()),
            partition,
            tasks: TaskTracker::new(),
            session_ttl: self.session_ttl,
            groups: self.groups.clone(),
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
        running: &Running,
        kind: Component,
        context: ProcessContext,
        alive: watch::Sender<()>,
    ) -> AbortOnDropHandle<()> {
        let (store, flow, process) = (self.store(&context), self.flow.clone(), running.id);
        let (placement, max) = (running.placement.subscribe(), self.limits.failed_messages_max);
        let failed = Arc::new(DeadLetterQueue::new(store.clone(), placement.clone(), max));
        let (problems, shard) = (context.problems.clone(), Shard::of(&running.name.process));
        let undelivered =
            Undelivered { flow: flow.clone(), process, failed: failed.clone(), problems };
        let undelivered = undelivered.run(running.is_source);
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
                workers_are_current: self.workers_are_current.clone(),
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
            work.await;
            drop(alive);
        }))
    }
}

/// A source has one offset, so only its first shard reads. Coordinators cannot refuse this: they do not know components.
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

/// See the module. When it is dropped the tasks end.
#[derive(Debug)]
pub(super) struct Running {
    pub(super) id: ProcessId,
    pub(super) name: ProcessName,
    pub(super) pause: Arc<Pause>,
    pub(super) state: Arc<StateHandle>,
    pub(super) setup: Setup,
    pub(super) problems: ProcessProblems,
    /// Since when it has messages for a receiver to which no edge is open.
    pub(super) unreachable_since: Option<Instant>,
    started_at: Instant,
    /// The key of most waiting messages, and at how many looks in a row.
    hot_key: Option<(Bytes, u32)>,
    partition: watch::Sender<OwnedPartition>,
    placement: watch::Sender<Placement>,
    /// True: a source is to hand in nothing more.
    stop: watch::Sender<bool>,
    pub(super) is_source: bool,
    /// Whether commands do its work.
    pub(super) is_command: bool,
    task: Option<AbortOnDropHandle<()>>,
    /// What must have ended before the process has: its commands.
    tasks: TaskTracker,
    /// Closed when its task has ended.
    pub(super) ended: watch::Receiver<()>,
    /// How long its instances were busy, in microseconds.
    busy_us: Arc<AtomicU64>,
    /// How long it had something to hand in and no room for it, if it is a source.
    held_us: Arc<AtomicU64>,
    /// How much of that was asked for.
    told_us: u64,
}

impl Running {
    /// Starts the tasks of a process that has begun in the flow.
    pub(super) fn start(
        surroundings: &Surroundings,
        id: ProcessId,
        name: ProcessName,
        (setup, kind): (Setup, &Component),
        partition: OwnedPartition,
        placement: Placement,
    ) -> Self {
        let (partition, (alive, ended)) = (watch::Sender::new(partition), watch::channel(()));
        let context = surroundings.context(name.clone(), &setup, partition.subscribe());
        let mut running = Self {
            id,
            name,
            pause: Arc::default(),
            state: Arc::default(),
            setup,
            problems: context.problems.clone(),
            unreachable_since: None,
            started_at: Instant::now(),
            hot_key: None,
            partition,
            placement: watch::Sender::new(placement),
            stop: watch::Sender::new(false),
            is_source: matches!(kind, Component::Source(_)),
            is_command: matches!(kind, Component::Process(maker) if maker.is_command),
            task: None,
            tasks: context.tasks.clone(),
            ended,
            busy_us: Arc::default(),
            held_us: Arc::default(),
            told_us: 0,
        };
        running.task = Some(surroundings.spawn(&running, kind.clone(), context, alive));
        running
    }

    /// Whether its task has ended without being asked to.
    pub(super) fn has_crashed(&self) -> bool {
        let is_held = self.is_source && self.state.hold.is_cancelled();
        self.ended.has_changed().is_err() && !*self.stop.borrow() && !is_held
    }

    /// The process is in this partition, in this epoch, and placed like this.
    pub(super) fn update(&self, partition: &OwnedPartition, placement: Placement) {
        self.partition.send_if_modified(|known| {
            let differs = (known.id(), known.epoch()) != (partition.id(), partition.epoch());
            if differs {
                known.clone_from(partition);
            }
            differs
        });
        self.placement.send_if_modified(|known| std::mem::replace(known, placement) != *known);
    }

    pub(super) fn partition(&self) -> PartitionId {
        self.partition.borrow().id().clone()
    }

    pub(super) fn follow_partition(&self) -> watch::Receiver<OwnedPartition> {
        self.partition.subscribe()
    }

    /// A source is to hand in nothing more.
    pub(super) fn stop_source(&self) {
        self.stop.send_replace(true);
    }

    /// Stops what starts messages here: the source, or timers and callers. The future waits until their messages are finished.
    pub(super) fn quiesce(&self, flow: &SharedFlow, is_drained: bool) -> BoxFuture<'static, ()> {
        self.state.hold.cancel();
        if self.is_source {
            let mut ended = self.ended.clone();
            return async move { while ended.changed().await.is_ok() {} }.boxed();
        }
        let (id, flow, state) = (self.id, flow.clone(), self.state.clone());
        let callers_until =
            self.started_at + if is_drained { Duration::ZERO } else { REDELIVERY_MAX };
        let quiet = async move {
            sleep_until(callers_until).await;
            while !flow.with(|flow| flow.hold_callers(id)) {
                sleep(Duration::from_millis(10)).await;
            }
            state.quiet.cancelled().await;
        };
        quiet.boxed()
    }

    /// Reports a key that most waiting messages have had for a while. Called every second.
    pub(super) fn look_for_hot_key(&mut self, flow: &SharedFlow) {
        let found = flow.with(|flow| flow.hot_key(self.id));
        let count =
            self.hot_key.take().filter(|(key, _)| found.as_ref() == Some(key)).map_or(0, |it| it.1);
        self.hot_key = found.map(|key| (key, count.saturating_add(1)));
        let hot = self.hot_key.as_ref().filter(|(_, count)| *count >= HOT_KEY_LOOKS);
        let text = hot.map(|(key, _)| match &key[..key.len().min(100)] {
            [] => "no key".to_owned(),
            key => format!("the key {:?}", String::from_utf8_lossy(key)),
        });
        self.problems.set_status("hot_key", text);
    }

    /// How long it was busy since this was asked last, in microseconds, summed over its instances.
    pub(super) fn take_busy_us(&mut self) -> u64 {
        let all = self.busy_us.load(Ordering::Relaxed);
        all - std::mem::replace(&mut self.told_us, all)
    }

    /// The same since it began, as it grows.
    pub(super) fn busy_us(&self) -> Arc<AtomicU64> {
        self.busy_us.clone()
    }

    /// Its counters now.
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

    /// Ends the tasks, and waits until nothing of them runs.
    pub(super) async fn end(self) {
        let Self { task, tasks, placement, .. } = self;
        drop(placement);
        if let Some(task) = task {
            // How it ended does not matter.
            let _ = task.await;
        }
        tasks.close();
        tasks.wait().await;
    }
}
