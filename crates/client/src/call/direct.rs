//! Calls to a coordinator in this process, without encoding.
//!
//! A small read of entries that needs no quorum runs on the caller's thread. If the state is behind,
//! the range is large or the coordinator has stopped, it becomes an ordinary call, which waits, is
//! admitted or fails as usual.
//!
//! Invariant: a direct read writes to no memory that other threads' reads use, except to the reference
//! counts of the records that it returns, and once per revision to the client's watermark.

use std::sync::atomic::{AtomicUsize, Ordering};

use futures::{FutureExt as _, stream::BoxStream};
use quorate_core::{Key, KeyRange, KeyedRecord, Kind, Revision, State};
use quorate_proto::{
    convert::{Consistency, Header},
    v1,
};
use tokio::{runtime::Handle, task::coop::consume_budget};
use tonic::Status;

use super::{Call, Operation, Response, Running};
use crate::{Client, FoundRecord};

/// The most records that a direct read visits, so that it occupies the caller's thread only briefly.
const RECORDS_MAX: usize = 256;

/// The responses of a pipeline stream.
pub type Responses = BoxStream<'static, Result<v1::PipelineResponse, Status>>;

/// A coordinator in this process.
pub trait Direct: Send + Sync + std::fmt::Debug {
    /// Calls `read` with the newest state, unless the coordinator has stopped. `thread` numbers the
    /// calling thread.
    fn read(&self, thread: usize, read: &mut dyn FnMut(&State, Header));

    /// Opens a pipeline stream, which only a task on [`Direct::runtime`] may hold.
    ///
    /// # Errors
    /// Fails if the coordinator has stopped.
    fn pipeline(
        &self,
        requests: BoxStream<'static, v1::PipelineRequest>,
    ) -> Result<Responses, Status>;

    /// Returns the coordinator's runtime for calls.
    fn runtime(&self) -> &Handle;

    /// Returns the limit on the encoded size of a request, which the stream does not enforce.
    fn request_bytes_max(&self) -> usize;
}

/// The result of an operation `O` that can be served directly.
pub(crate) trait DirectRead<O>: Sized + Send + 'static {
    /// Returns `None` if the read needs an ordinary call.
    fn read_state(operation: &O, state: &State) -> Option<Self>;
}

/// Reads an entry from the coordinator in this process, even if `client` has seen a later revision.
/// Returns `None` if there is no such coordinator, or if it has stopped or is behind `at_least`.
#[must_use]
pub fn get_direct(client: &Client, key: &Key, at_least: Revision) -> Option<Option<FoundRecord>> {
    read(client, at_least, |state| entry(state, key)).map(Response::into_value)
}

/// Returns the header of the newest state of the coordinator in this process, if there is one and it runs.
pub(crate) fn header(client: &Client) -> Option<Header> {
    read(client, Revision(0), |_| Some(())).map(|response| response.header)
}

/// Returns a small number that identifies the calling thread.
pub(crate) fn thread_number() -> usize {
    static NEXT: AtomicUsize = AtomicUsize::new(0);
    thread_local!(static NUMBER: usize = NEXT.fetch_add(1, Ordering::Relaxed));
    NUMBER.with(|number| *number)
}

/// Looks up an entry. Other kinds take the ordinary path, whose conversion omits internal fields.
pub(crate) fn entry(state: &State, key: &Key) -> Option<Option<FoundRecord>> {
    (key.kind == Kind::Entry).then(|| state.get(key).cloned())
}

/// Returns all entries of a range, if they are few and fit in a page of `limit`. 0 means no limit.
pub(crate) fn entries(state: &State, range: &KeyRange, limit: u32) -> Option<Vec<KeyedRecord>> {
    let allowed = usize::try_from(state.settings().range_records_max).unwrap_or(usize::MAX);
    let most = RECORDS_MAX.min(allowed).min(if limit == 0 { usize::MAX } else { limit as usize });
    let is_small = range.kind() == Kind::Entry && state.range(range).nth(most).is_none();
    is_small.then(|| state.range(range).map(|(key, it)| (key.clone(), it.clone())).collect())
}

pub(crate) fn run<O: Operation, T: DirectRead<O>>(call: Call<O, T>) -> Running<T> {
    if call.client.link().embedding.direct.is_none() {
        return call.run();
    }
    async move {
        match try_read(&call).await {
            Some(response) => Ok(response),
            None => call.run().await,
        }
    }
    .boxed()
}

pub(crate) async fn try_read<O: Operation, T: DirectRead<O>>(
    call: &Call<O, T>,
) -> Option<Response<T>> {
    let wanted = match (call.options.consistency, &call.options.via) {
        (Consistency::Linearizable, _) | (_, Some(_)) => return None,
        (Consistency::AtLeast(revision), None) => revision,
        (Consistency::Local, None) => Revision(0),
    };
    // Otherwise a loop of reads would starve the other tasks of its thread, and its own timeout.
    consume_budget().await;
    let floor = wanted.max(call.client.seen_revision());
    read(&call.client, floor, |state| T::read_state(&call.operation, state))
}

fn read<T>(
    client: &Client,
    floor: Revision,
    find: impl Fn(&State) -> Option<T>,
) -> Option<Response<T>> {
    let mut response = None;
    client.link().embedding.direct.as_ref()?.read(thread_number(), &mut |state, header| {
        if header.revision >= floor {
            response = find(state).map(|value| Response { header, value });
        }
    });
    response.filter(|response| client.watermark().observe(&response.header).is_ok())
}
