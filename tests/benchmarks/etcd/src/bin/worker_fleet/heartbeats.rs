//! A worker that calls `PartitionService.Heartbeat` in a loop, by the rules of docs/guides/heartbeats.md.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use anyhow::{Result, bail};
use quorate_proto::v1::{
    HeartbeatRequest, HeartbeatResponse, OwnedShard, ShardReport, ShardReportType,
    partition_service_client::PartitionServiceClient,
};
use tokio::{sync::oneshot, time::sleep};
use tonic::transport::Endpoint;

use crate::worker::{Exit, Worker};

const RETRY_AFTER: Duration = Duration::from_millis(200);

pub(crate) async fn run(worker: Worker, exit: oneshot::Receiver<Exit>) -> Result<()> {
    tokio::select! {
        failure = send_heartbeats(&worker) => failure,
        exit = exit => match exit? {
            Exit::Die => {
                worker.end();
                Ok(())
            }
            Exit::Stop => bail!("no benchmark stops a heartbeat worker gracefully"),
        },
    }
}

async fn send_heartbeats(worker: &Worker) -> Result<()> {
    let options = &worker.options;
    let mut request = HeartbeatRequest {
        set: worker.set.name.to_string(),
        name: worker.id.identity(),
        capacity: options.capacity.unwrap_or(0),
        reports_serving: options.reports_loads,
        ttl_ms: options.ttl().as_millis().try_into()?,
        ..Default::default()
    };
    let mut tokens = BTreeMap::new();

    for address in worker.endpoints().iter().cycle() {
        let endpoint = Endpoint::from_shared(format!("http://{address}"))?;
        let channel = endpoint.timeout(options.ttl() * 3 / 10).connect_lazy();
        let mut partitions = PartitionServiceClient::new(channel);
        loop {
            let sent_at = Instant::now();
            let Ok(response) = partitions.heartbeat(request.clone()).await else { break };
            let response = response.into_inner();
            if response.expired {
                worker.count_lost_session();
            }
            request.reports = obey(worker, &mut tokens, &response)?;
            request.cursor = response.cursor;
            worker.renewed(sent_at);
        }
        sleep(RETRY_AFTER).await;
    }
    bail!("there are no endpoints")
}

/// Serves what a response lists, and returns the reports for the next request. `tokens` has the shards of the previous response.
fn obey(
    worker: &Worker,
    tokens: &mut BTreeMap<u32, i64>,
    response: &HeartbeatResponse,
) -> Result<Vec<ShardReport>> {
    let listed = response.shards.iter().map(|shard| (shard.shard, shard.token)).collect();
    let former = std::mem::replace(tokens, listed);
    for (shard, token) in &former {
        if tokens.get(shard) != Some(token) {
            worker.release(*shard);
        }
    }

    let mut reports = Vec::new();
    for shard in &response.shards {
        if former.get(&shard.shard) != Some(&shard.token) {
            worker.serve(shard.shard, shard.token)?;
        }
        if shard.release {
            worker.release(shard.shard);
            reports.push(report(shard, ShardReportType::Released));
        } else if shard.loading {
            reports.push(report(shard, ShardReportType::Serving));
        }
    }
    Ok(reports)
}

fn report(shard: &OwnedShard, kind: ShardReportType) -> ShardReport {
    ShardReport {
        partition: shard.partition.clone(),
        token: shard.token,
        release_id: shard.release_id,
        r#type: kind.into(),
        ..Default::default()
    }
}
