//! How large a request may be: `limits.request_bytes_max`, and a network eight times that.
//!
//! What a network has beyond the limit of other requests comes out of memory that all of them share, and
//! is given back when its call has ended: until then the network is in memory. Without that, a few
//! callers could take as much as they have connections.

use std::{
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    task::{Context, Poll, ready},
};

use axum::{body::Body, extract::Request, response::Response};
use bytes::Bytes;
use http_body::{Frame, SizeHint};
use quorate_proto::{
    ErrorDetails, Reason,
    v1::{definition_service_server, network_service_server},
};
use tonic::{Code, Status};

use crate::config::Limits;

/// How often the size of another request a network may have. With the default it is as large as a
/// command can be.
const NETWORK_FACTOR: usize = 8;

/// How many of the largest networks are received at a time.
const LARGEST_AT_ONCE: usize = 8;

/// The largest request that describes a network, bytes.
pub(crate) fn network_bytes_max(limits: &Limits) -> usize {
    limits.request_bytes_max.saturating_mul(NETWORK_FACTOR)
}

fn is_of_networks(path: &str) -> bool {
    let services = [network_service_server::SERVICE_NAME, definition_service_server::SERVICE_NAME];
    path.split('/').nth(1).is_some_and(|service| services.contains(&service))
}

/// The memory that large networks share. A clone is another handle.
#[derive(Debug, Clone)]
pub(super) struct SharedMemory {
    free: Arc<AtomicUsize>,
    /// What every request may have without it, bytes.
    each: usize,
}

/// What a call has of it, until it is dropped.
#[derive(Debug)]
pub(super) struct Share {
    free: Arc<AtomicUsize>,
    taken: AtomicUsize,
}

impl SharedMemory {
    pub(super) fn new(limits: &Limits) -> Self {
        let all = network_bytes_max(limits).saturating_mul(LARGEST_AT_ONCE);
        Self { free: Arc::new(AtomicUsize::new(all)), each: limits.request_bytes_max }
    }

    /// Takes what the request needs while it is received. The share belongs to the call.
    pub(super) fn receive(&self, request: Request) -> (Request, Option<Arc<Share>>) {
        if !is_of_networks(request.uri().path()) {
            return (request, None);
        }
        let share = Share { free: self.free.clone(), taken: AtomicUsize::new(0) };
        let share = Arc::new(share);
        let (each, taking) = (self.each, share.clone());
        let receive = |body| Body::new(ReceivedBody { body, left: each, share: taking });
        (request.map(receive), Some(share))
    }
}

impl Share {
    fn take(&self, bytes: usize) -> bool {
        let taken = self
            .free
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, |free| free.checked_sub(bytes));
        if taken.is_ok() {
            self.taken.fetch_add(bytes, Ordering::Relaxed);
        }
        taken.is_ok()
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.free.fetch_add(*self.taken.get_mut(), Ordering::Relaxed);
    }
}

/// A request's body that takes memory as it comes.
struct ReceivedBody {
    body: Body,
    /// What it may still have without sharing.
    left: usize,
    share: Arc<Share>,
}

impl http_body::Body for ReceivedBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(context));
        let bytes = match &frame {
            Some(Ok(frame)) => frame.data_ref().map_or(0, Bytes::len),
            _ => 0,
        };
        let beyond = bytes.saturating_sub(self.left);
        self.left = self.left.saturating_sub(bytes);
        if beyond > 0 && !self.share.take(beyond) {
            return Poll::Ready(Some(Err(axum::Error::new(no_memory()))));
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

fn no_memory() -> Status {
    let message = "this coordinator is receiving too many large networks: try again";
    let retry_after = std::time::Duration::from_secs(1);
    ErrorDetails::new(Reason::Overloaded, message).with_retry_after(retry_after).into()
}

/// Turns the transport's own complaint about an oversized request to `path` into an error that names the
/// limit.
pub(super) fn name_limit(response: Response, path: &str, limits: &Limits) -> Response {
    let oversized = response.extensions().get::<Status>().is_some_and(|status| {
        status.code() == Code::OutOfRange
            && status.details().is_empty()
            && status.message().contains("message length too large")
    });
    if oversized { limit_exceeded(path, limits).into_http::<Body>() } else { response }
}

fn limit_exceeded(path: &str, limits: &Limits) -> Status {
    let rule = format!("limits.request_bytes_max = {}", limits.request_bytes_max);
    let limit = match is_of_networks(path) {
        true => format!("{} bytes: {NETWORK_FACTOR} times {rule}", network_bytes_max(limits)),
        false => rule.clone(),
    };
    let message = format!(
        "the request exceeds the limit of {limit}; a larger one needs a higher limit in the \
         configuration of every coordinator"
    );
    ErrorDetails::new(Reason::LimitExceeded, message).with_field("request", rule).into()
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt as _;

    use super::*;

    const LIMITS: fn() -> Limits = || Limits { request_bytes_max: 5, ..Limits::default() };
    const APPLY: &str = "/quorate.v1.NetworkService/Apply";
    const PUT: &str = "/quorate.v1.StoreService/Put";

    #[test]
    fn an_oversized_request_is_told_its_limit() {
        let complaint =
            "Error, decoded message length too large: found 9 bytes, the limit is: 5 bytes";
        for (path, limit) in [(PUT, "limits.request_bytes_max = 5"), (APPLY, "40 bytes")] {
            let response = name_limit(Status::out_of_range(complaint).into_http(), path, &LIMITS());
            let status = response.extensions().get::<Status>().unwrap();
            assert_eq!(status.code(), Code::InvalidArgument);
            let details = ErrorDetails::from_status(status).unwrap();
            assert_eq!(details.reason, Some(Reason::LimitExceeded));
            assert_eq!(details.rule, "limits.request_bytes_max = 5");
            assert!(details.message.contains(limit), "{}", details.message);
        }
    }

    #[test]
    fn other_answers_pass_unchanged() {
        let other = name_limit(Status::out_of_range("compacted").into_http(), PUT, &LIMITS());
        assert_eq!(other.extensions().get::<Status>().unwrap().code(), Code::OutOfRange);
        let fine = name_limit(Response::default(), PUT, &LIMITS());
        assert!(fine.extensions().get::<Status>().is_none());
    }

    #[tokio::test]
    async fn large_networks_share_memory_until_their_calls_end() {
        let memory = SharedMemory::new(&LIMITS());
        let all = memory.free.load(Ordering::Relaxed);
        assert_eq!(all, 5 * 8 * 8);
        let receive = async |path: &str, bytes: usize| {
            let request = Request::builder().uri(path).body(Body::from(vec![0; bytes])).unwrap();
            let (request, share) = memory.receive(request);
            (request.into_body().collect().await.map(|body| body.to_bytes().len()), share)
        };
        let (small, _share) = receive(APPLY, 5).await;
        assert_eq!((small.unwrap(), memory.free.load(Ordering::Relaxed)), (5, all));
        let (large, first) = receive(APPLY, 5 + all).await;
        assert_eq!((large.unwrap(), memory.free.load(Ordering::Relaxed)), (5 + all, 0));
        let (refused, _share) = receive(APPLY, 6).await;
        let status = Status::from_error(Box::new(refused.unwrap_err()));
        assert_eq!(status.code(), Code::ResourceExhausted);
        let (other, share) = receive(PUT, 100).await;
        assert!(share.is_none() && other.unwrap() == 100);
        drop(first);
        assert_eq!(memory.free.load(Ordering::Relaxed), all);
    }
}
