//! The leader of the recipe: it wins an election, reads the state once, follows it, and writes its decisions in fenced transactions.
//!
//! It works in rounds: apply all events that have arrived, decide, and write. So no two transactions in flight concern the same shard.

use std::{
    io::{Write as _, stdout},
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use quorate_etcd_api::{
    etcdserverpb::{
        Compare, PutRequest,
        compare::{CompareResult, CompareTarget, TargetUnion},
        request_op::Request,
        watch_create_request::FilterType,
    },
    mvccpb::{Event, KeyValue, event::EventType},
};
use tokio::{task::JoinSet, time::sleep};
use tonic::Code;

use super::{
    ALL, ASSIGNED, FLEET, LEADER, OPERATIONS_MAX, PARTITIONS, RELEASE, SERVE, WORKERS,
    etcd::Etcd,
    parse_assignment,
    plan::{Assignments, Decision, Order},
};

const TTL: Duration = Duration::from_secs(10);
const TRANSACTIONS_IN_FLIGHT_MAX: usize = 16;

/// Leads until that fails. After a worker has joined, it takes no shard from a living worker for `join_delay`.
pub(crate) async fn lead(endpoint: &str, join_delay: Duration) -> Result<()> {
    let etcd = Etcd::connect(endpoint)?;
    let lease = etcd.grant(TTL).await?;
    tokio::select! {
        failure = etcd.keep_alive(lease, TTL, drop) => failure,
        failure = async { assign(&etcd, campaign(&etcd, lease).await?, join_delay).await } => failure,
    }
}

/// Waits until this process leads, and returns the revision of its election.
async fn campaign(etcd: &Etcd, lease: i64) -> Result<i64> {
    let mut resignations = etcd.watch(LEADER, Some(FilterType::Noput), 0).await?;
    loop {
        let claim = PutRequest { key: LEADER.into(), lease, ..Default::default() };
        let response = etcd.transact(Some(elected_at(0)), vec![Request::RequestPut(claim)]).await?;
        if response.succeeded {
            return Ok(response.header.context("a response has no header")?.revision);
        }
        resignations.next().await?;
    }
}

/// Tests when the leader's key was created. The revision 0 means that there is no leader.
fn elected_at(revision: i64) -> Compare {
    Compare {
        result: CompareResult::Equal.into(),
        target: CompareTarget::Create.into(),
        key: LEADER.into(),
        target_union: Some(TargetUnion::CreateRevision(revision)),
        ..Default::default()
    }
}

async fn assign(etcd: &Etcd, election: i64, join_delay: Duration) -> Result<()> {
    let mut assignments = Assignments::default();
    let snapshot = etcd.list(ALL).await?;
    // In reverse order, the fleet comes before its assignments.
    for stored in snapshot.kvs.iter().rev() {
        apply_put(&mut assignments, stored)?;
    }

    // Two watches spare the leader the echo of its own writes.
    let next = snapshot.header.context("a response has no header")?.revision + 1;
    let mut fleet = etcd.watch(FLEET, None, next).await?;
    let mut releases = etcd.watch(ASSIGNED, Some(FilterType::Noput), next).await?;
    writeln!(stdout(), "elected")?;

    let mut is_outdated = true;
    loop {
        let delay_left = assignments.joined_at.map(|at| join_delay.saturating_sub(at.elapsed()));
        tokio::select! {
            biased;
            events = fleet.next() => apply(&mut assignments, &events?)?,
            events = releases.next() => apply(&mut assignments, &events?)?,
            () = std::future::ready(()), if is_outdated => {
                let mut decisions = assignments.grant();
                if delay_left.is_none_or(|left| left.is_zero()) {
                    assignments.joined_at = None;
                    decisions.extend(assignments.reclaim());
                }
                // After a refusal, the event that a worker has left is on its way, and starts the next round.
                for refused in write(etcd, election, &decisions).await? {
                    assignments.undo(&refused);
                }
                is_outdated = false;
                continue;
            }
            () = sleep(delay_left.unwrap_or_default()), if delay_left.is_some() => {}
        }
        is_outdated = true;
    }
}

fn apply(assignments: &mut Assignments, events: &[Event]) -> Result<()> {
    for event in events {
        let stored = event.kv.as_ref().context("an event has no key")?;
        let key = str::from_utf8(&stored.key)?;
        if event.r#type() == EventType::Put {
            apply_put(assignments, stored)?;
        } else if let Some(worker) = worker_of(key) {
            assignments.leave(worker);
        } else {
            let (worker, shard) = parse_assignment(key)?;
            assignments.released(worker, shard);
        }
    }
    Ok(())
}

fn apply_put(assignments: &mut Assignments, stored: &KeyValue) -> Result<()> {
    let key = str::from_utf8(&stored.key)?;
    if key == PARTITIONS {
        assignments.grow_to(str::from_utf8(&stored.value)?.parse()?);
    } else if let Some(worker) = worker_of(key) {
        assignments.join(worker, stored.lease);
    } else if key != LEADER {
        let (worker, shard) = parse_assignment(key)?;
        let order = if stored.value == RELEASE { Order::Release } else { Order::Serve };
        assignments.adopt(worker, shard, order);
    }
    Ok(())
}

fn worker_of(key: &str) -> Option<&str> {
    key.strip_prefix(WORKERS)?.strip_suffix('/')
}

/// Writes decisions in full transactions, several at a time. Returns those that were refused because a worker's lease has ended.
async fn write(etcd: &Etcd, election: i64, decisions: &[Decision]) -> Result<Vec<Decision>> {
    let mut refused = Vec::new();
    let mut in_flight = JoinSet::new();
    let mut batches = decisions.chunks(OPERATIONS_MAX);
    loop {
        while in_flight.len() < TRANSACTIONS_IN_FLIGHT_MAX
            && let Some(batch) = batches.next()
        {
            in_flight.spawn(write_batch(etcd.clone(), election, batch.to_vec()));
        }
        match in_flight.join_next().await {
            Some(outcome) => refused.extend(outcome??),
            None => return Ok(refused),
        }
    }
}

async fn write_batch(etcd: Etcd, election: i64, batch: Vec<Decision>) -> Result<Vec<Decision>> {
    match etcd.transact(Some(elected_at(election)), batch.iter().map(put).collect()).await {
        Ok(response) => {
            ensure!(response.succeeded, "another leader was elected");
            Ok(Vec::new())
        }
        Err(status) if status.code() == Code::NotFound => Ok(batch),
        Err(status) => Err(status.into()),
    }
}

fn put(decision: &Decision) -> Request {
    let value = match decision.order {
        Order::Serve => SERVE,
        Order::Release => RELEASE,
    };
    Request::RequestPut(PutRequest {
        key: format!("{ASSIGNED}{}/{}", decision.worker, decision.shard).into(),
        value: value.into(),
        lease: decision.lease,
        ..Default::default()
    })
}
