//! `sidecar`: owns partitions for a program, and speaks JSON lines with it.
//!
//! ```text
//!   cluster <-> holder <-> worker <-> pipes <-> program
//!                    \-- deadline --> supervisor process --/ SIGKILL
//! ```
//!
//! Invariant: a partition is freed only after the program has released it or its process group is
//! gone. The [guard](quorate_supervisor) enforces this even if this process hangs or dies.
//!
//! The sidecar ends with its program. Restarting both is left to the service manager.

mod definition;
mod former_owners;
mod join;
mod links;
mod mode;
mod owners;
mod program;
mod protocol;
mod store;
mod worker;

use std::{process::ExitCode, sync::Arc, time::Duration};

use anyhow::{Context as _, Result, bail};
use futures::{
    FutureExt as _,
    future::{LocalBoxFuture, OptionFuture},
};
use quorate_client::{
    Client,
    internal::{HolderOptions, RunLock, when_some},
};
use quorate_platform::log;
use quorate_supervisor::{How, Pace};
use rustix::process::Signal;
use tokio::time::{Instant, MissedTickBehavior, interval};

use self::{
    definition::{Definition, DefinitionWatch},
    former_owners::FormerOwners,
    links::Links,
    mode::Mode,
    owners::OwnerMaps,
    program::{Activity, Program},
    protocol::{Event, Reply, Request},
    store::{Call, Store},
    worker::{Unreleased, Worker, idle_deadline},
};
use super::Context;
use crate::{
    args::{LogFormat, Sidecar as Args},
    failure::Failure,
    logging,
    signals::{StopSignal, ignore_hangup},
};

/// The longest interval between checks of the timeouts.
const TICK_MAX: Duration = Duration::from_millis(500);
const PINGS_PER_TIMEOUT: u32 = 10;
/// Ends the feedback loop with a program that prints every line that it reads.
const ERRORS_PER_TICK_MAX: u32 = 20;
/// How much of a malformed line, and of the message about it, is reported.
const EXCERPT_CHARS_MAX: usize = 200;
/// The deadline of a program that never owns anything.
const NEVER: Duration = Duration::from_secs(100 * 365 * 24 * 3_600);

/// Runs the program until it exits or a stop signal arrives.
pub(super) async fn run(context: &Context, args: Args) -> Result<ExitCode> {
    let filter = args.logging.log.as_deref().unwrap_or("warn");
    logging::install(filter, args.logging.log_format.unwrap_or(LogFormat::Text))?;
    let client = context.client()?;
    let definition = DefinitionWatch::open(&client, &args.network).await;
    let definition = definition.map_err(|error| context.explain(&error))?;
    let mode = join::mode(context, &client, &args, definition.current()).await?;
    let lock = join::lock(&client, &args).await;
    let store = context.client_of(context.client_config().with_exactly_once());
    let store = Store::new(store.map_err(|it| context.explain(&it))?, mode.clone());
    let own_map = (args.map || args.follow).then_some(&mode);
    let maps = OwnerMaps::open(&client, own_map, &args.map_of).await;
    let mut maps = maps.map_err(|error| context.explain(&error))?;
    // A shard is split only after its owner has released it.
    let owns_processes = matches!(mode, Mode::Network(_)) && !args.follow;
    let former_owners = owns_processes.then(|| FormerOwners::open(&client, &args.network));
    let former_owners = OptionFuture::from(former_owners).await.transpose();
    let former_owners = former_owners.map_err(|error| explain(context, error))?;

    let mut stop = StopSignal::install().context("cannot handle signals")?;
    ignore_hangup().context("cannot handle signals")?;
    let until = if args.follow { NEVER } else { idle_deadline(args.ttl) };
    let mut program = Program::start(&args.command, until).await?;
    program.send(&Event::Start {
        network: args.network.to_string(),
        shards: mode.count(),
        named: mode.is_named(),
    });
    for first in maps.take() {
        program.send(&first);
    }
    let mut sidecar = Sidecar {
        context,
        args: &args,
        client: &client,
        program,
        mode,
        definition: (!args.follow).then_some(definition),
        conflict: None,
        maps,
        former_owners,
        store,
        lock,
        joining: None,
        worker: None,
        wants_links: false,
        links: None,
        probe: if args.follow { Probe::Off } else { Probe::Starting(Instant::now()) },
        errors: 0,
        is_stopping: false,
    };
    let end = sidecar.serve(&mut stop).await;
    sidecar.finish(end, &mut stop).await
}

