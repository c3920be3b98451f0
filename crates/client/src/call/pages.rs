//! Reads a list in pages at one revision (`ListService`), and joins them.
//!
//! Each page is a call with its own retries, so a listing continues on another coordinator. If its
//! revision expires, it restarts. The list's own RPC is the fallback for a listing that keeps
//! expiring. If that RPC needs several calls and the store changes between them, the
//! list comes from the snapshot of a watch (`snapshot_read`).
//!
//! Invariant: a result never has items of two revisions.

use quorate_core::{Key, KeyRange, KeyedRecord};
use quorate_platform::log;
use quorate_proto::{
    ConvertError, Reason, sort_by_id,
    v1::{self, list_page_request, list_page_response, list_service_client::ListServiceClient},
};
use tonic::Status;

use super::{Call, Carried, Operation, Response, Safety, snapshot_read};
use crate::{
    call::sent_mark::MarkingChannel,
    error::{Effect, Error},
};

const PAGE_SIZE: u32 = 5_000;
/// How often a listing starts before it falls back.
const STARTS_MAX: usize = 3;

/// The response of a list whose request is `R`.
pub(crate) trait Paged<R>: Default {
    fn wrap(request: R) -> list_page_request::List;
    fn of(page: list_page_response::List) -> Option<Self>;
    /// Appends the items of a page, and returns the number of items so far.
    fn append(&mut self, page: Self) -> usize;
    /// Restores the order of the unpaged list.
    fn sort(&mut self) {}
}

macro_rules! lists {
    ($($name:ident($request:ident) -> $response:ident { $($field:ident $(by $id:path)?),+ })+) => {$(
        impl Paged<v1::$request> for v1::$response {
            fn wrap(request: v1::$request) -> list_page_request::List {
                list_page_request::List::$name(request)
            }

            fn of(page: list_page_response::List) -> Option<Self> {
                let list_page_response::List::$name(page) = page else { return None };
                Some(page)
            }

            fn append(&mut self, page: Self) -> usize {
                $(self.$field.extend(page.$field);)+
                0 $(+ self.$field.len())+
            }

            $($(fn sort(&mut self) {
                sort_by_id(&mut self.$field, $id);
            })?)+
        }
    )+};
}

lists! {
    Range(RangeRequest) -> RangeResponse { records }
    Networks(ListNetworksRequest) -> ListNetworksResponse { networks }
    Partitions(ListPartitionsRequest) -> ListPartitionsResponse { partitions by Key::as_partition }
    Connections(ListConnectionsRequest) -> ListConnectionsResponse { connections by Key::as_connection }
    Workers(ListWorkersRequest) -> ListWorkersResponse { workers }
    Sessions(ListSessionsRequest) -> ListSessionsResponse { sessions }
    Pools(ListPoolsRequest) -> ListPoolsResponse { pools }
    Allocations(ListAllocationsRequest) -> ListAllocationsResponse { allocations }
    Holds(ListHoldsRequest) -> ListHoldsResponse { holds }
    Cordons(ListCordonsRequest) -> ListCordonsResponse { workers }
    Loads(ListLoadsRequest) -> ListLoadsResponse { partitions, workers }
    Alerts(ListAlertsRequest) -> ListAlertsResponse { alerts }
    Access(ListAccessRequest) -> ListAccessResponse { roles, accounts }
    Quotas(ListQuotasRequest) -> ListQuotasResponse { quotas }
    ShardSets(ListShardSetsRequest) -> ListShardSetsResponse { shard_sets }
    Locks(ListLocksRequest) -> ListLocksResponse { contenders }
}

/// A list whose own RPC returns a limited part, and continues after a key.
pub(crate) trait Continued: Operation<Answer: Paged<Self::Request>> {
    type Item: Send;

    /// Returns the items, and whether more follow.
    fn items(output: Self::Output) -> (Vec<Self::Item>, bool);
    fn continue_after(&mut self, last: &Self::Item);
    /// Returns the records that the items are made from.
    fn range(&self) -> KeyRange;
    /// Returns the item for one of those records, unless the list omits it.
    fn item(&self, record: KeyedRecord) -> Option<Self::Item>;
}

/// Reads one page. Its result has the token of the next.
#[derive(Clone)]
struct Page<O, const IS_FIRST: bool> {
    list: O,
    token: String,
}

