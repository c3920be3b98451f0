//! `KV`: reads, writes, transactions and compaction. A transaction that only reads bypasses the log.

use std::{sync::Arc, time::Duration};

use prost::Message as _;
use quorate_core::{
    Key, KeyRange, Revision, State,
    internal::etcd::{self, EtcdCommand, EtcdReply, KeyValue, Op, Txn},
};
use quorate_etcd_api::{
    etcdserverpb::{self as pb, kv_server::Kv, request_op, response_op},
    request, response,
};
use quorate_grpc::{
    rpc::{response_memory::Share, status::panicked},
    service::call::caller::Caller,
};
use quorate_platform::task::run_blocking;
use quorate_proto::{ErrorDetails, Reason, WriteOutcome};
use quorate_replica::{outcome::Freshness, overload::cost};
use tokio::time::{Instant, sleep};
use tonic::{Request, Response, Status, async_trait};

use super::{Etcd, Shared, unexpected_reply};

/// A read further back than this many revisions is heavy, since it scans their changes.
const LIGHT_REVISIONS_MAX: u64 = 16;
/// A read of more ranges than this is heavy.
const LIGHT_RANGES_MAX: usize = 8;
/// The delay before a transaction that was shed is proposed again.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

impl Shared {
    /// Runs a transaction. `freshness` applies only if it is read-only.
    pub(super) async fn run(
        &self,
        txn: Txn,
        freshness: Freshness,
        caller: &Caller,
    ) -> Result<(pb::ResponseHeader, EtcdReply), Status> {
        if !txn.only_reads() {
            return Box::pin(self.command(EtcdCommand::Txn(txn), caller)).await;
        }
        self.read(&Arc::new(txn), freshness, caller).await
    }

    async fn read(
        &self,
        txn: &Arc<Txn>,
        freshness: Freshness,
        caller: &Caller,
    ) -> Result<(pb::ResponseHeader, EtcdReply), Status> {
        let needs = txn.needs();
        let view = self.view(freshness, caller, &needs).await?;
        let Some(cost) = heavy(&view.state, txn) else {
            let reply = etcd::read(&view.state, txn).map_err(ErrorDetails::from)?;
            return Ok((self.header(view.state.revision(), view.term), reply));
        };
        drop(view);
        let caller = &self.with_longest_deadline(caller);
        let (view, turn) = Box::pin(self.reader.acquire_permit(cost, caller, &needs)).await?;
        let header = self.header(view.state.revision(), view.term);
        let (txn, share) = (txn.clone(), caller.share.clone());
        let read = move || -> Result<_, Status> {
            check_ranges(&view.state, &txn, &share)?;
            Ok(etcd::read(&view.state, &txn).map_err(ErrorDetails::from)?)
        };
        let (reply, _turn) = run_blocking(move || (read(), turn)).await.map_err(|_| panicked())?;
        Ok((header, reply?))
    }

    /// Runs a transaction whose reply goes to the caller, within the memory budget for responses.
    async fn respond(
        &self,
        txn: Txn,
        freshness: Freshness,
        caller: &Caller,
    ) -> Result<pb::TxnResponse, Status> {
        let response = |(header, reply)| match response::of(reply, header) {
            Some(response_op::Response::ResponseTxn(response)) => Ok(response),
            _ => Err(unexpected_reply()),
        };
        if txn.only_reads() {
            let txn = Arc::new(txn);
            return caller
                .fit(|| async { response(self.read(&txn, freshness, caller).await?) })
                .await;
        }
        self.reader.reserve_reply(&returned(&txn), caller).await?;
        // Boxed because the future is large, and reads would pay for moving it.
        response(Box::pin(self.write(txn, caller)).await?)
    }

    /// Commits a transaction. One that also reads, as each contender for a lock does, waits for
    /// capacity like a read: its scans can fill the write queue while taking little memory.
    async fn write(
        &self,
        txn: Txn,
        caller: &Caller,
    ) -> Result<(pb::ResponseHeader, EtcdReply), Status> {
        if !has_scan(&txn) {
            return self.command(EtcdCommand::Txn(txn), caller).await;
        }
        let caller = &self.with_longest_deadline(caller);
        while Instant::now() + 2 * RETRY_INTERVAL < caller.deadline {
            match self.command(EtcdCommand::Txn(txn.clone()), caller).await {
                Err(status) if was_shed(&status) => sleep(RETRY_INTERVAL).await,
                outcome => return outcome,
            }
        }
        self.command(EtcdCommand::Txn(txn), caller).await
    }

    /// Lets a scan queue beyond the default deadline. The caller's own timeout still cancels it.
    fn with_longest_deadline(&self, caller: &Caller) -> Caller {
        let max = Duration::from_millis(self.context.config.limits.deadline_ms_max);
        Caller { deadline: Instant::now() + max, ..caller.clone() }
    }

    /// Runs one operation.
    pub(super) async fn single(
        &self,
        request: request_op::Request,
        caller: &Caller,
    ) -> Result<response_op::Response, Status> {
        let freshness = match &request {
            request_op::Request::RequestRange(it) if it.serializable => self.serializable(),
            request_op::Request::RequestRange(_) => Freshness::Linearizable,
            write => {
                self.check_write_size(write.encoded_len(), caller)?;
                Freshness::Linearizable
            }
        };
        let mut all = self.respond(request::single(request)?, freshness, caller).await?.responses;
        all.pop().and_then(|it| it.response).ok_or_else(unexpected_reply)
    }
}

