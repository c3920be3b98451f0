//! `worker drain`, `worker cordon` and `worker undrain`: take workers out of service, and put them back.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Display,
    slice,
    time::Duration,
};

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
    args::DrainOptions,
    commands::Context,
    failure::{Exit, Failure},
    output::{note, text::count},
};

/// How many partitions or workers a message names.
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

/// Like [`DrainRow`], for the workers that labels have selected.
#[derive(Serialize)]
struct LabelledRow<'a> {
    workers: &'a [Name],
    releasing: u32,
    revision: u64,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    without_room: Vec<PartitionId>,
}

type Labels = BTreeMap<String, String>;

/// The workers of one drain.
struct Drained<'a> {
    workers: &'a [Name],
    /// The arguments that select them.
    selector: String,
}

impl<'a> Drained<'a> {
    fn one(name: &'a Name) -> Self {
        Self { workers: slice::from_ref(name), selector: name.to_string() }
    }
}

/// What workers have before their drain. Empty if the account may not read that.
#[derive(Default)]
struct Preview {
    owned: BTreeSet<PartitionId>,
    /// Those that fit on no other worker.
    without_room: Vec<RejectedPartition>,
}

impl Preview {
    fn stuck(&self) -> Vec<PartitionId> {
        self.without_room.iter().map(|rejected| rejected.partition.clone()).collect()
    }
}

pub(super) async fn undrain(context: &Context, name: &Name) -> Result<()> {
    let done =
        context.client()?.undrain_worker(name).await.map_err(|error| context.explain(&error))?;
    let revision = done.revision().get();
    let row =
        DrainRow { name: name.as_str(), releasing: done.value, revision, without_room: Vec::new() };
    context.output.one(&format!("worker {name} back in service at revision {revision}"), &row)
}

pub(super) async fn undrain_labelled(context: &Context, labels: &Labels) -> Result<()> {
    let done = context.client()?.undrain_workers(labels).await;
    let done = done.map_err(|error| context.explain(&error))?;
    let revision = done.revision().get();
    let workers = &done.value.workers;
    let row =
        LabelledRow { workers, releasing: done.value.moving, revision, without_room: Vec::new() };
    let line = format!("{} back in service at revision {revision}", named(workers));
    context.output.one(&line, &row)
}

pub(super) async fn drain_labelled(
    context: &Context,
    labels: &Labels,
    args: &DrainOptions,
) -> Result<()> {
    let client = context.client()?;
    let preview = usable(context, preview_labelled(&client, labels).await, args)?;

    let mut call = client.drain_workers(labels);
    if args.force {
        call = call.force();
    }
    let done = call.await.map_err(|error| context.explain(&error))?;
    let revision = done.revision().get();
    let workers = &done.value.workers;
    let drain = Drain { moving: done.value.moving, without_room: Some(done.value.without_room) };

    let moving = count(drain.moving.into(), "partition");
    let row =
        LabelledRow { workers, releasing: drain.moving, revision, without_room: preview.stuck() };
    let line =
        format!("draining {}: moving {moving}, started at revision {revision}", named(workers));
    context.output.one(&line, &row)?;

    let selector: Vec<String> =
        labels.iter().map(|(name, value)| format!("{name}={value}")).collect();
    let drained = Drained { workers, selector: format!("--label {}", selector.join(",")) };
    finish(context, &client, args, &drained, drain, &preview).await
}

pub(super) async fn drain(context: &Context, name: &Name, args: &DrainOptions) -> Result<()> {
    let client = context.client()?;
    let preview = usable(context, preview(&client, slice::from_ref(name)).await, args)?;

    let (drain, revision) = if args.force {
        let done = client.drain_worker(name).force().await;
        let done = done.map_err(|error| context.explain(&error))?;
        (Drain { moving: done.value, without_room: None }, done.revision().get())
    } else {
        let done = drain_serving(&client, name).await.map_err(|error| context.explain(&error))?;
        (done.value, done.revision().get())
    };

    let moving = count(drain.moving.into(), "partition");
    let without_room = preview.stuck();
    let row = DrainRow { name: name.as_str(), releasing: drain.moving, revision, without_room };
    let line = format!("draining worker {name}: moving {moving}, started at revision {revision}");
    context.output.one(&line, &row)?;
    finish(context, &client, args, &Drained::one(name), drain, &preview).await
}

pub(super) async fn cordon(context: &Context, name: &Name, args: &DrainOptions) -> Result<()> {
    let client = context.client()?;
    let preview = usable(context, preview(&client, slice::from_ref(name)).await, args)?;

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
        && let Ok(workers) = client.list_workers().without_loads().await
        && workers.value.iter().all(|worker| worker.name != *name)
    {
        note(&format!("warning: there is no worker {name}; the cordon applies when one registers"));
    }
    let moving = count(drain.moving.into(), "partition");
    let row = json!({ "changed": drain.moving, "revision": revision });
    context.output.one(&format!("worker {name} is cordoned: moving {moving}"), &row)?;
    finish(context, &client, args, &Drained::one(name), drain, &preview).await
}

