//! Tests the user's own program: starts its copies and its client, and after the faults awaits recovery,
//! moves shards and runs the final check. It only records; `check::program` judges.

pub(crate) mod args;
pub(crate) mod log;
mod observe;
mod shell;

use std::{collections::BTreeSet, fs, path::Path, sync::Arc, time::Duration};

use anyhow::{Context as _, bail};
use quorate_core::{Key, MemberId, Name, PartitionId, PartitionStatus, RecordValue as _, Revision};
use tokio::{
    sync::watch,
    task::JoinSet,
    time::{Instant, sleep, timeout},
};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::{
    args::RunArgs,
    check::{
        coverage::{Tracker, activity::ACT},
        program::service::Service,
    },
    cluster::launch::Launch,
    history::{
        Nanos, Observation, What,
        program::{ProgramEvent, STABLE_FOR},
        record::Recorder,
    },
    nemesis::{
        WORK_WITHIN,
        fault::FaultClass,
        moves::{movable, rotated},
        world::World,
    },
    workload::{Load, Patience, Settling, bench::Bench},
};
use args::ProgramArgs;
use shell::Shell;

/// Longer than the sidecar's timeout for `started`, whose message says more.
const START_WITHIN: Duration = Duration::from_secs(70);
/// How long to wait for the first shards of a program that may have none, and for the next move to a copy without any.
const SPREAD_WITHIN: Duration = Duration::from_secs(15);
/// How long to wait for copies that have not registered, if others serve all shards.
const REGISTER_WITHIN: Duration = Duration::from_secs(40);
/// The shards have spread if none has moved for this long.
const QUIET_FOR: Duration = Duration::from_secs(1);
/// How long to wait for the first operation of a client that need not log any.
const CLIENT_LOGS_WITHIN: Duration = Duration::from_secs(5);
const HANDOFF_WITHIN: Duration = Duration::from_secs(40);
/// Each such part of `--time` adds a round trip after the recovery.
const SECONDS_PER_ROUND_TRIP: u64 = 20;
const ROUND_TRIPS_MAX: u64 = 3;
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// How a run starts its program. The service of the workload `shards` is an embedded one.
pub(crate) fn launch(args: &RunArgs, binary: &Path, store: &Path) -> Option<Launch> {
    let (path, nodes) = (binary.display().to_string(), args.nodes());
    let (words, hosts) = match args.program() {
        Some(program) if program.embedded => (program.words(&path), 1..=nodes),
        Some(program) => (program.words(&path), nodes + 1..=nodes + program.workers),
        None if args.is_embedded() => {
            let words = [
                &path,
                "{data}",
                "{address}",
                "{peer}",
                "{seeds}",
                "{client}",
                "{metrics}",
                "--plain",
            ];
            (words.map(str::to_owned).into(), 1..=nodes)
        }
        None => return None,
    };
    Some(Launch {
        words,
        hosts: hosts.map(MemberId).collect(),
        coordinators: (1..=nodes).map(MemberId).collect(),
        tools: binary.parent().map(Path::to_owned),
        shared: store.join("shared"),
        log: store.join("program.jsonl"),
    })
}

/// The program under test, as a workload.
pub(crate) struct UserProgram {
    args: ProgramArgs,
    launch: Launch,
    bench: Arc<Bench>,
    world: Arc<World>,
    /// How often shards move away and back after the recovery, besides the tour.
    round_trips: u64,
    /// How long the faults wait for work: longer if the user has said that there is some.
    work_within: Duration,
    /// Whether a link between two copies may be cut. Embedded copies could lose their sessions by that.
    cuts_link: bool,
    client: Task,
    log: Task,
    registry: Task,
    progress: watch::Sender<Revision>,
}

/// Background work that is asked to stop when it is dropped.
#[derive(Default)]
struct Task(JoinSet<()>, Option<DropGuard>);

impl Task {
    /// An error of `work` is recorded, and keeps the run from passing.
    fn spawn<F>(recorder: &Recorder, work: impl FnOnce(Recorder, CancellationToken) -> F) -> Self
    where
        F: Future<Output = anyhow::Result<()>> + Send + 'static,
    {
        let (recorder, stop, mut tasks) =
            (recorder.clone(), CancellationToken::new(), JoinSet::new());
        let work = work(recorder.clone(), stop.clone());
        tasks.spawn(async move { record_error(&recorder, work.await) });
        Self(tasks, Some(stop.drop_guard()))
    }

    async fn stop(&mut self) {
        self.1 = None;
        std::mem::take(&mut self.0).join_all().await;
    }
}

