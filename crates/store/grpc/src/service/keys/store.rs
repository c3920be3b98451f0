//! `StoreService`: keys, values and transactions.

use std::sync::Arc;

use futures::stream::BoxStream;
use prost::Message as _;
use quorate_core::{
    KeyRange, Kind, Operation, Revision, State, Transaction,
    internal::{Visible, range_need},
};
use quorate_platform::task;
use quorate_proto::{
    ConvertError,
    convert::{
        Header,
        key::required_range,
        transaction::{PutKeys, delete_response, put_response, transaction_response},
    },
    v1::{self, store_service_server::StoreService},
};
use quorate_replica::header;
use tokio_util::task::AbortOnDropHandle;
use tonic::{Request, Response, Status, Streaming, async_trait};

use super::page::{Bounds, Detail, Page, page, records_max, room};
use crate::{
    rpc::{framed, status::panicked},
    service::{
        call::{
            caller::Caller,
            pipeline::{self, Pipelines},
            read::{Extent, Reader},
            write::{Sender, Writer},
        },
        streams::lists,
    },
};

/// Field path of a put within the transaction that it is converted to.
pub(crate) const PUT: &str = "success[0].put";
/// Field path of a delete within the transaction that it is converted to.
const DELETE: &str = "success[0].delete";

/// Implements `StoreService`.
#[derive(Clone)]
pub(crate) struct Store {
    pub(crate) reader: Reader,
    pub(crate) writer: Writer,
    pub(crate) response_bytes_max: usize,
    pub(crate) pipelines: Pipelines,
}

/// A parsed range request.
struct Query {
    range: KeyRange,
    extent: Extent,
    detail: Detail,
    limit: u32,
    counts_all: bool,
    created_max: Option<Revision>,
    bytes_max: usize,
}

/// The handlers, shared by unary RPCs and pipelines.
impl Store {
    pub(crate) async fn serve_range(
        &self,
        request: v1::RangeRequest,
        caller: Caller,
    ) -> Result<v1::RangeResponse, Status> {
        let options = request.read;
        let query = Query::new(request, self.response_bytes_max)?;
        let needs = [range_need(query.range.clone())];
        let (view, header) = self.reader.view(options, &caller, &needs).await?;
        let visible = caller.identity.visible(&view.state, &needs)?;

        // A caller who sees only part of the range may scan all of it to fill one page.
        let extent = if visible.covers(&needs) { query.extent } else { Extent::ALL };
        let cost = extent.cost(&view.state, &query.range);
        // The usual case: a light read whose response fits in memory needs no permit.
        if cost.is_none() {
            let response = query.respond(&view.state, header, &visible);
            let bytes = response.encoded_len();
            caller.trace.with(|record| record.response_bytes = Some(bytes));
            if caller.share.try_reserve(bytes) {
                return Ok(response);
            }
        }
        drop(view);

        // Spawn a task: a pipeline that is not read stops polling its calls, which would then keep
        // their scan permits.
        let reader = self.reader.clone();
        let query = Arc::new(query);
        let reading =
            async move { caller.fit(|| read_in_turn(&reader, &query, cost, &caller)).await };
        AbortOnDropHandle::new(task::spawn(reading)).await.map_err(|_| panicked())?
    }

    pub(crate) async fn serve_put(
        &self,
        mut request: v1::PutRequest,
        caller: Caller,
    ) -> Result<v1::PutResponse, Status> {
        let context = request.context.take();
        let transaction = Transaction::try_from(request)?;
        let sender = Sender::new(context, &transaction, caller)?;
        let keys = PutKeys::of(&transaction);

        self.reserve_reply(&transaction, &sender.caller).await?;
        let (header, reply) = self.writer.transaction(transaction, PUT, &sender).await?;
        Ok(put_response(header, &keys, &reply))
    }

    pub(crate) async fn serve_delete(
        &self,
        mut request: v1::DeleteRequest,
        caller: Caller,
    ) -> Result<v1::DeleteResponse, Status> {
        let context = request.context.take();
        let transaction = Transaction::try_from(request)?;
        let sender = Sender::new(context, &transaction, caller)?;

        self.reserve_reply(&transaction, &sender.caller).await?;
        let (header, reply) = self.writer.transaction(transaction, DELETE, &sender).await?;
        Ok(delete_response(header, &reply))
    }

    pub(crate) async fn serve_transaction(
        &self,
        mut request: v1::TransactionRequest,
        caller: Caller,
    ) -> Result<v1::TransactionResponse, Status> {
        let context = request.context.take();
        let transaction = Transaction::try_from(request)?;
        let sender = Sender::new(context, &transaction, caller)?;
        let keys = PutKeys::of(&transaction);

        self.reserve_reply(&transaction, &sender.caller).await?;
        let (header, reply) = self.writer.transaction(transaction, "", &sender).await?;
        Ok(transaction_response(header, &keys, &reply))
    }

    /// Reserves memory for the records that a transaction returns.
    pub(crate) async fn reserve_reply(
        &self,
        transaction: &Transaction,
        caller: &Caller,
    ) -> Result<(), Status> {
        let returned = |operation: &Operation| match operation {
            Operation::Get { range, limit } => Some((range.clone(), u64::from(*limit))),
            Operation::Put { key, return_previous: true, .. } => {
                Some((KeyRange::Single(key.clone()), 0))
            }
            Operation::Delete { range, return_previous: true } => Some((range.clone(), 0)),
            Operation::Put { .. } | Operation::Delete { .. } => None,
        };

        let operations = transaction.success.iter().chain(&transaction.failure);
        let ranges: Vec<_> = operations.filter_map(returned).collect();
        self.reader.reserve_reply(&ranges, caller).await
    }
}

