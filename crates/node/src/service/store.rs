//! `StoreService`: keys, values and transactions.

use std::sync::Arc;

use futures::{StreamExt as _, stream::BoxStream};
use quorate_core::Transaction;
use quorate_proto::{
    convert::{
        key::required_range,
        transaction::{PutKeys, delete_response, put_response, transaction_response},
    },
    v1::{self, store_service_server::StoreService},
};
use tokio::task::spawn_blocking;
use tonic::{Request, Response, Status, Streaming, async_trait};

use super::{
    caller::Caller,
    page::{Bounds, Detail, Page, page, room},
    pipeline::{self, Pipelines},
    read::{Extent, Reader},
    served_body::panicked,
    write::{Sender, Writer},
};
use crate::identity::Identity;

/// Where a put is in the transaction that it becomes.
const PUT: &str = "success[0].put";
/// Where a delete is.
const DELETE: &str = "success[0].delete";

/// `StoreService`.
#[derive(Clone)]
pub(super) struct Store {
    pub(super) reader: Reader,
    pub(super) writer: Writer,
    pub(super) response_bytes_max: usize,
    pub(super) pipelines: Pipelines,
}

/// The calls, whether they come alone or on a stream.
impl Store {
    pub(super) async fn serve_range(
        &self,
        request: v1::RangeRequest,
        caller: Caller,
    ) -> Result<v1::RangeResponse, Status> {
        let range = required_range(request.selector, "selector")?;
        let counts_all = request.count_only || !request.without_count;
        let one_page = Extent::page(request.limit);
        let extent = Extent {
            returned: if request.count_only { 0 } else { one_page.returned },
            visited: if counts_all { usize::MAX } else { one_page.visited },
        };
        let (view, header, turn) = self.reader.scan(request.read, &caller, &range, extent).await?;
        let header = Some(header.into());
        let rest = v1::RangeResponse { header, records: vec![], more: true, count: u64::MAX };
        let bounds = Bounds {
            records_max: records_max(request.limit, view.state.settings().range_records_max),
            bytes_max: room(self.response_bytes_max, &rest),
            counts_all,
        };
        let detail = match (request.count_only, request.keys_only) {
            (true, _) => Detail::CountOnly,
            (false, true) => Detail::KeysOnly,
            (false, false) => Detail::Full,
        };
        let read = move || page(&view.state, &range, detail, bounds);
        let (Page { records, more, count }, _turn) = match turn {
            None => (read(), None),
            // A count may visit millions of records, which must not block the threads of consensus.
            turn => spawn_blocking(move || (read(), turn)).await.map_err(|_| panicked())?,
        };
        Ok(v1::RangeResponse { header, records, more, count })
    }

    pub(super) async fn serve_put(
        &self,
        mut request: v1::PutRequest,
        caller: Caller,
    ) -> Result<v1::PutResponse, Status> {
        let context = request.context.take();
        let transaction = Transaction::try_from(request)?;
        let sender = Sender::new(context, &transaction, caller)?;
        let keys = PutKeys::of(&transaction);
        let (header, reply) = self.writer.transaction(transaction, PUT, &sender).await?;
        Ok(put_response(header, &keys, &reply))
    }

    pub(super) async fn serve_delete(
        &self,
        mut request: v1::DeleteRequest,
        caller: Caller,
    ) -> Result<v1::DeleteResponse, Status> {
        let context = request.context.take();
        let transaction = Transaction::try_from(request)?;
        let sender = Sender::new(context, &transaction, caller)?;
        let (header, reply) = self.writer.transaction(transaction, DELETE, &sender).await?;
        Ok(delete_response(header, &reply))
    }

    pub(super) async fn serve_transaction(
        &self,
        mut request: v1::TransactionRequest,
        caller: Caller,
    ) -> Result<v1::TransactionResponse, Status> {
        let context = request.context.take();
        let transaction = Transaction::try_from(request)?;
        let sender = Sender::new(context, &transaction, caller)?;
        let keys = PutKeys::of(&transaction);
        let (header, reply) = self.writer.transaction(transaction, "", &sender).await?;
        Ok(transaction_response(header, &keys, &reply))
    }
}

#[async_trait]
impl StoreService for Store {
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
        let identity = request.extensions().get::<Identity>().cloned().unwrap_or_default();
        let served = pipeline::serve(Arc::new(self.clone()), identity, request.into_inner());
        Ok(Response::new(served.boxed()))
    }
}

/// The caller's limit, within the setting; 0: the setting.
fn records_max(asked: u32, most: u64) -> usize {
    let most = usize::try_from(most).unwrap_or(usize::MAX);
    match usize::try_from(asked) {
        Ok(0) | Err(_) => most,
        Ok(asked) => asked.min(most),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_is_within_the_setting() {
        assert_eq!(records_max(0, 10), 10);
        assert_eq!(records_max(3, 10), 3);
        assert_eq!(records_max(30, 10), 10);
    }
}
