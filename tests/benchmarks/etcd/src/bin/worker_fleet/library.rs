//! A worker of Quorate's library, whose loads and saves take no time.
//!
//! It runs the ownership loop and the lifecycle of `serve_at`. It has no router, which would follow every shard of the set: one
//! process cannot hold 2,000 of those.

use anyhow::{Context as _, Result, bail};
use quorate_client::{
    Client, ClientConfig, SessionOptions, WorkerProfile,
    internal::{Directive, Holder, HolderOptions, Step},
};
use quorate_core::SessionId;
use tokio::{sync::oneshot, time::Instant};

use crate::{
    ledger::Lease,
    worker::{Exit, Worker},
};

pub(crate) async fn run(worker: Worker, mut exit: oneshot::Receiver<Exit>) -> Result<()> {
    let mut holder = holder(&worker)?;
    let mut session = None;
    let mut is_stopping = false;

    while !holder.lifecycle.is_finished() {
        tokio::select! {
            biased;
            exit = &mut exit, if !is_stopping => match exit? {
                Exit::Die => {
                    worker.end();
                    holder.abandon();
                    return Ok(());
                }
                Exit::Stop => {
                    is_stopping = true;
                    holder.stop();
                }
            },
            advanced = holder.advance(true) => if let Err(error) = advanced {
                eprintln!("{} retries: {error}", worker.id.identity());
            },
        }

        if holder.session().map(|current| current.id()) != session {
            if session.take().is_some() {
                worker.count_lost_session();
            }
            if let Some(opened) = holder.session() {
                session = Some(opened.id());
                let lease = Lease::Session(opened.clone());
                worker.ledger.with(|records| records.lease(worker.id, lease));
            }
        }
        while let Some(directive) = holder.directive() {
            obey(&worker, &mut holder, directive)?;
        }
    }

    worker.end();
    Ok(holder.leave().await?)
}

fn holder(worker: &Worker) -> Result<Holder> {
    let options = &worker.options;
    let registration = worker.set.registration(
        &worker.id.identity(),
        &options.of_workers(),
        SessionId::default(),
    )?;
    let profile = WorkerProfile {
        address: registration.address,
        capacity: registration.capacity,
        labels: registration.labels,
    };

    let client = Client::new(ClientConfig::new(worker.endpoints()).without_exactly_once())?;
    let session = SessionOptions::new(options.ttl());
    let ownership = client.own_partitions(&registration.name, profile, session);
    let behavior = HolderOptions {
        reports_loads: options.reports_loads,
        awaits_work: true,
        force_stop_after: None,
        ..HolderOptions::default()
    };
    Ok(Holder::new(ownership, behavior))
}

fn obey(worker: &Worker, holder: &mut Holder, directive: Directive) -> Result<()> {
    let Directive::Own(partition, epoch, step) = directive else {
        bail!("unexpected directive: {directive:?}");
    };
    let id = partition.id();
    let shard = id.number().context("a shard has no number")?;

    match step {
        Step::Load => {
            worker.serve(shard, epoch.token())?;
            holder.lifecycle.loaded(id, epoch, Instant::now());
        }
        Step::Quiesce => holder.lifecycle.quiesced(id, epoch, Instant::now()),
        Step::Save { .. } | Step::Discard(_) => {
            worker.release(shard);
            holder.lifecycle.stopped(id, epoch, Instant::now());
        }
        _ => bail!("unexpected step for {id}: {step:?}"),
    }
    Ok(())
}