fn has_scan(txn: &Txn) -> bool {
    let is_scan =
        |op: &Op| matches!(op, Op::Range(keys, _) if !matches!(keys, KeyRange::Single(_)));
    txn.operations().into_iter().any(is_scan)
}

fn was_shed(status: &Status) -> bool {
    ErrorDetails::from_status(status).is_some_and(|it| {
        it.reason == Some(Reason::Overloaded) && it.outcome == WriteOutcome::NotApplied
    })
}

/// Returns the ranges whose records a transaction may return, each with its limit (0: unlimited).
fn returned(txn: &Txn) -> Vec<(KeyRange, u64)> {
    let of = |op: &Op| match op {
        Op::Range(keys, selection) if !selection.count_only => {
            Some((keys.clone(), selection.limit))
        }
        Op::Put { key, return_previous: true, .. } => {
            Some((KeyRange::Single(Key::entry(key.clone())), 0))
        }
        Op::Delete { keys, return_previous: true } => Some((keys.clone(), 0)),
        _ => None,
    };
    txn.operations().into_iter().filter_map(of).collect()
}

/// Refuses a transaction that reads the store many times over, since even building its response could exhaust the memory.
fn check_ranges(state: &State, txn: &Txn, share: &Share) -> Result<(), Status> {
    let (ranges, mut records) = (returned(txn), 0);
    for (keys, limit) in ranges.iter().filter(|_| ranges.len() > 1) {
        let limit = usize::try_from(*limit).ok().filter(|it| *it > 0).unwrap_or(usize::MAX);
        records += state.count_in(keys).min(limit);
        share.check_size(records * size_of::<KeyValue>())?;
    }
    Ok(())
}

/// Returns the cost of a heavy read, which must queue, or `None` for a light one.
fn heavy(state: &State, txn: &Txn) -> Option<u64> {
    let reads = txn.operations().into_iter().filter_map(|op| match op {
        Op::Range(keys, selection) => Some((keys, selection.revision, cost::extent(selection))),
        _ => None,
    });
    let reads = reads.chain(txn.all_compares().map(|it| (it.keys(), None, (1, usize::MAX))));
    let is_old = |past: Revision| past.get() + LIGHT_REVISIONS_MAX < state.revision().get();
    let costs = reads.take(LIGHT_RANGES_MAX + 1).enumerate().map(|(at, (keys, past, extent))| {
        if at == LIGHT_RANGES_MAX || past.is_some_and(is_old) {
            return Some(cost::READ_MAX);
        }
        let (returned, visited) = extent;
        cost::heavy_read(state, keys, returned, visited)
    });
    costs.max().flatten()
}

#[async_trait]
impl Kv for Etcd {
    async fn range(
        &self,
        request: Request<pb::RangeRequest>,
    ) -> Result<Response<pb::RangeResponse>, Status> {
        let (request, caller) = self.reader.open(request);
        match self.single(request_op::Request::RequestRange(request), &caller).await? {
            response_op::Response::ResponseRange(response) => Ok(Response::new(response)),
            _ => Err(unexpected_reply()),
        }
    }

    async fn put(
        &self,
        request: Request<pb::PutRequest>,
    ) -> Result<Response<pb::PutResponse>, Status> {
        let (request, caller) = self.writer.open(request);
        match self.single(request_op::Request::RequestPut(request), &caller).await? {
            response_op::Response::ResponsePut(response) => Ok(Response::new(response)),
            _ => Err(unexpected_reply()),
        }
    }

    async fn delete_range(
        &self,
        request: Request<pb::DeleteRangeRequest>,
    ) -> Result<Response<pb::DeleteRangeResponse>, Status> {
        let (request, caller) = self.writer.open(request);
        match self.single(request_op::Request::RequestDeleteRange(request), &caller).await? {
            response_op::Response::ResponseDeleteRange(response) => Ok(Response::new(response)),
            _ => Err(unexpected_reply()),
        }
    }

    async fn txn(
        &self,
        request: Request<pb::TxnRequest>,
    ) -> Result<Response<pb::TxnResponse>, Status> {
        let (request, caller) = self.writer.open(request);
        let (bytes, is_serializable) = (request.encoded_len(), request::is_serializable(&request));
        let max = self.context.coordinator.view().state.settings().transaction_operations_max;
        let txn = request::txn(request, usize::try_from(max).unwrap_or(usize::MAX))?;
        if !txn.only_reads() {
            self.check_write_size(bytes, &caller)?;
        }
        let freshness = if is_serializable { self.serializable() } else { Freshness::Linearizable };
        self.respond(txn, freshness, &caller).await.map(Response::new)
    }

    async fn compact(
        &self,
        request: Request<pb::CompactionRequest>,
    ) -> Result<Response<pb::CompactionResponse>, Status> {
        let (request, caller) = self.writer.open(request);
        let to = Revision(u64::try_from(request.revision).unwrap_or(0));
        let (header, _) = self.command(EtcdCommand::Compact(to), &caller).await?;
        // A compaction takes no revision that later reads could wait for, so catch up here. It has
        // succeeded even if this read fails.
        let _ = self.view(Freshness::Linearizable, &caller, &[]).await;
        Ok(Response::new(pb::CompactionResponse { header: Some(header) }))
    }
}
