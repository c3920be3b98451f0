//! `worker`: runs a worker, or manages the cluster's workers.

mod drain;
mod register;
mod run;

use anyhow::Result;
use quorate_client::internal::worker_loads;
use quorate_core::Name;
use serde::Serialize;

use super::{Context, follow, plan, policies, session};
use crate::{
    args::{Follow, WorkerCommand},
    output::workers::worker_row,
};

/// Runs a `worker` subcommand.
pub(super) async fn run(context: &Context, command: WorkerCommand) -> Result<()> {
    match command {
        WorkerCommand::Run(args) => run::run(context, args).await,
        WorkerCommand::Register(args) => register::run(context, args).await,
        WorkerCommand::List(Follow { watch: true }) => {
            follow::follow(context, follow::Workers::default()).await
        }
        WorkerCommand::List(_) => list(context).await,
        WorkerCommand::Drain { workers, options } => match &workers.name {
            Some(name) => drain::drain(context, name, &options).await,
            None => drain::drain_labelled(context, &workers.labels()?, &options).await,
        },
        WorkerCommand::Undrain(workers) => match &workers.name {
            Some(name) => drain::undrain(context, name).await,
            None => drain::undrain_labelled(context, &workers.labels()?).await,
        },
        WorkerCommand::Cordon { name, options } => drain::cordon(context, &name, &options).await,
        WorkerCommand::Uncordon { name } => policies::uncordon(context, &name).await,
        WorkerCommand::Cordons => policies::cordons(context).await,
        WorkerCommand::Evict { name } => {
            session::show_eviction(context, context.client()?.evict_worker(&name).await)
        }
        WorkerCommand::WhatIfLost { names, check } => {
            plan::what_if_lost(context, names, check).await
        }
        WorkerCommand::Leave { name } => leave(context, &name).await,
    }
}

async fn list(context: &Context) -> Result<()> {
    let client = context.client()?;
    let found = client.list_workers().await.map_err(|error| context.explain(&error))?.value;
    let loads = policies::if_available(context, worker_loads(&client).await)?;
    let rows = found.into_iter().map(|worker| worker_row(worker, &loads));
    context.output.rows(&rows.collect::<Vec<_>>())
}

#[derive(Serialize)]
struct LeaveRow<'a> {
    name: &'a str,
    revision: u64,
}

async fn leave(context: &Context, name: &Name) -> Result<()> {
    let call = context.client()?.leave_worker(name, None);
    let left = call.await.map_err(|error| context.explain(&error))?;
    let row = LeaveRow { name: name.as_str(), revision: left.revision().get() };
    context.output.one(&format!("worker {name} removed at revision {}", row.revision), &row)
}
