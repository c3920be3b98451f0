//! `worker drain` and `worker undrain`: take a worker out of service, and put it back.

use std::{collections::BTreeSet, time::Duration};

use anyhow::Result;
use quorate_client::{
    Client, Error, ErrorKind,
    internal::{drain_serving, preview_loss},
    streams::views::RouteState,
};
use quorate_core::{Name, PartitionId, WorkerState, registry::plan::RejectedPartition};
use serde::Serialize;
use tokio::time::{Instant, sleep};

use crate::{
    args::WorkerDrain,
    commands::Context,
    failure::{Exit, Failure},
    output::{note, text::count},
};

/// How many partitions a message names.
const NAMED_MAX: usize = 5;
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const REPORT_INTERVAL: Duration = Duration::from_secs(3);

#[derive(Serialize)]
struct DrainRow<'a> {
    name: &'a str,
    releasing: u32,
    revision: u64,
    /// The partitions that fit on no other worker.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    without_room: Vec<PartitionId>,
}

pub(super) async fn undrain(context: &Context, name: &Name) -> Result<()> {
    let done =
        context.client()?.undrain_worker(name).await.map_err(|error| context.explain(&error))?;
    let revision = done.revision().get();
    let row =
        DrainRow { name: name.as_str(), releasing: done.value, revision, without_room: Vec::new() };
    context.output.one(&format!("worker {name} back in service at revision {revision}"), &row)
}

pub(super) async fn drain(context: &Context, args: &WorkerDrain) -> Result<()> {
    let client = context.client()?;
    let name = &args.name;
    let mut owned = BTreeSet::new();
    let mut without_room = Vec::new();
    match preview(&client, name).await {
        Ok(found) => (owned, without_room) = found,
        Err(error) if args.wait => return Err(context.explain(&error)),
        // An account may be allowed to drain, and not to read plans. Any other cause also fails the drain.
        Err(error) if error.kind() != ErrorKind::NotFound => {
            note(&format!("warning: cannot tell whether the other workers have room: {error}"));
        }
        Err(_) => {}
    }
    warn(args, &without_room);

    let done = if args.keep_serving {
        let done = drain_serving(&client, name).await;
        done.map_err(|error| context.explain(&error))?
    } else {
        client.drain_worker(name).await.map_err(|error| context.explain(&error))?
    };
    let revision = done.revision().get();
    let moving = count(done.value.into(), "partition");
    let without_room = without_room.into_iter().map(|rejected| rejected.partition).collect();
    let row = DrainRow { name: name.as_str(), releasing: done.value, revision, without_room };
    let line = format!("draining worker {name}: moving {moving}, started at revision {revision}");
    context.output.one(&line, &row)?;

    if args.wait {
        wait(context, &client, name, &owned).await?;
    }
    Ok(())
}

/// Returns a worker's partitions, and those of them that fit nowhere else.
async fn preview(
    client: &Client,
    name: &Name,
) -> Result<(BTreeSet<PartitionId>, Vec<RejectedPartition>), Error> {
    let routes = client.list_routes(None).of_worker(name).await?.value;
    let owned: BTreeSet<PartitionId> = routes.into_iter().map(|route| route.served_by).collect();
    let (mut plan, _) = preview_loss(client, vec![name.clone()]).await?;
    plan.rejected.retain(|rejected| owned.contains(&rejected.partition));
    Ok((owned, plan.rejected))
}

fn warn(args: &WorkerDrain, without_room: &[RejectedPartition]) {
    let Some(first) = without_room.first() else { return };
    let name = &args.name;
    note(&format!(
        "warning: no other worker has room for {}: {} ({})",
        count(without_room.len() as u64, "partition"),
        list(without_room.iter().map(|rejected| &rejected.partition)),
        first.blocked
    ));
    note(&if args.keep_serving {
        format!("worker {name} keeps serving them until you add a worker or capacity")
    } else {
        format!(
            "they will be unowned until you add a worker or capacity. `quorate worker undrain {name}` ends the \
             drain, and `quorate worker drain {name} --keep-serving` leaves them with the worker"
        )
    });
}

/// Waits until the worker owns nothing, and other workers serve what it had.
async fn wait(
    context: &Context,
    client: &Client,
    name: &Name,
    owned: &BTreeSet<PartitionId>,
) -> Result<()> {
    let timeout = context.global.startup_timeout();
    let until = Instant::now() + timeout;
    let mut report_at = Instant::now() + REPORT_INTERVAL;
    let mut last_report = String::new();
    loop {
        let report = match waits_for(client, name, owned).await {
            Ok(Progress::Done) => {
                note(&format!("worker {name} is drained: other workers serve its partitions"));
                return Ok(());
            }
            Ok(Progress::Undrained) => {
                return Err(Failure::rejected(format!("worker {name} is back in service")).into());
            }
            Ok(Progress::Waiting(report)) => report,
            Err(error) if error.kind() == ErrorKind::Unavailable => error.to_string(),
            Err(error) => return Err(context.explain(&error)),
        };
        if Instant::now() >= until {
            let line = format!("the drain of {name} has not ended within {timeout:?}: {report}");
            let failure = Failure::new(Exit::Rejected, line)
                .hint("the drain continues; `quorate partition holds` shows what it waits for");
            return Err(failure.into());
        }
        if Instant::now() >= report_at && report != last_report {
            note(&format!("waiting: {report}"));
            report_at = Instant::now() + REPORT_INTERVAL;
            last_report = report;
        }
        sleep(POLL_INTERVAL).await;
    }
}

enum Progress {
    Waiting(String),
    Done,
    Undrained,
}

async fn waits_for(
    client: &Client,
    name: &Name,
    owned: &BTreeSet<PartitionId>,
) -> Result<Progress, Error> {
    let workers = client.list_workers().await?.value;
    if let Some(worker) = workers.iter().find(|worker| worker.name == *name) {
        if worker.worker.value.state == WorkerState::Active {
            return Ok(Progress::Undrained);
        }
        if worker.partitions > 0 {
            let left = count(worker.partitions.into(), "partition");
            return Ok(Progress::Waiting(format!("it still owns {left}")));
        }
    }

    let networks: BTreeSet<&Name> = owned.iter().map(|id| &id.network).collect();
    let mut unserved = BTreeSet::new();
    for network in networks {
        let routes = match client.list_routes(Some(network)).await {
            Err(error) if error.kind() == ErrorKind::NotFound => continue,
            routes => routes?.value,
        };
        for route in routes {
            if route.state != RouteState::Serving && owned.contains(&route.served_by) {
                unserved.insert(route.served_by);
            }
        }
    }
    if unserved.is_empty() {
        return Ok(Progress::Done);
    }
    Ok(Progress::Waiting(format!("no other worker serves {} yet", list(unserved.iter()))))
}

/// Such as `carts/0, carts/3 and 14 more`.
fn list<'a>(ids: impl ExactSizeIterator<Item = &'a PartitionId>) -> String {
    let more = ids.len().saturating_sub(NAMED_MAX);
    let named: Vec<String> = ids.take(NAMED_MAX).map(ToString::to_string).collect();
    if more == 0 { named.join(", ") } else { format!("{} and {more} more", named.join(", ")) }
}
