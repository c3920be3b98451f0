//! `connection`: lists, inspects, resets and reports on the connections between partitions.

use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::Result;
use quorate_client::Code;
use quorate_core::{
    ConnectionId, ConnectionObservation, ConnectionReport, Key, KeyRange, Kind, Link,
    RecordValue as _, streams::view::PathId,
};
use quorate_json::values::record_value;
use serde::Serialize;

use super::{Context, follow, views};
use crate::{
    args::{self, ConnectionCommand, ConnectionList, ConnectionMatrix},
    failure::{Exit, Failure},
    output::{
        connections::{PathRow, SetPathRow, row_of, text_of},
        links, note,
    },
};

/// The most connections between shards that are listed. Two sets have one for each pair of their shards.
const SET_PATHS_MAX: usize = 10_000;

/// Runs a `connection` subcommand.
pub(super) async fn run(context: &Context, command: ConnectionCommand) -> Result<()> {
    match command {
        ConnectionCommand::List(args) => list(context, args).await,
        ConnectionCommand::Matrix(args) => matrix(context, args).await,
        ConnectionCommand::Show { id } => show(context, &id).await,
        ConnectionCommand::Retry { id } => retry(context, &id).await,
        ConnectionCommand::Report(args) => report(context, args).await,
    }
}

async fn list(context: &Context, args: ConnectionList) -> Result<()> {
    let states: Vec<_> = args.state.into_iter().map(Into::into).collect();
    if args.follow.watch {
        let ConnectionList { network, partition, .. } = args;
        let listed = follow::Connections { network, partition, states };
        return follow::follow(context, listed).await;
    }
    let client = context.client()?;
    let mut stored = client.list_connections(args.network.as_ref()).in_states(states.clone());
    let mut paths = client.list_paths(args.network.as_ref()).in_states(states);
    if let Some(partition) = &args.partition {
        stored = stored.of_partition(partition);
        paths = paths.of_partition(partition);
    }
    let stored = stored.await.map_err(|error| context.explain(&error))?;
    let paths = paths.limit(stored.value.len() + SET_PATHS_MAX + 1);
    let rows = views::connections(stored, paths).await.map_err(|error| context.explain(&error))?;

    let (of_sets, of_networks): (Vec<_>, Vec<_>) = rows.into_iter().partition(PathRow::is_of_sets);
    if !of_networks.is_empty() || of_sets.is_empty() {
        context.output.rows(&of_networks)?;
    }
    let has_more = of_sets.len() > SET_PATHS_MAX;
    let of_sets: Vec<_> = of_sets.into_iter().take(SET_PATHS_MAX).map(SetPathRow).collect();
    if !of_sets.is_empty() {
        context.output.rows(&of_sets)?;
    }
    if has_more {
        note(&format!(
            "only {SET_PATHS_MAX} connections between shards are listed; narrow the list with --partition or --state, or see \
             `quorate connection matrix`"
        ));
    }
    Ok(())
}

async fn matrix(
    context: &Context,
    ConnectionMatrix { worker, all }: ConnectionMatrix,
) -> Result<()> {
    let client = context.client()?;
    let mut records = match client.range(KeyRange::all(Kind::Link)).all().await {
        Err(error) if error.code() == Code::InvalidArgument => {
            let failure = Failure::rejected("this coordinator is of a release without links");
            return Err(failure.hint("`quorate connection list` shows the connections").into());
        }
        found => found.map_err(|error| context.explain(&error))?.value,
    };
    if let Some(worker) = &worker {
        records.retain(|(key, _)| {
            key.id::<Link>().is_some_and(|id| [&id.from, &id.to].contains(&worker))
        });
        if client
            .get(Key::worker(worker))
            .await
            .map_err(|error| context.explain(&error))?
            .value
            .is_none()
        {
            return Err(Failure::new(Exit::NotFound, format!("no worker {worker}")).into());
        }
    }
    let now_ms = SystemTime::now().duration_since(UNIX_EPOCH)?.as_millis().try_into()?;
    let found = records.iter().filter_map(|(key, it)| key.id::<Link>().zip(Link::of(&it.value)));
    if context.output.is_json() {
        for ((key, record), (_, link)) in
            records.iter().zip(found).filter(|(_, (id, _))| !id.is_local())
        {
            let mut row = record_value(key, &record.value);
            row["flapping"] = link.is_flapping(now_ms).into();
            row["avoided"] = link.distrust(now_ms).is_some().into();
            context.output.one("", &row)?;
        }
        return Ok(());
    }
    context.output.text(&links::matrix(&found.collect(), all || worker.is_some(), now_ms))
}

