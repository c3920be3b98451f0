//! `dev`: three coordinators on this machine with one command.
//!
//! ```text
//! layout (directory, ports, files) -> coordinators (in-process or children) -> ready -> follow -> stop
//! ```
//!
//! Owns the cluster's lifecycle: everything started here is stopped here, and a temporary directory
//! is removed last.

mod coordinators;
mod demo;
mod events;
mod layout;
pub(crate) mod lifeline;
mod owners;
mod processes;
mod secured;
mod welcome;
mod workers;

use std::time::Duration;

use anyhow::Result;
use quorate_client::{Client, Start, WatchOptions};
use quorate_core::{Filter, Kind};
use quorate_platform::log;
use tokio::{
    runtime::Handle,
    time::{self, Instant, MissedTickBehavior},
};

use self::{
    coordinators::Coordinators,
    demo::Counts,
    events::leader,
    layout::{Features, Layout},
    lifeline::Lifeline,
    owners::Owners,
    welcome::Welcome,
    workers::Workers,
};
use crate::{
    args::{Dev, LogFormat},
    context::Context,
    failure::{Exit, Failure},
    logging,
    output::cluster::StatusRow,
    probe::Probe,
    signals::StopSignal,
};

/// The interval between status polls of the coordinators.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The timeout of a status poll.
const POLL_TIMEOUT: Duration = Duration::from_secs(1);
/// How often the counts of the demo are shown.
const COUNT_INTERVAL: Duration = Duration::from_secs(2);
/// How long the cluster may take to become ready.
const READY_TIMEOUT: Duration = Duration::from_secs(60);
/// The default log filter. It is quiet because the printed events already show what happens.
const LOG_DEFAULT: &str = "warn,quorate_node::service::slow=off";

/// The event that a worker's process has exited.
#[derive(serde::Serialize)]
struct WorkerEnded<'a> {
    event: &'static str,
    worker: &'a str,
}

/// Runs a local cluster until shutdown is requested.
///
/// # Errors
/// Fails if the cluster cannot start, or fails while running.
pub(crate) async fn run(context: &Context, args: Dev) -> Result<()> {
    let filter = args.logging.log.as_deref().unwrap_or(LOG_DEFAULT);
    logging::install(filter, args.logging.log_format.unwrap_or(LogFormat::Text))?;
    if let Some(name) = &args.as_worker {
        return demo::worker::run(context, name).await;
    }

    let mut stop = StopSignal::install()?;
    let features = Features { tls: args.tls, etcd: args.etcd };
    let layout = Layout::open(args.dir.as_deref(), args.base_port, features)?;
    let lifeline = Lifeline::hold(&layout)?;
    let mut coordinators = Coordinators::start(&layout, &args)?;
    let mut workers = Workers::default();
    let following =
        follow(context, &layout, &lifeline, &mut coordinators, args.workers, &mut workers);
    let result = tokio::select! {
        result = following => result,
        why = stop.requested() => {
            log::info!(why, "stopping");
            Ok(())
        }
    };
    workers.stop().await;
    tokio::join!(coordinators.stop(), lifeline.release(&layout));
    let dir = layout.dir.clone();
    if let Err(error) = layout.close() {
        log::warn!(dir = %dir.display(), %error, "the temporary directory was not removed");
    }
    result
}

/// Waits until the cluster is ready, starts any workers, prints the welcome message, and then
/// reports events.
async fn follow(
    context: &Context,
    layout: &Layout,
    lifeline: &Lifeline,
    coordinators: &mut Coordinators,
    worker_count: u16,
    workers: &mut Workers,
) -> Result<()> {
    let mut config = context.client_config();
    config.endpoints = layout.endpoints();
    let security = layout.security()?;
    let probe =
        Probe::new(config.clone(), security.clone()).map_err(|error| context.explain(&error))?;
    let client = Client::secured(config, security).map_err(|error| context.explain(&error))?;
    let mut rows = tokio::select! {
        rows = ready(&probe, &client) => rows?,
        failure = coordinators.failed(lifeline, layout) => return Err(failure.into()),
    };
    let leads = leader(&rows).map_or(0, |(member_id, _)| member_id);
    if layout.secured.is_some() {
        secured::admit_workers(&client, READY_TIMEOUT)
            .await
            .map_err(|error| context.explain(&error))?;
    }
    if worker_count > 0 {
        demo::create(&client, READY_TIMEOUT).await?;
        *workers = Workers::start(worker_count, layout)?;
    }
    let welcome = Welcome::new(layout, coordinators.pids(), leads, workers.pids());
    context.output.lines(&welcome.text(), &welcome)?;

    let mut owners = std::pin::pin!(report_owners(context, &client));
    let mut counts = time::interval(COUNT_INTERVAL);
    counts.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let (library, mut counted) =
        (quorate::internal::from_raw(client.clone(), Handle::current()), None);
    let mut polls = time::interval(POLL_INTERVAL);
    polls.set_missed_tick_behavior(MissedTickBehavior::Skip);
    loop {
        tokio::select! {
            _ = polls.tick() => {
                let now = probe.probe_all(POLL_TIMEOUT).await;
                for event in events::between(&rows, &now) {
                    context.output.one(&event.line(), &event)?;
                }
                rows = now;
                for name in workers.ended() {
                    let event = WorkerEnded { event: "worker_ended", worker: &name };
                    context.output.one(&format!("worker {name} has ended"), &event)?;
                }
            }
            _ = counts.tick(), if worker_count > 0 => {
                let now = Counts::read(&library).await;
                if let Some(now) = now.filter(|now| counted.as_ref() != Some(now)) {
                    context.output.one(&now.line(), &now)?;
                    counted = Some(now);
                }
            }
            result = &mut owners, if worker_count > 0 => return result,
            failure = coordinators.failed(lifeline, layout) => return Err(failure.into()),
        }
    }
}

/// Prints who loses and gains partitions. Returns only if the output fails.
async fn report_owners(context: &Context, client: &Client) -> Result<()> {
    let filter = Filter { kinds: vec![Kind::Partition], ..Filter::default() };
    let options =
        WatchOptions { start: Start::Snapshot, filter, resync: true, ..WatchOptions::default() };
    let (mut watch, mut owners) = (client.watch(options), Owners::default());
    loop {
        match watch.next().await {
            Ok(event) => {
                for event in owners.apply(event) {
                    context.output.one(&event.line(), &event)?;
                }
            }
            // The watch outlasts outages, so this is permanent. The cluster is still of use.
            Err(error) => {
                log::warn!(%error, "changes of ownership are no longer shown");
                return std::future::pending().await;
            }
        }
    }
}

/// Waits until all coordinators respond, and one of them serves a linearizable read.
async fn ready(probe: &Probe, client: &Client) -> Result<Vec<StatusRow>> {
    let deadline = Instant::now() + READY_TIMEOUT;
    loop {
        let rows = probe.probe_all(POLL_TIMEOUT).await;
        let answering = rows.iter().all(|row| row.error.is_none());
        if answering
            && leader(&rows).is_some()
            && client.members().timeout(POLL_TIMEOUT).await.is_ok()
        {
            return Ok(rows);
        }
        if Instant::now() >= deadline {
            let error = rows.into_iter().find_map(|row| row.error).unwrap_or_default();
            let message = format!("the cluster was not ready within {READY_TIMEOUT:?}: {error}");
            return Err(Failure::new(Exit::Unavailable, message)
                .hint("--log info shows what the coordinators are doing")
                .into());
        }
        time::sleep(POLL_INTERVAL).await;
    }
}
