//! `sidecar`: owns partitions for a program, and speaks JSON lines with it.
//!
//! ```text
//!   cluster <-> ownership loop <-> ledger <-> pipes <-> program
//!                    \-- deadline --> supervisor process --/ SIGKILL
//! ```
//!
//! Invariant: a partition is freed only after the program has released it or its process group is
//! gone. The [guard](quorate_worker::guard) enforces this even if this process hangs or dies.
//!
//! The sidecar ends with its program. Restarting both is left to the service manager.

mod join;
mod ledger;
mod program;
mod protocol;
mod worker;

use std::{process::ExitCode, time::Duration};

use anyhow::{Context as _, Result, bail};
use futures::future::{LocalBoxFuture, OptionFuture};
use quorate::internal::OwnerMap;
use quorate_client::Client;
use quorate_worker::guard::{How, Pace};
use rustix::process::Signal;
use tokio::time::{Instant, MissedTickBehavior, interval};

use self::{
    program::{Activity, Program},
    protocol::{Event, Reply, partition_id},
    worker::{Worker, idle_deadline},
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
const PINGS_PER_TTL: u32 = 10;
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
    join::check(&client, &args).await.map_err(|error| explain(context, error))?;
    let map =
        (args.map || args.follow).then(|| OwnerMap::open(&client, &args.network, args.shards));
    let mut map = OptionFuture::from(map).await.transpose().map_err(|it| explain(context, it))?;

    let mut stop = StopSignal::install().context("cannot handle signals")?;
    ignore_hangup().context("cannot handle signals")?;
    let until = if args.follow { NEVER } else { idle_deadline(args.ttl) };
    let mut program = Program::start(&args.command, until).await?;
    program.send(&Event::Start { network: args.network.to_string(), shards: args.shards });
    if let Some(map) = &mut map {
        program.send(&Event::map(map.take()));
    }
    let mut sidecar = Sidecar {
        context,
        args: &args,
        client: &client,
        program,
        map,
        joining: None,
        worker: None,
        probe: if args.follow { Probe::Off } else { Probe::Starting(Instant::now()) },
        errors: 0,
    };
    let end = sidecar.serve(&mut stop).await;
    sidecar.finish(end, &mut stop).await
}

struct Sidecar<'a> {
    context: &'a Context,
    args: &'a Args,
    client: &'a Client,
    program: Program,
    map: Option<OwnerMap>,
    joining: Option<LocalBoxFuture<'a, Result<Worker, quorate::Error>>>,
    worker: Option<Worker>,
    probe: Probe,
    /// Malformed lines since the last tick.
    errors: u32,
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
}

