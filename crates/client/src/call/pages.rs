//! Reads a list in pages at one revision (`ListService`), and joins them.
//!
//! Each page is a call with its own retries, so a listing continues on another coordinator. If its
//! revision expires, it restarts. The list's own RPC is the fallback for a listing that keeps
//! expiring. If that RPC needs several calls and the store changes between them, the
//! list comes from the snapshot of a watch (`snapshot_read`).
//!
//! Invariant: a result never has items of two revisions.

use quorate_core::{KeyRange, KeyedRecord};
use quorate_platform::log;
use quorate_proto::{
    ConvertError, Reason,
    convert::required,
    rpc::{Paged, list},
    v1,
};

use super::{Call, Carried, Operation, Response, ResponseOf, Running, Safety, snapshot_read};
use crate::error::{Effect, Error};

const PAGE_SIZE: u32 = 5_000;
/// How often a listing starts before it falls back.
const STARTS_MAX: usize = 3;

/// The result of an operation `O` that returns a limited part of a list, and continues after a key.
pub(crate) trait Continued<O>: Send + 'static {
    type Item: Send;

    /// Returns the items, and whether more follow.
    fn items(self) -> (Vec<Self::Item>, bool);
    fn continue_after(list: &mut O, last: &Self::Item);
    /// Returns the records that the items are made from.
    fn range(list: &O) -> KeyRange;
    /// Returns the item for one of those records, unless the list omits it.
    fn item(list: &O, record: KeyedRecord) -> Option<Self::Item>;
}

/// Reads one page of a list.
#[derive(Debug, Clone)]
struct Page<O> {
    list: O,
    token: String,
}

impl<O: Operation<Rpc: Paged>> Operation for Page<O> {
    type Rpc = list::Page;

    fn message(&self, carried: Carried) -> v1::ListPageRequest {
        let list = Some(O::Rpc::wrap(self.list.message(carried)));
        v1::ListPageRequest { page_size: PAGE_SIZE, page_token: self.token.clone(), list }
    }
}

impl<O: Operation, T: Send + 'static> Call<O, T> {
    /// Makes the call read the whole list in pages, within its timeout.
    pub(crate) fn in_pages(self) -> Self
    where
        O::Rpc: Paged,
    {
        self.with_runner(whole)
    }
}

fn whole<O: Operation<Rpc: Paged>, T: Send + 'static>(call: Call<O, T>) -> Running<T> {
    Box::pin(async move {
        let call = call.started_now();
        match at_one_revision(&call, usize::MAX).await? {
            Some(response) => Ok(response),
            None => call.run().await,
        }
    })
}

/// Reads up to `limit` items, or all if it is 0. The call's timeout applies to each page.
pub(crate) async fn all<O: Operation<Rpc: Paged>, T: Continued<O>>(
    call: Call<O, T>,
    limit: u32,
) -> Result<Response<Vec<T::Item>>, Error> {
    let items_max = if limit == 0 { usize::MAX } else { limit as usize };
    let Response { header, value } = match at_one_revision(&call, items_max).await? {
        Some(response) => response,
        None => call.clone().await?,
    };
    let (mut items, mut more) = value.items();
    let mut rest = call.clone();
    while let Some(last) = items.last().filter(|_| more && items.len() < items_max) {
        T::continue_after(&mut rest.operation, last);
        let page = rest.clone().await?;
        if page.revision() != header.revision {
            drop((items, page));
            return Box::pin(snapshot_read::read(&call, items_max)).await;
        }
        let (page, has_more) = page.value.items();
        more = has_more && !page.is_empty();
        items.extend(page);
    }
    items.truncate(items_max);
    Ok(Response { header, value: items })
}

/// Returns `None` if the caller must fall back.
async fn at_one_revision<O: Operation<Rpc: Paged>, T: Send + 'static>(
    call: &Call<O, T>,
    items_max: usize,
) -> Result<Option<Response<T>>, Error> {
    for _ in 0..STARTS_MAX {
        match join(call, items_max).await {
            Err(error) if error.reason() == Some(Reason::Compacted) => {}
            result => return result.map(Some),
        }
    }
    log::debug!("a listing's revision expired repeatedly; reading without page tokens");
    Ok(None)
}

async fn join<O: Operation<Rpc: Paged>, T: Send + 'static>(
    call: &Call<O, T>,
    items_max: usize,
) -> Result<Response<T>, Error> {
    let read_page = |safety, token| {
        let page = Page { list: call.operation.clone(), token };
        call.step(Call::unary(&call.client, safety, page).decode(page_and_token::<O>))
    };
    let Response { header, value: (mut page, mut token) } =
        read_page(Safety::Read, String::new()).await?;

    let mut joined = ResponseOf::<O>::default();
    while O::Rpc::append(&mut joined, page) < items_max && !token.is_empty() {
        // A later page may be older than what this client has seen since. Its token names the cluster.
        (page, token) = read_page(Safety::Probe, token).await?.value;
    }

    match call.decoder.decode(&call.operation, joined) {
        Ok(value) => Ok(Response { header, value }),
        Err(error) => Err(Error::unreadable(Effect::None, &error)),
    }
}

/// Returns a page, and the token of the next.
fn page_and_token<O: Operation<Rpc: Paged>>(
    response: v1::ListPageResponse,
) -> Result<(ResponseOf<O>, String), ConvertError> {
    let page = required(response.list.and_then(O::Rpc::unwrap), "list")?;
    Ok((page, response.next_page_token))
}
