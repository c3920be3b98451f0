//! A worker of the recipe: it holds a lease, serves what the leader assigns to it, and deletes the assignments that it releases.

use std::{collections::BTreeSet, time::Instant};

use anyhow::{Context as _, Result};
use quorate_etcd_api::etcdserverpb::{
    DeleteRangeRequest, request_op::Request, watch_create_request::FilterType,
};
use tokio::sync::oneshot;

use super::{
    ASSIGNED, OPERATIONS_MAX, RELEASE,
    etcd::{Etcd, Watch},
    parse_assignment, worker_key,
};
use crate::worker::{Exit, Worker};

pub(crate) async fn work(worker: Worker, exit: oneshot::Receiver<Exit>) -> Result<()> {
    let etcd = Etcd::connect(&worker.endpoints()[0])?;
    let ttl = worker.options.ttl();
    let sent_at = Instant::now();
    // The watch comes before the registration. One that starts in the past waits up to 100 ms for etcd to catch it up.
    let prefix = format!("{ASSIGNED}{}/", worker.id.identity());
    let (lease, assignments) =
        tokio::try_join!(etcd.grant(ttl), etcd.watch(&prefix, Some(FilterType::Nodelete), 0))?;
    etcd.put(&worker_key(worker.id), "", lease).await?;
    worker.renewed(sent_at);

    let mut served = BTreeSet::new();
    let exit = tokio::select! {
        failure = etcd.keep_alive(lease, ttl, |sent_at| worker.renewed(sent_at)) => return failure,
        failure = serve(&worker, &etcd, assignments, &mut served) => return failure,
        exit = exit => exit?,
    };

    if let Exit::Stop = exit {
        for shard in served {
            worker.release(shard);
        }
        etcd.revoke(lease).await?;
    }
    worker.end();
    Ok(())
}

async fn serve(
    worker: &Worker,
    etcd: &Etcd,
    mut assignments: Watch,
    served: &mut BTreeSet<u32>,
) -> Result<()> {
    loop {
        let mut deletions = Vec::new();
        for event in assignments.next().await? {
            let assignment = event.kv.context("an event has no key")?;
            let (_, shard) = parse_assignment(str::from_utf8(&assignment.key)?)?;
            if assignment.value == RELEASE {
                served.remove(&shard);
                worker.release(shard);
                let deletion = DeleteRangeRequest { key: assignment.key, ..Default::default() };
                deletions.push(Request::RequestDeleteRange(deletion));
            } else {
                served.insert(shard);
                worker.serve(shard, assignment.create_revision)?;
            }
        }

        for batch in deletions.chunks(OPERATIONS_MAX) {
            etcd.transact(None, batch.to_vec()).await?;
        }
    }
}