impl Sidecar<'_> {
    /// Runs the protocol. After an error, the program may still be serving.
    async fn serve(&mut self, stop: &mut StopSignal) -> Result<End> {
        let mut tick = interval(Pace::of(self.args.ttl).told_every.min(TICK_MAX));
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut is_stopping = false;
        while !is_stopping || self.worker.as_ref().is_some_and(|it| !it.ledger.is_empty()) {
            self.reconcile();
            let worker = self.worker.as_mut().filter(|it| it.accepts_events());
            tokio::select! {
                activity = self.program.next() => match activity? {
                    Activity::Line(line) => self.receive(&line),
                    Activity::Exited(how) => return Ok(End::Exited(how)),
                    Activity::Other => {}
                },
                joined = when_some(self.joining.as_mut()) => {
                    self.joining = None;
                    self.worker = Some(joined.map_err(|error| explain(self.context, error))?);
                }
                applied = when_some(worker.map(Worker::next)) => {
                    applied.map_err(|error| self.context.explain(&error))?;
                }
                () = when_some(self.map.as_mut().map(OwnerMap::changed)) => {}
                _ = tick.tick() => self.tick()?,
                signal = stop.requested() => {
                    if std::mem::replace(&mut is_stopping, true) {
                        bail!("the program was killed: {signal} during the handoff");
                    }
                    self.worker.iter_mut().for_each(|it| it.ledger.stop(Instant::now()));
                }
            }
        }
        Ok(End::HandedOff)
    }

    /// Ends the program and leaves the cluster.
    async fn finish(self, end: Result<End>, stop: &mut StopSignal) -> Result<ExitCode> {
        let Self { args, mut program, mut worker, .. } = self;
        if end.is_err() && !program.end(Signal::KILL, args.ttl).await {
            tracing::error!("the program's exit is not confirmed; letting the session expire");
            worker.take().into_iter().for_each(Worker::abandon);
        }
        let exit = async {
            if let End::Exited(how) = end? {
                tracing::warn!(status = ?how, "the program exited");
                return Ok(how.exit_code());
            }
            tokio::select! {
                ended = program.terminate(args.handoff_timeout) => ended.map(|()| ExitCode::SUCCESS),
                signal = stop.requested() => {
                    program.end(Signal::KILL, args.ttl).await;
                    bail!("the program was killed: {signal} during its exit")
                }
            }
        };
        tokio::join!(exit, OptionFuture::from(worker.map(Worker::leave))).0
    }

    fn reconcile(&mut self) {
        match &mut self.worker {
            Some(worker) => worker.reconcile(&mut self.program),
            None => self.program.extend(idle_deadline(self.args.ttl)),
        }
        // Changes of the map are coalesced while the program is behind.
        let owners = self.map.as_mut().filter(|_| self.program.is_flushed()).map(OwnerMap::take);
        if let Some(owners) = owners.filter(|it| !it.is_empty()) {
            self.program.send(&Event::map(owners));
        }
    }

    /// Pings the program and reports loads. Fails if a reply is overdue.
    fn tick(&mut self) -> Result<(), Failure> {
        let Args { ttl, start_timeout, handoff_timeout, .. } = *self.args;
        let count = std::mem::take(&mut self.errors).saturating_sub(ERRORS_PER_TICK_MAX);
        if count > 0 {
            tracing::warn!(count, "ignored more malformed lines of the program");
        }
        match self.probe {
            Probe::Starting(at) if at.elapsed() > start_timeout => {
                return Err(overdue("`started`", start_timeout, "--start-timeout"));
            }
            Probe::Pinged(at) if at.elapsed() > ttl => return Err(overdue("`pong`", ttl, "--ttl")),
            Probe::Replied(at) if at.elapsed() > ttl / PINGS_PER_TTL => {
                self.program.send(&Event::Ping);
                self.probe = Probe::Pinged(Instant::now());
            }
            _ => {}
        }
        let Some(worker) = &mut self.worker else { return Ok(()) };
        worker.report_loads();
        match worker.ledger.oldest_request() {
            Some((at, id, epoch)) if at.elapsed() > handoff_timeout => {
                let reply = format!("`released` for {id} in epoch {epoch}");
                Err(overdue(&reply, handoff_timeout, "--handoff-timeout"))
            }
            _ => Ok(()),
        }
    }

    /// Handles a line of the program. A malformed one is reported and changes nothing.
    fn receive(&mut self, line: &[u8]) {
        if line.trim_ascii().is_empty() {
            return;
        }
        let Err(error) = Reply::parse(line).and_then(|reply| self.apply(reply)) else { return };
        self.errors += 1;
        if self.errors <= ERRORS_PER_TICK_MAX {
            let excerpt = |text: &str| text.chars().take(EXCERPT_CHARS_MAX).collect::<String>();
            let (error, line) = (excerpt(&error), excerpt(&String::from_utf8_lossy(line)));
            tracing::warn!(error, line, "ignored a malformed line of the program");
            self.program.send(&Event::Error { message: error, line });
        }
    }

    fn apply(&mut self, reply: Reply) -> Result<(), String> {
        let id = |text: &str| partition_id(&self.args.network, text);
        match (reply, self.probe, &mut self.worker) {
            (Reply::Started { address }, Probe::Starting(_), _) => {
                let address = address.ok_or("missing field `address`")?;
                self.joining = Some(Box::pin(join::worker(self.client, self.args, address)));
                self.probe = Probe::Replied(Instant::now());
            }
            (Reply::Started { .. }, Probe::Off, _) => {}
            (Reply::Started { .. }, ..) => return Err("`started` was sent before".to_owned()),
            (Reply::Pong {}, Probe::Pinged(_), _) => self.probe = Probe::Replied(Instant::now()),
            (Reply::Pong {}, ..) => return Err("`pong` must follow `ping`".to_owned()),
            (_, _, None) => return Err("this program has no partitions".to_owned()),
            (Reply::Ready { partition }, _, Some(worker)) => worker.ready(&id(&partition)?),
            (Reply::Released { partition, epoch }, _, Some(worker)) => {
                worker.ledger.released(&id(&partition)?, &epoch)?;
            }
            (Reply::Load { partition, load }, _, Some(worker)) => {
                worker.ledger.set_load(&id(&partition)?, load);
            }
        }
        Ok(())
    }
}

fn overdue(reply: &str, limit: Duration, flag: &str) -> Failure {
    Failure::rejected(format!("the program was killed: no {reply} within {limit:?} ({flag})"))
        .hint("it must keep reading standard input, and flush standard output after each line")
}

fn explain(context: &Context, error: quorate::Error) -> anyhow::Error {
    match error {
        quorate::Error::Call(error) => context.explain(&error),
        other => Failure::rejected(other.to_string()).into(),
    }
}

/// Waits for a future, or forever if there is none.
async fn when_some<T>(future: Option<impl Future<Output = T>>) -> T {
    match future {
        Some(future) => future.await,
        None => std::future::pending().await,
    }
}