struct Sidecar<'a> {
    context: &'a Context,
    args: &'a Args,
    client: &'a Client,
    program: Program,
    mode: Mode,
    /// Only a worker needs it. The map follows whatever has the name.
    definition: Option<DefinitionWatch>,
    /// Why the sidecar stops, if its set was replaced by one that the program cannot serve.
    conflict: Option<String>,
    maps: OwnerMaps,
    former_owners: Option<FormerOwners>,
    store: Store,
    lock: Option<Arc<RunLock>>,
    joining: Option<LocalBoxFuture<'a, Result<Worker, quorate::Error>>>,
    worker: Option<Worker>,
    wants_links: bool,
    links: Option<Links>,
    probe: Probe,
    /// Malformed lines since the last tick.
    errors: u32,
    is_stopping: bool,
}

/// The liveness probe's state, and when it began. Without the probe, keep-alives would hold the
/// partitions of a hung program forever.
#[derive(Clone, Copy)]
enum Probe {
    Off,
    Starting(Instant),
    Replied(Instant),
    Pinged(Instant),
}

enum End {
    /// A stop was requested, and the program has released everything.
    HandedOff,
    Exited(How),
    /// A reply is overdue, so the program must be killed.
    Overdue(Failure),
}

impl Sidecar<'_> {
    /// Runs the protocol. After an error, the program may still be serving.
    async fn serve(&mut self, stop: &mut StopSignal) -> Result<End> {
        let mut tick = interval(Pace::of(self.args.ttl).told_every.min(TICK_MAX));
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        while !self.is_stopping
            || self.worker.as_ref().is_some_and(|it| !it.holder.lifecycle.is_finished())
        {
            if let Err(failure) = self.reconcile() {
                return Ok(End::Overdue(failure));
            }
            // Results wait while the program is behind, so that a ping is never queued after many.
            let takes_results = self.program.is_flushed();
            tokio::select! {
                activity = self.program.next() => match activity? {
                    Activity::Line(line) => self.receive(&line),
                    Activity::Exited(how) => return Ok(End::Exited(how)),
                    Activity::Other => {}
                },
                joined = when_some(self.joining.as_mut()) => {
                    self.joining = None;
                    let worker = self.worker.insert(joined.map_err(|error| explain(self.context, error))?);
                    self.links = self.wants_links.then(|| Links::new(self.client, &worker.name));
                    self.stop_on_conflict();
                }
                advanced = when_some(self.worker.as_mut().map(Worker::advance)) => {
                    advanced.map_err(|error| self.context.explain(&error))?;
                }
                finished = self.store.next(), if takes_results => {
                    self.program.send(&finished.result);
                    if let Some((worker, id)) = self.worker.as_mut().zip(finished.writer) {
                        worker.write_finished(&id, finished.error, &self.store);
                    }
                }
                () = when_some(self.definition.as_mut().map(DefinitionWatch::changed)) => self.stop_on_conflict(),
                () = self.maps.changed() => {}
                () = when_some(self.former_owners.as_mut().map(FormerOwners::changed)) => {}
                () = when_some(self.links.as_mut().map(Links::changed)) => {}
                _ = tick.tick() => if let Err(failure) = self.tick() {
                    return Ok(End::Overdue(failure));
                },
                signal = stop.requested() => {
                    if std::mem::replace(&mut self.is_stopping, true) {
                        bail!("the program was killed: {signal} during the handoff");
                    }
                    self.worker.iter_mut().for_each(|it| it.holder.stop());
                }
            }
        }
        Ok(End::HandedOff)
    }

    /// Starts a graceful stop if the worker can never get a partition again.
    fn stop_on_conflict(&mut self) {
        if let Some((worker, definition)) = self.worker.as_mut().zip(self.definition.as_ref())
            && !self.is_stopping
            && let Some(conflict) = worker.mode.conflict(definition.current())
        {
            self.conflict = Some(conflict);
            self.is_stopping = true;
            worker.holder.stop();
        }
    }

    /// Returns whether the program is able to serve. It is not before it is registered, nor while its set does not exist.
    fn is_ready(&self) -> bool {
        let definition = self.definition.as_ref().map(DefinitionWatch::current);
        let lacks_set =
            matches!((&self.mode, definition), (Mode::Set { .. }, Some(Definition::Missing)));
        let holder = self.worker.as_ref().map(|worker| &worker.holder);
        !lacks_set && holder.is_some_and(|it| it.session().is_some() && it.lifecycle.is_ready())
    }

    /// Ends the program and leaves the cluster.
    async fn finish(self, end: Result<End>, stop: &mut StopSignal) -> Result<ExitCode> {
        let Self { args, mut program, mut worker, conflict, is_stopping, .. } = self;
        let (has_failed, may_run) = match &end {
            Ok(End::HandedOff) => (false, false),
            Ok(End::Exited(how)) => (!matches!(how, How::Exit(0)), false),
            Ok(End::Overdue(_)) => (true, true),
            Err(_) => (program.is_stuck(), true),
        };
        // A signal to all processes of a service may end the program before it is noticed here.
        let has_crashed = has_failed && !is_stopping && stop.requested().now_or_never().is_none();
        if may_run && !program.end(Signal::KILL, args.ttl).await {
            log::error!("the program's exit is not confirmed; letting the session expire");
            worker.take().into_iter().for_each(|it| it.holder.abandon());
        }
        let failure = conflict.or(worker.as_mut().and_then(|it| it.loss.take()));
        let outcome = failure.map_or(Ok(ExitCode::SUCCESS), |it| Err(Failure::rejected(it).into()));
        let exit = async {
            match end? {
                End::Exited(how) => {
                    log::warn!(status = ?how, "the program exited");
                    return if has_failed { Ok(how.exit_code()) } else { outcome };
                }
                End::Overdue(failure) => bail!(failure),
                End::HandedOff => {}
            }
            tokio::select! {
                ended = program.terminate(args.step_timeout()) => {
                    ended?;
                    outcome
                }
                signal = stop.requested() => {
                    program.end(Signal::KILL, args.ttl).await;
                    bail!("the program was killed: {signal} during its exit")
                }
            }
        };
        tokio::join!(exit, OptionFuture::from(worker.map(|it| it.leave(has_crashed)))).0
    }

    /// Sends the program its events. Fails if a `released` is overdue.
    fn reconcile(&mut self) -> Result<(), Failure> {
        match &mut self.worker {
            Some(worker) => worker
                .reconcile(&mut self.program, self.former_owners.as_ref())
                .map_err(|unreleased| overdue_release(&unreleased, self.args))?,
            None => self.program.extend(idle_deadline(self.args.ttl)),
        }
        // Changes of the map and the links are coalesced while the program is behind.
        if self.program.is_flushed() {
            for changes in self.maps.take() {
                self.program.send(&changes);
            }
        }
        if let Some(links) = self.links.as_mut().filter(|_| self.program.is_flushed()) {
            let session = self.worker.as_ref().and_then(|it| it.holder.session());
            links.events(session.map(|it| it.id())).iter().for_each(|it| self.program.send(it));
        }
        Ok(())
    }

    /// Pings the program. Fails if a reply is overdue.
    fn tick(&mut self) -> Result<(), Failure> {
        let Args { ttl, start_timeout, pong_timeout, .. } = *self.args;
        let pong_timeout = pong_timeout.unwrap_or(ttl);
        let count = std::mem::take(&mut self.errors).saturating_sub(ERRORS_PER_TICK_MAX);
        if count > 0 {
            log::warn!(count, "ignored more malformed lines of the program");
        }
        match self.probe {
            Probe::Starting(at) if at.elapsed() > start_timeout => {
                return Err(overdue("`started`", start_timeout, "--start-timeout"));
            }
            Probe::Pinged(at) if at.elapsed() > pong_timeout => {
                return Err(overdue("`pong`", pong_timeout, "--pong-timeout"));
            }
            Probe::Replied(at) if at.elapsed() > ttl.min(pong_timeout) / PINGS_PER_TIMEOUT => {
                let deadline_ms = self.worker.as_ref().and_then(Worker::valid_until_ms);
                self.program.send(&Event::Ping { ready: self.is_ready(), deadline_ms });
                self.probe = Probe::Pinged(Instant::now());
            }
            _ => {}
        }
        Ok(())
    }

    /// Handles a line of the program. A malformed one is reported and changes nothing.
    fn receive(&mut self, line: &[u8]) {
        if line.trim_ascii().is_empty() {
            return;
        }
        let Err(error) = Reply::parse(line).and_then(|reply| self.apply(reply, line.len())) else {
            return;
        };
        self.errors += 1;
        if self.errors <= ERRORS_PER_TICK_MAX {
            let excerpt = |text: &str| text.chars().take(EXCERPT_CHARS_MAX).collect::<String>();
            let (error, line) = (excerpt(&error), excerpt(&String::from_utf8_lossy(line)));
            log::warn!(error, line, "ignored a malformed line of the program");
            self.program.send(&Event::Error { message: error, line });
        }
    }

    fn apply(&mut self, reply: Reply, bytes: usize) -> Result<(), String> {
        let (args, now) = (self.args, Instant::now());
        let id = |text: &str| self.mode.partition_id(text);
        let is_answer = matches!(
            reply,
            Reply::Ready { .. }
                | Reply::Released { .. }
                | Reply::Serving { .. }
                | Reply::Failed { .. }
        );
        match (reply, self.probe, &mut self.worker) {
            (Reply::Started { address, reports, links, keeps_state }, Probe::Starting(_), _) => {
                let address = address.ok_or("missing field `address`")?;
                self.wants_links = links.unwrap_or(false);
                let options = HolderOptions {
                    reports_loads: reports.unwrap_or(false),
                    keeps_standbys: true,
                    expects_standbys: args.standbys > Some(0),
                    keeps_state: keeps_state.unwrap_or(false),
                    load_timeout: args.load_timeout,
                    handoff_timeout: args.step_timeout(),
                    // The pings detect a program that hangs.
                    awaits_saves: args.handoff_timeout.is_none(),
                    force_stop_after: args.handoff_timeout.map(|_| Duration::ZERO),
                    lock: self.lock.clone(),
                    ..HolderOptions::default()
                };
                if args.load_timeout.is_some() && !options.reports_loads {
                    log::warn!(
                        "--load-timeout has no effect without \"reports\":true in `started`"
                    );
                }
                let joining = join::worker(self.client, args, self.mode.clone(), address, options);
                self.joining = Some(Box::pin(joining));
                self.probe = Probe::Replied(now);
            }
            (Reply::Started { .. }, Probe::Off, _) => {}
            (Reply::Started { .. }, ..) => return Err("`started` was sent before".to_owned()),
            (Reply::Pong {}, Probe::Pinged(_), _) => self.probe = Probe::Replied(now),
            (Reply::Pong {}, ..) => return Err("`pong` must follow `ping`".to_owned()),
            (Reply::Get(request), ..) => self.request(Call::Get, request, bytes),
            (Reply::Transaction(request), ..) => self.request(Call::Transaction, request, bytes),
            (Reply::Link(line), ..) => {
                self.links
                    .as_ref()
                    .ok_or("`link` needs \"links\":true in `started`, and a `dial`")?
                    .observe(line)?;
            }
            (_, _, None) => return Err("this program has no partitions".to_owned()),
            (Reply::Suspended {}, _, Some(worker)) => worker.confirm_suspension()?,
            (Reply::Ready { partition, standby }, _, Some(worker)) => {
                worker.ready(&id(&partition)?, standby.as_deref())
            }
            (Reply::Unready { partition, assignment, worker: standby }, _, Some(worker)) => {
                let id = id(&partition)?;
                let epoch = assignment.epoch(worker.holder.lifecycle.epoch_of(&id))?;
                worker.unready(&id, epoch, standby.as_deref())?;
            }
            (Reply::Serving { partition, assignment }, _, Some(worker)) => {
                let id = id(&partition)?;
                let epoch = assignment.required(worker.holder.lifecycle.epoch_of(&id))?;
                worker.holder.lifecycle.loaded(&id, epoch, now);
            }
            (Reply::Failed { partition, assignment, error }, _, Some(worker)) => {
                let id = id(&partition)?;
                let epoch = assignment.epoch(worker.holder.lifecycle.epoch_of(&id))?;
                worker.failed(&id, epoch, &error)?;
            }
            (Reply::Released { partition, assignment }, _, Some(worker)) => {
                let id = id(&partition)?;
                let epoch = assignment.required(worker.holder.lifecycle.epoch_of(&id))?;
                worker.released(&id, epoch, &self.store)?;
            }
            (Reply::Load { partition, load }, _, Some(worker)) => {
                worker.set_load(&id(&partition)?, load)?;
            }
            (Reply::Peer { partition, token, observed }, _, Some(worker)) => {
                worker.observe_peer(&partition, token, observed.read()?)?;
            }
        }
        // A program with one thread reaches the ping only after the events before it.
        if is_answer && let Probe::Pinged(at) = &mut self.probe {
            *at = now;
        }
        Ok(())
    }

    fn request(&mut self, call: Call, request: Request, bytes: usize) {
        let lifecycle = self.worker.as_ref().map(|it| &it.holder.lifecycle);
        if let Some(refusal) = self.store.start(call, request, bytes, lifecycle) {
            self.program.send(&refusal);
        }
    }
}

fn overdue(reply: &str, limit: Duration, flag: &str) -> Failure {
    Failure::rejected(format!("the program was killed: no {reply} within {limit:?} ({flag})"))
        .hint("it must keep reading standard input, and flush standard output after each line")
}

fn overdue_release(unreleased: &Unreleased, args: &Args) -> Failure {
    let Unreleased { id, epoch, is_revoked } = unreleased;
    let reply = format!("`released` for {id} with token {}", epoch.token());
    if !is_revoked {
        return overdue(&reply, args.step_timeout(), "--handoff-timeout");
    }
    Failure::rejected(format!("the program was killed: no {reply}, whose resources were revoked"))
        .hint("it must reply to `lost` immediately; for slow saves, raise the pool's --grace")
}

fn explain(context: &Context, error: quorate::Error) -> anyhow::Error {
    match error {
        quorate::Error::Call(error) => context.explain(&error),
        other => Failure::rejected(other.to_string()).into(),
    }
}