fn record_error(recorder: &Recorder, result: anyhow::Result<()>) {
    if let Err(error) = result {
        eprintln!("quorate-jepsen: this run cannot pass: {error:#}");
        recorder.add(What::Program(ProgramEvent::Broken { error: format!("{error:#}") }));
    }
}

/// Ends the faults of a run that can no longer pass.
pub(crate) async fn stop_when_broken(recorder: Recorder, stop: CancellationToken) {
    let mut seen = 0;
    let mut is_healed = false;
    while !is_healed && !stop.is_cancelled() {
        sleep(POLL_INTERVAL).await;
        recorder.with_lines(|lines| {
            let new = &lines[std::mem::replace(&mut seen, lines.len())..];
            is_healed = new.iter().any(|it| it.what == What::Healed);
            if !is_healed
                && new
                    .iter()
                    .any(|it| matches!(it.what, What::Program(ProgramEvent::Broken { .. })))
            {
                stop.cancel();
            }
        });
    }
}

impl UserProgram {
    /// Creates the log and the shared directory, which must exist before any copy starts.
    pub(crate) fn new(
        args: ProgramArgs,
        launch: Launch,
        bench: Arc<Bench>,
        world: Arc<World>,
        run: &RunArgs,
    ) -> anyhow::Result<Self> {
        let path = launch.log.clone();
        fs::create_dir_all(&launch.shared)
            .and_then(|()| fs::write(&path, ""))
            .with_context(|| format!("create {}", path.display()))?;
        let log = Task::spawn(&bench.recorder, async move |recorder, stop| {
            let read = tokio::task::spawn_blocking(move || observe::log(&path, &recorder, &stop));
            read.await?.context("the log, program.jsonl")
        });
        let (client, registry, progress) = Default::default();
        let work_within = if run.minimum().ops > 0 { START_WITHIN } else { WORK_WITHIN };
        let round_trips = (run.time / SECONDS_PER_ROUND_TRIP).min(ROUND_TRIPS_MAX);
        let is_partition = |class: &_| matches!(class, FaultClass::Partition | FaultClass::Mixed);
        let cuts_link = !args.embedded && run.classes().iter().any(is_partition);
        Ok(Self {
            args,
            launch,
            bench,
            world,
            round_trips,
            work_within,
            cuts_link,
            client,
            log,
            registry,
            progress,
        })
    }

    fn record(&self, event: ProgramEvent) {
        self.bench.recorder.add(What::Program(event));
    }

    fn service<T>(&self, look: impl FnOnce(&Service) -> T) -> T {
        self.world.tracked(|it| look(&it.service))
    }

    /// Waits a moment, and restarts the copies that have exited.
    async fn poll(&self) {
        sleep(POLL_INTERVAL).await;
        self.world.look();
    }

    /// Describes the first exit of a copy from this line of the history on.
    fn exit_since(&self, line: usize) -> Option<String> {
        let (host, how) = self.bench.recorder.with_lines(|lines| {
            lines[line..].iter().find_map(|line| match &line.what {
                What::Ended(end) => Some((end.node, end.detail.clone())),
                What::Crash(end) => Some((end.node, "it crashed".to_owned())),
                _ => None,
            })
        })?;
        Some(format!(
            "the copy on host{host} exited, {how}\n--- its log\n{}",
            self.world.cluster.node(host).ok()?.last_words()
        ))
    }

    async fn deploy(&mut self) -> anyhow::Result<()> {
        let (client, hosts, progress) =
            (self.bench.library()?, self.launch.hosts.clone(), self.progress.clone());
        self.registry = Task::spawn(&self.bench.recorder, async move |recorder, stop| {
            let followed =
                stop.run_until_cancelled(observe::registry(client, &hosts, &recorder, &progress));
            followed.await.unwrap_or(Ok(())).context("watch the registry")
        });
        if let Some(line) = &self.args.setup
            && let Some(failure) = Shell::start(&self.launch, "setup", line)?.finish().await?
        {
            bail!(failure);
        }
        self.world.cluster.deploy()?;
        let began = Instant::now();
        loop {
            self.poll().await;
            if let Some(exit) = self.exit_since(0) {
                let hint = if self.args.has_sidecar() {
                    ""
                } else {
                    "\n--- a program for the sidecar needs --shards"
                };
                bail!("before any fault, {exit}{hint}");
            }
            let Some(problem) = self.service(|it| self.start_problem(it, began.elapsed())) else {
                return Ok(());
            };
            if began.elapsed() > START_WITHIN {
                bail!(
                    "after {START_WITHIN:?} without any fault, {problem}; see the logs in hosts/"
                );
            }
        }
    }