async fn show(context: &Context, id: &PathId) -> Result<()> {
    let client = context.client()?;
    if let Some(stored) = id.connection() {
        match client.get_connection(&stored).await {
            // It may be between two shards of one set.
            Err(error) if error.code() == Code::NotFound => {}
            found => {
                let row = row_of(&found.map_err(|error| context.explain(&error))?.value);
                return context.output.lines(&text_of(&row), &row);
            }
        }
    }

    let paths = client.list_paths(None).of_connection(id).await;
    let paths = paths.map_err(|error| context.explain(&error))?.value;
    // A coordinator of 0.6 lists all paths instead.
    let missing = || Failure::new(Exit::NotFound, format!("no connection {id}"));
    let path = paths.iter().find(|path| path.connection == *id).ok_or_else(missing)?;
    let row = PathRow::new(None, path);
    context.output.lines(&row.text(), &row)
}

#[derive(Serialize)]
struct RetriedRow<'a> {
    id: &'a str,
    changed: bool,
    revision: u64,
}

async fn retry(context: &Context, id: &ConnectionId) -> Result<()> {
    let call = context.client()?.retry_connection(id);
    let done = call.await.map_err(|error| context.explain(&error))?;
    let (text, changed, revision) = (id.to_string(), done.value, done.revision().get());
    let line = if changed {
        format!("connection {id} reset at revision {revision}: it reconnects")
    } else {
        format!("connection {id} is already connecting or up")
    };
    context.output.one(&line, &RetriedRow { id: &text, changed, revision })
}

#[derive(Serialize)]
struct ReportedRow<'a> {
    id: &'a str,
    changed: u32,
    stale: u32,
    revision: u64,
}

async fn report(context: &Context, args: args::ConnectionReport) -> Result<()> {
    let client = context.client()?;
    let id = args.id;
    let (from_epoch, to_epoch) = match (args.from_epoch, args.to_epoch) {
        (Some(from), Some(to)) => (from, to),
        (from, to) => {
            let found = client.get_connection(&id).await;
            let found = found.map_err(|error| context.explain(&error))?.value;
            let Some(status) = found.status else {
                let message =
                    format!("connection {id} is pending: one of its partitions has no owner");
                return Err(Failure::new(Exit::Rejected, message).into());
            };
            (from.unwrap_or(status.from.epoch), to.unwrap_or(status.to.epoch))
        }
    };
    let seen = args.broken.map_or(ConnectionObservation::Up, ConnectionObservation::Broken);
    let reports = vec![ConnectionReport { id: id.clone(), from_epoch, to_epoch, seen }];
    let call = client.report_connections(args.session, reports);
    let done = call.await.map_err(|error| context.explain(&error))?;
    let (reported, revision) = (done.value, done.revision().get());
    let line = match (reported.changed, reported.stale) {
        (0, 0) => {
            format!("connection {id} unchanged: it already shows this, or the other end disagrees")
        }
        (0, _) => format!("connection {id} unchanged: the report is for an older epoch"),
        _ => format!("connection {id} updated at revision {revision}"),
    };
    let (changed, stale) = (reported.changed, reported.stale);
    context.output.one(&line, &ReportedRow { id: &id.to_string(), changed, stale, revision })
}