/// Returns an empty preview if the drain can do without one that has failed.
fn usable(context: &Context, read: Result<Preview, Error>, args: &DrainOptions) -> Result<Preview> {
    match read {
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

async fn preview_labelled(client: &Client, labels: &Labels) -> Result<Preview, Error> {
    let mut workers = client.list_workers().without_loads().await?.value;
    workers.retain(|found| {
        labels.iter().all(|(name, value)| found.worker.value.labels.get(name) == Some(value))
    });
    preview(client, &workers.into_iter().map(|found| found.name).collect::<Vec<_>>()).await
}

async fn preview(client: &Client, workers: &[Name]) -> Result<Preview, Error> {
    let mut owned = BTreeSet::new();
    for name in workers {
        let routes = client.list_routes(None).of_worker(name).await?.value;
        owned.extend(routes.into_iter().map(|route| route.served_by));
    }
    if owned.is_empty() {
        return Ok(Preview::default());
    }

    let (mut plan, _) = preview_loss(client, workers.to_vec()).await?;
    plan.rejected.retain(|rejected| owned.contains(&rejected.partition));
    Ok(Preview { owned, without_room: plan.rejected })
}

/// Reports the partitions without room, and waits if the user has asked for that.
async fn finish(
    context: &Context,
    client: &Client,
    args: &DrainOptions,
    drained: &Drained<'_>,
    drain: Drain,
    preview: &Preview,
) -> Result<()> {
    let Drained { workers, selector } = drained;
    if let Some(shortage) = shortage(drain.without_room, preview) {
        let keep = if workers.len() == 1 { "keeps" } else { "keep" };
        let stays =
            format!("{} {keep} serving them until you add a worker or capacity", named(workers));
        if args.force {
            note(&format!("warning: {shortage}"));
            note("they will be unowned until you add a worker or capacity");
        } else if args.keep_serving || args.wait {
            note(&format!("warning: {shortage}"));
            note(&stays);
        } else {
            let ways_out = format!(
                "--wait waits for that, --force releases them anyway, and `quorate worker undrain {selector}` ends the drain"
            );
            return Err(Failure::rejected(shortage).hint(stays).hint(ways_out).into());
        }
    }

    if args.wait {
        wait(context, client, workers, &preview.owned).await?;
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
    let ids = list(examples.iter().map(|rejected| &rejected.partition));
    Some(format!("{line}: {ids} ({})", first.blocked))
}

/// Waits until the workers own nothing, and others serve what they had.
async fn wait(
    context: &Context,
    client: &Client,
    workers: &[Name],
    owned: &BTreeSet<PartitionId>,
) -> Result<()> {
    let timeout = context.global.startup_timeout();
    let until = Instant::now() + timeout;
    let mut report_at = Instant::now() + REPORT_INTERVAL;
    let mut last_report = String::new();
    loop {
        let report = match waits_for(client, workers, owned).await {
            Ok(Progress::Done) => {
                let (are, their) =
                    if workers.len() == 1 { ("is", "its") } else { ("are", "their") };
                let drained = named(workers);
                note(&format!("{drained} {are} drained: other workers serve {their} partitions"));
                return Ok(());
            }
            Ok(Progress::Undrained(name)) => {
                return Err(Failure::rejected(format!("worker {name} is back in service")).into());
            }
            Ok(Progress::Waiting(report)) => report,
            Err(error) if error.kind() == ErrorKind::Unavailable => error.to_string(),
            Err(error) => return Err(context.explain(&error)),
        };
        if Instant::now() >= until {
            let names = list(workers.iter());
            let line = format!("the drain of {names} has not ended within {timeout:?}: {report}");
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
    Undrained(Name),
}

async fn waits_for(
    client: &Client,
    drained: &[Name],
    owned: &BTreeSet<PartitionId>,
) -> Result<Progress, Error> {
    let mut workers = client.list_workers().without_loads().await?.value;
    workers.retain(|found| drained.contains(&found.name));
    if let Some(found) =
        workers.iter().find(|found| found.worker.value.state == WorkerState::Active)
    {
        return Ok(Progress::Undrained(found.name.clone()));
    }
    let left: u64 = workers.iter().map(|found| u64::from(found.partitions)).sum();
    if left > 0 {
        let they_own = if drained.len() == 1 { "it still owns" } else { "they still own" };
        return Ok(Progress::Waiting(format!("{they_own} {}", count(left, "partition"))));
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

/// Such as `worker a` or `workers a, b`.
fn named(workers: &[Name]) -> String {
    let noun = if workers.len() == 1 { "worker" } else { "workers" };
    format!("{noun} {}", list(workers.iter()))
}

/// Such as `carts/0, carts/3 and 14 more`.
fn list(ids: impl ExactSizeIterator<Item = impl Display>) -> String {
    let more = ids.len().saturating_sub(NAMED_MAX);
    let named: Vec<String> = ids.take(NAMED_MAX).map(|id| id.to_string()).collect();
    if more == 0 { named.join(", ") } else { format!("{} and {more} more", named.join(", ")) }
}