    fn start_problem(&self, service: &Service, waited: Duration) -> Option<String> {
        if !service.has_shards() {
            return (waited < SPREAD_WITHIN || self.args.has_sidecar())
                .then(|| "no copy has registered".to_owned());
        }
        // Not every program gives each copy a shard, so these waits end without an error.
        let copies = self.launch.hosts.len();
        let owners: BTreeSet<_> = service.served().map(|(_, holder)| &holder.session).collect();
        let is_spread = owners.len() >= copies.min(service.served().count());
        let quiet = self.bench.recorder.now().since(service.changed);
        let is_settled = service.workers().count() >= copies
            && quiet >= if is_spread { QUIET_FOR } else { SPREAD_WITHIN };
        service.unserved().or_else(|| {
            (!is_settled && waited < REGISTER_WITHIN)
                .then(|| "the shards have not spread".to_owned())
        })
    }

    /// The client outlasts the faults, so that it sees what they have lost.
    fn start_client(&mut self) {
        let Some(line) = &self.args.client else { return };
        let started = Shell::start(&self.launch, "client", line);
        self.client = Task::spawn(&self.bench.recorder, async move |recorder, stop| {
            let mut client = started?;
            match stop.run_until_cancelled(client.wait()).await.transpose()? {
                Some(Some(failure)) => bail!(failure),
                Some(None) => drop(recorder.add(What::Program(ProgramEvent::ClientEnded))),
                None => {}
            }
            stop.cancelled().await;
            client.stop().await;
            Ok(())
        });
    }

    /// Waits until each kind of logged work has succeeded. Nothing but time shows that a program, or its
    /// client, logs nothing.
    async fn await_work(&self) {
        let began = Instant::now();
        let is_working = |it: &Tracker| {
            let activity = &it.activity;
            if activity.kinds.keys().any(|kind| *kind != ACT) {
                activity.is_working() && activity.has_writes()
            } else if self.args.client.is_some() {
                // A client that is checked in another way must not spend its load before the faults.
                began.elapsed() > CLIENT_LOGS_WITHIN
                    && (activity.is_working() || self.args.check.is_some())
            } else {
                activity.is_working()
            }
        };
        while !self.world.tracked(is_working) {
            if began.elapsed() > self.work_within {
                eprintln!("the log still lacks successful work; the faults begin anyway");
                return;
            }
            self.poll().await;
        }
    }

    /// Waits until the history has the registry as of now.
    async fn catch_up(&self, patience: &Patience) {
        let now = self.bench.revision(patience).await.unwrap_or_default();
        while patience.is_left() && *self.progress.borrow() < now {
            self.poll().await;
        }
    }

    /// Waits until all shards have been served for a while. Returns whether they have.
    async fn recover(&self, patience: &Patience) -> bool {
        self.catch_up(patience).await;
        let began = Instant::now();
        let mut since = began;
        while since.elapsed() < STABLE_FOR && patience.is_left() {
            self.poll().await;
            let awaits_copy =
                began.elapsed() < SPREAD_WITHIN && !self.service(Service::has_all_copies);
            if awaits_copy || self.service(Service::unserved).is_some() {
                since = Instant::now();
            }
        }
        patience.is_left()
    }

    /// Moves one shard to another copy, if there is one, and then all. Under faults, a program that does not release
    /// its shards would look like a victim.
    async fn hand_off(&self) -> anyhow::Result<()> {
        let planned = self.service(|service| {
            let (partition, from) = service.served().next()?;
            let set = partition.split('/').next();
            let to = service
                .served()
                .find(|(id, it)| it.session != from.session && id.split('/').next() == set);
            Some((
                partition.to_owned(),
                from.session.clone(),
                to.and_then(|(_, it)| Name::new(&it.worker).ok()),
            ))
        });
        let Some((partition, from, to)) = planned.filter(|_| self.launch.hosts.len() > 1) else {
            return Ok(());
        };
        let (line, client) = (self.bench.recorder.with_lines(<[_]>::len), self.bench.library()?);
        let id = PartitionId::parse(&partition).context("a partition's id")?;
        let status = Key::of::<PartitionStatus>(&id);
        client.move_partitions(vec![id], to.as_ref()).await.context("no handoff can be checked")?;
        let has_moved =
            || self.service(|it| it.served().any(|(id, it)| id == partition && it.session != from));
        let moved = timeout(HANDOFF_WITHIN, async {
            while !has_moved() {
                sleep(Duration::from_millis(20)).await;
            }
        });
        let mut late =
            moved.await.err().map(|_| format!("no other copy served it within {HANDOFF_WITHIN:?}"));
        if let Some(late) = &mut late
            && let Some(record) = client.get(&status).await?.value
            && let Some(status) = PartitionStatus::of(&record.value)
        {
            *late = format!("{late}: {}", status.error);
        }
        if late.is_none() {
            late = self.tour().await;
        }
        self.world.look();
        self.record(ProgramEvent::Handoff { partition, error: self.exit_since(line).or(late) });
        Ok(())
    }

