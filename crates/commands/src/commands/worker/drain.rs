//! `worker drain`, `worker cordon` and `worker undrain`: take a worker out of service, and put it back.

use std::{collections::BTreeSet, time::Duration};

use anyhow::Result;
use quorate_client::{
    Client, Error, ErrorKind,
    internal::{Drain, cordon_serving, cordons_wait_for_room, drain_serving, preview_loss},
    streams::views::RouteState,
};
use quorate_core::{Name, PartitionId, WorkerState, registry::plan::RejectedPartition};
use serde::Serialize;
use serde_json::json;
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

/// What a worker has before its drain. Empty if the account may not read that.
#[derive(Default)]
struct Preview {
    owned: BTreeSet<PartitionId>,
    /// Those that fit on no other worker.
    without_room: Vec<RejectedPartition>,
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
    let preview = preview(context, &client, args).await?;

    let (drain, revision) = if args.force {
        let done = client.drain_worker(name).force().await;
        let done = done.map_err(|error| context.explain(&error))?;
        (Drain { moving: done.value, without_room: None }, done.revision().get())
    } else {
        let done = drain_serving(&client, name).await.map_err(|error| context.explain(&error))?;
        (done.value, done.revision().get())
    };

    let moving = count(drain.moving.into(), "partition");
    let without_room =
        preview.without_room.iter().map(|rejected| rejected.partition.clone()).collect();
    let row = DrainRow { name: name.as_str(), releasing: drain.moving, revision, without_room };
    let line = format!("draining worker {name}: moving {moving}, started at revision {revision}");
    context.output.one(&line, &row)?;
    finish(context, &client, args, drain, &preview).await
}

pub(super) async fn cordon(context: &Context, args: &WorkerDrain) -> Result<()> {
    let client = context.client()?;
    let name = &args.name;
    let preview = preview(context, &client, args).await?;

    let (drain, revision) = if args.force {
        let done = client.cordon_worker(name).force().await;
        let done = done.map_err(|error| context.explain(&error))?;
        (Drain { moving: done.value, without_room: None }, done.revision().get())
    } else {
        if let Some(shortage) = shortage(None, &preview)
            && !cordons_wait_for_room(&client).await.map_err(|error| context.explain(&error))?
        {
            let hint = "until its upgrade is complete, the cluster cannot keep them served: add a \
                        worker, drain instead of cordoning, or release them with --force";
            return Err(Failure::rejected(shortage).hint(hint).into());
        }
        let done = cordon_serving(&client, name).await.map_err(|error| context.explain(&error))?;
        (done.value, done.revision().get())
    };

    if drain.moving == 0
        && let Ok(workers) = client.list_workers().await
        && workers.value.iter().all(|worker| worker.name != *name)
    {
        note(&format!("warning: there is no worker {name}; the cordon applies when one registers"));
    }
    let moving = count(drain.moving.into(), "partition");
    let row = json!({ "changed": drain.moving, "revision": revision });
    context.output.one(&format!("worker {name} is cordoned: moving {moving}"), &row)?;
    finish(context, &client, args, drain, &preview).await
}

async fn preview(context: &Context, client: &Client, args: &WorkerDrain) -> Result<Preview> {
    match read_preview(client, &args.name).await {
        Ok(preview) => Ok(preview),
        // A name may be cordoned before its worker exists.
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Preview::default()),
        Err(error) if args.wait => Err(context.explain(&error)),
        // An account may be allowed to drain, and not to read plans. Any other cause also fails the drain.
        Err(error) => {
            note(&format!("warning: cannot tell which partitions lack room: {error}"));
            Ok(Preview::default())
        }
    }
}

async fn read_preview(client: &Client, name: &Name) -> Result<Preview, Error> {
    let routes = client.list_routes(None).of_worker(name).await?.value;
    let owned: BTreeSet<PartitionId> = routes.into_iter().map(|route| route.served_by).collect();
    if owned.is_empty() {
        return Ok(Preview::default());
    }

    let (mut plan, _) = preview_loss(client, vec![name.clone()]).await?;
    plan.rejected.retain(|rejected| owned.contains(&rejected.partition));
    Ok(Preview { owned, without_room: plan.rejected })
}

/// Reports the partitions without room, and waits if the user has asked for that.
async fn finish(
    context: &Context,
    client: &Client,
    args: &WorkerDrain,
    drain: Drain,
    preview: &Preview,
) -> Result<()> {
    let name = &args.name;
    if let Some(shortage) = shortage(drain.without_room, preview) {
        let stays = format!("worker {name} keeps serving them until you add a worker or capacity");
        if args.force {
            note(&format!("warning: {shortage}"));
            note("they will be unowned until you add a worker or capacity");
        } else if args.keep_serving || args.wait {
            note(&format!("warning: {shortage}"));
            note(&stays);
        } else {
            let ways_out = format!(
                "--wait waits for that, --force releases them anyway, and `quorate worker undrain {name}` ends the drain"
            );
            return Err(Failure::rejected(shortage).hint(stays).hint(ways_out).into());
        }
    }

    if args.wait {
        wait(context, client, name, &preview.owned).await?;
    }
    Ok(())
}

/// Describes the partitions without room, if there are any. The coordinator's count decides, and the preview gives examples.
fn shortage(counted: Option<u32>, preview: &Preview) -> Option<String> {
    let examples = &preview.without_room;
    let number = counted.map_or(examples.len() as u64, u64::from);
    if number == 0 {
        return None;
    }

    let line = format!("no other worker has room for {}", count(number, "partition"));
    let Some(first) = examples.first() else { return Some(line) };
    let named = list(examples.iter().map(|rejected| &rejected.partition));
    Some(format!("{line}: {named} ({})", first.blocked))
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