impl Query {
    fn new(request: v1::RangeRequest, bytes_max: usize) -> Result<Self, Status> {
        let range = required_range(request.selector, "selector")?;
        let counts_all = request.count_only || !request.without_count;
        let created_max = (request.created_max != 0).then_some(Revision(request.created_max));
        if created_max.is_some() && range.kind() != Kind::Entry {
            return Err(ConvertError::new("created_max", "is only for entries").into());
        }
        let extent = match (request.count_only, created_max) {
            (true, _) => Extent::NONE,
            (false, None) => Extent::page(request.limit),
            // The search is short only if keys that were created together are close to each other.
            (false, Some(_)) => Extent { visited: usize::MAX, ..Extent::page(request.limit) },
        };
        let detail = match (request.count_only, request.keys_only) {
            (true, _) => Detail::CountOnly,
            (false, true) => Detail::KeysOnly,
            (false, false) => Detail::Full,
        };
        Ok(Self { range, extent, detail, limit: request.limit, counts_all, created_max, bytes_max })
    }

    fn respond(&self, state: &State, header: Header, visible: &Visible) -> v1::RangeResponse {
        let header = Some(header.into());
        let rest = v1::RangeResponse { header, records: vec![], more: true, count: u64::MAX };
        let bounds = Bounds {
            records_max: records_max(self.limit, state.settings().range_records_max),
            bytes_max: room(self.bytes_max, &rest),
            counts_all: self.counts_all,
            created_max: self.created_max,
        };

        let Page { records, more, count } = page(state, &self.range, self.detail, bounds, visible);
        v1::RangeResponse { header, records, more, count }
    }
}

/// Waits for a scan permit and reads the latest view, which is at least as fresh as the one the
/// caller waited for. `cost` is `None` for a light read.
async fn read_in_turn(
    reader: &Reader,
    query: &Arc<Query>,
    cost: Option<u64>,
    caller: &Caller,
) -> Result<v1::RangeResponse, Status> {
    let needs = [range_need(query.range.clone())];
    let (view, turn) = reader.acquire_permit(cost.unwrap_or(0), caller, &needs).await?;
    let query = query.clone();
    let header = header::of_view(reader.coordinator().member_id(), &view);
    let visible = caller.identity.visible(&view.state, &needs)?;

    // A filtered read may visit millions of records, which must not block the threads of consensus.
    let read =
        task::run_blocking(move || (query.respond(&view.state, header, &visible), turn)).await;
    read.map(|(response, _turn)| response).map_err(|_| panicked())
}

#[async_trait]
impl StoreService for Store {
    async fn list_folder(
        &self,
        request: Request<v1::ListFolderRequest>,
    ) -> Result<Response<v1::ListFolderResponse>, Status> {
        lists::first_page(&self.reader, request.get_ref().read, request).await
    }

    async fn history(
        &self,
        request: Request<v1::KeyHistoryRequest>,
    ) -> Result<Response<v1::KeyHistoryResponse>, Status> {
        lists::first_page(&self.reader, request.get_ref().read, request).await
    }

    async fn timeline(
        &self,
        request: Request<v1::TimelineRequest>,
    ) -> Result<Response<v1::TimelineResponse>, Status> {
        let (request, caller) = self.reader.open(request);
        let (_, header) = self.reader.view(request.read, &caller, &[]).await?;

        let mut response =
            v1::TimelineResponse { header: Some(header.into()), ..Default::default() };
        for (revision, age) in self.reader.coordinator().store().timeline() {
            let applied = v1::AppliedRevision {
                revision: revision.get(),
                age_us: u64::try_from(age.as_micros()).unwrap_or(u64::MAX),
            };
            response.revisions.push(applied);
        }
        Ok(Response::new(response))
    }

    async fn range(
        &self,
        request: Request<v1::RangeRequest>,
    ) -> Result<Response<v1::RangeResponse>, Status> {
        let (request, caller) = self.reader.open(request);
        self.serve_range(request, caller).await.map(Response::new)
    }

    async fn put(
        &self,
        request: Request<v1::PutRequest>,
    ) -> Result<Response<v1::PutResponse>, Status> {
        let (request, caller) = self.writer.open(request);
        self.serve_put(request, caller).await.map(Response::new)
    }

    async fn delete(
        &self,
        request: Request<v1::DeleteRequest>,
    ) -> Result<Response<v1::DeleteResponse>, Status> {
        let (request, caller) = self.writer.open(request);
        self.serve_delete(request, caller).await.map(Response::new)
    }

    async fn transaction(
        &self,
        request: Request<v1::TransactionRequest>,
    ) -> Result<Response<v1::TransactionResponse>, Status> {
        let (request, caller) = self.writer.open(request);
        self.serve_transaction(request, caller).await.map(Response::new)
    }

    type PipelineStream = BoxStream<'static, Result<v1::PipelineResponse, Status>>;

    async fn pipeline(
        &self,
        request: Request<Streaming<v1::PipelineRequest>>,
    ) -> Result<Response<Self::PipelineStream>, Status> {
        let (requests, Caller { identity, share, .. }) = self.reader.open(request);
        let served = pipeline::serve(Arc::new(self.clone()), identity, share.clone(), requests);
        Ok(framed::respond(served, &share))
    }
}