    /// Moves shards around until every copy has had some, and then back, so that no copy can hide that
    /// it has stopped working. Describes the shards that are not served afterwards.
    async fn tour(&self) -> Option<String> {
        // Acts expose a bad handoff immediately. Operations must happen to fall into it.
        if self.world.tracked(|it| it.activity.has_writes()) {
            for _ in 0..self.round_trips {
                self.world.round_trip().await;
            }
        }

        let home = self.world.tracked(|it| movable(it, self.bench.recorder.now()));
        let owners = home.values().collect::<BTreeSet<_>>().len();
        let stops = self.launch.hosts.len().saturating_sub(owners).max(1);
        for steps in (1..=stops).chain([0]) {
            let placement = if steps == 0 {
                home.clone()
            } else {
                self.service(|it| rotated(it, &home, steps))
            };
            let arrived = self.world.visit(&placement).await;
            if !self.world.until(2 * HANDOFF_WITHIN, |it| it.service.unserved().is_none()).await {
                return self.service(Service::unserved);
            }
            if !self.keeps_working(arrived.max(self.service(|it| it.changed))).await {
                break;
            }
        }
        None
    }

    /// Compares the connection map with the program's sends, as it is and then while one link dies and recovers.
    async fn check_links(&self) -> anyhow::Result<()> {
        if !self.world.tracked(|it| it.links.has_sends()) {
            return Ok(());
        }
        self.world.await_send().await;
        if self.world.await_links().await && self.cuts_link {
            self.world.kill_link().await?;
        }
        Ok(())
    }

    /// Waits for the work that the program has done all the time. Returns whether it came.
    async fn keeps_working(&self, since: Nanos) -> bool {
        if !self.world.tracked(Tracker::has_stopped) {
            self.world.observe(Observation { since, is_last: false }).await;
        }
        !self.world.tracked(Tracker::has_stopped)
    }

    async fn conclude(&mut self, patience: &Patience) -> anyhow::Result<()> {
        let has_recovered = self.recover(patience).await;
        self.record(ProgramEvent::Recovered);
        let recovered = self.bench.recorder.now();
        if has_recovered && self.keeps_working(recovered.minus(QUIET_FOR)).await {
            self.hand_off().await?;
            if !self.world.tracked(Tracker::has_stopped) {
                let since = self.bench.recorder.now().minus(QUIET_FOR);
                self.world.observe(Observation { since, is_last: true }).await;
            }
            self.check_links().await?;
        }
        self.client.stop().await;
        if let Some(line) = &self.args.check {
            let error = Shell::start(&self.launch, "check", line)?.finish().await?;
            self.record(ProgramEvent::Checked { error });
        } else if self.args.client.is_some() && fs::metadata(&self.launch.log)?.len() == 0 {
            bail!(
                "the work of --client is not checked: append its operations to $JEPSEN_LOG, or give a --check"
            );
        }
        Ok(())
    }
}

impl Load for UserProgram {
    fn prepare(&mut self) -> futures::future::BoxFuture<'_, anyhow::Result<()>> {
        Box::pin(async {
            self.deploy().await?;
            self.start_client();
            self.await_work().await;
            Ok(())
        })
    }

    fn start(&mut self, _clients: &mut JoinSet<()>, _stop: &CancellationToken) {
        self.record(ProgramEvent::Started);
    }

    fn settle(&mut self, patience: Patience) -> Settling<'_> {
        Box::pin(async move {
            tokio::select! {
                biased;
                () = patience.stop.cancelled() => {}
                ended = self.conclude(&patience) => record_error(&self.bench.recorder, ended),
            }
            // In this order, the history has the grant of every act.
            self.log.stop().await;
            self.catch_up(&Patience::new(Instant::now() + SPREAD_WITHIN, patience.stop)).await;
            self.registry.stop().await;
        })
    }
}