impl<O: Operation<Answer: Paged<O::Request>>, const IS_FIRST: bool> Operation
    for Page<O, IS_FIRST>
{
    // A later page may be older than what this client has seen since. Its token names the cluster.
    const SAFETY: Safety = if IS_FIRST { Safety::Read } else { Safety::Probe };
    type Request = v1::ListPageRequest;
    type Answer = (O::Answer, String);
    type Output = Self::Answer;

    fn request(&self, carried: Carried) -> Self::Request {
        let mut request = v1::ListPageRequest::default();
        (request.page_size, request.page_token) = (PAGE_SIZE, self.token.clone());
        request.list = Some(O::Answer::wrap(self.list.request(carried)));
        request
    }

    async fn send(
        channel: MarkingChannel,
        message_bytes_max: usize,
        request: tonic::Request<Self::Request>,
    ) -> Result<tonic::Response<Self::Answer>, Status> {
        let mut client =
            ListServiceClient::new(channel).max_decoding_message_size(message_bytes_max);
        let response = Box::pin(client.page(request)).await?;
        // The default has no header, so a page of another list is reported as malformed.
        Ok(response
            .map(|it| (it.list.and_then(O::Answer::of).unwrap_or_default(), it.next_page_token)))
    }

    fn header((page, _): &Self::Answer) -> Option<v1::ResponseHeader> {
        O::header(page)
    }

    fn read(&self, answer: Self::Answer) -> Result<Self::Output, ConvertError> {
        Ok(answer)
    }
}

/// Reads a whole list within the call's timeout.
pub(crate) async fn whole<O: Operation<Answer: Paged<O::Request>>>(
    call: Call<O>,
) -> Result<Response<O::Output>, Error> {
    let call = call.started_now();
    match at_one_revision(&call, usize::MAX).await? {
        Some(response) => Ok(response),
        None => call.run().await,
    }
}

/// Reads up to `limit` items, or all if it is 0. The call's timeout applies to each page.
pub(crate) async fn all<O: Continued>(
    call: Call<O>,
    limit: u32,
) -> Result<Response<Vec<O::Item>>, Error> {
    let items_max = if limit == 0 { usize::MAX } else { limit as usize };
    let Response { header, value } = match at_one_revision(&call, items_max).await? {
        Some(response) => response,
        None => call.clone().await?,
    };
    let ((mut items, mut more), mut rest) = (O::items(value), call.clone());
    while let Some(last) = items.last().filter(|_| more && items.len() < items_max) {
        rest.operation.continue_after(last);
        let page = rest.clone().await?;
        if page.revision() != header.revision {
            drop((items, page));
            return Box::pin(snapshot_read::read(&call, items_max)).await;
        }
        let (page, has_more) = O::items(page.value);
        more = has_more && !page.is_empty();
        items.extend(page);
    }
    items.truncate(items_max);
    Ok(Response { header, value: items })
}

/// Returns `None` if the caller must fall back.
async fn at_one_revision<O: Operation<Answer: Paged<O::Request>>>(
    call: &Call<O>,
    items_max: usize,
) -> Result<Option<Response<O::Output>>, Error> {
    for _ in 0..STARTS_MAX {
        match join(call, items_max).await {
            Err(error) if error.reason() == Some(Reason::Compacted) => {}
            result => return result.map(Some),
        }
    }
    log::debug!("a listing's revision expired repeatedly; reading without page tokens");
    Ok(None)
}

async fn join<O: Operation<Answer: Paged<O::Request>>>(
    call: &Call<O>,
    items_max: usize,
) -> Result<Response<O::Output>, Error> {
    let first = Page::<O, true> { list: call.operation.clone(), token: String::new() };
    let Response { header, value: (mut page, mut token) } =
        call.step(Call::new(&call.client, first)).await?;
    let mut joined = O::Answer::default();
    while joined.append(page) < items_max && !token.is_empty() {
        let next = Page::<O, false> { list: call.operation.clone(), token };
        (page, token) = call.step(Call::new(&call.client, next)).await?.value;
    }
    joined.sort();
    let value =
        call.operation.read(joined).map_err(|error| Error::unreadable(Effect::None, &error))?;
    Ok(Response { header, value })
}
