//! Middleware for every call: checks that it is gRPC, authenticates it, reserves memory, records
//! metrics, and contains panics to that call.

pub(crate) mod adapted_connection;
pub mod admission;
pub mod audit;
pub mod caller;
pub(crate) mod coalescing;
pub mod connection_limit;
pub mod decoding;
pub(crate) mod dispatch;
mod meant_cluster;
pub mod opening;
pub(crate) mod pipeline;
pub mod read;
pub mod request_memory;
pub mod request_size;
pub mod served_body;
pub(crate) mod slow;
pub mod write;

use std::{
    panic::AssertUnwindSafe,
    sync::{Arc, LazyLock},
    task::{Context, Poll},
    time::Duration,
};

use axum::{body::Body, extract::Request, response::Response};
use futures::{FutureExt as _, future::BoxFuture};
use quorate_control::activity::{PanicPlace, Panics, panic_message};
use quorate_replica::{config::Limits, transport::content_type};
use tokio::time::timeout;
use tonic::{Code, Status};
use tower::{Layer, Service};

use super::call::{
    admission::Admission,
    connection_limit::ConnectionContext,
    decoding::Schema,
    opening::Opening,
    request_memory::{RequestMemory, too_slow},
    request_size::name_limit,
    served_body::ServedBody,
    slow::{SlowLog, Timed, is_blocking},
};
use crate::{
    identity::Identity,
    metrics::RpcMetrics,
    rpc::{framed, response_memory::Share, status, trace::Stage},
};

/// Wraps a service in [`Called`].
#[derive(Clone)]
pub struct CallLayer {
    /// The counters of calls.
    pub metrics: RpcMetrics,
    /// The requests of the wrapped service.
    pub schema: &'static LazyLock<Schema>,
    pub(super) panics: Panics,
    pub(super) memory: RequestMemory,
    /// `None` disables authentication.
    pub(super) admission: Option<Arc<Admission>>,
    pub(super) limits: Arc<Limits>,
    pub(super) slow: Arc<SlowLog>,
}

impl<S> Layer<S> for CallLayer {
    type Service = Called<S>;

    fn layer(&self, inner: S) -> Called<S> {
        Called { inner, layer: Arc::new(self.clone()) }
    }
}

/// A service wrapped in the per-call middleware.
#[derive(Clone)]
pub struct Called<S> {
    inner: S,
    /// The router clones its services several times for each call.
    layer: Arc<CallLayer>,
}

impl CallLayer {
    /// Returns the timeout for receiving a request and starting its response. It exceeds the
    /// longest deadline, which only starts once the request has arrived. Lock and election calls
    /// wait as long as their caller does.
    fn answer_max(&self, path: &str) -> Duration {
        match is_blocking(path) {
            true => Duration::MAX,
            false => 2 * Duration::from_millis(self.limits.deadline_ms_max),
        }
    }

    /// Serves a call once it has been admitted.
    async fn serve<S>(
        &self,
        mut inner: S,
        mut request: Request,
        path: &str,
        timed: &mut Timed<'_>,
    ) -> Response
    where
        S: Service<Request, Response = Response, Error = !>,
    {
        if let Some(refusal) = content_type::refusal(request.headers()) {
            return refusal;
        }
        // A call that did not come through a connection of this server is from this process.
        let mut identity = Identity::default();
        let other = request.extensions().get::<ConnectionContext>().cloned();
        // A JSON gateway supplies its own memory share and charges the JSON text to it.
        let mut share = Share::default();
        if let Some(other) =
            other.as_ref().filter(|_| request.extensions().get::<Share>().is_none())
        {
            share = other.outlet.share();
            request.extensions_mut().insert(share.clone());
        }
        let admission = self.admission.as_ref().zip(other);
        if let Some((admission, other)) = &admission {
            match admission.admit(other, request.headers(), path).await {
                Ok(shown) => identity = shown,
                Err(refused) => {
                    let nobody = other.peer_identity.shown(None, None);
                    admission.audit.answered(&nobody, path, &refused);
                    return refused.into_http();
                }
            }
        }
        request.extensions_mut().insert(identity.clone());
        request.extensions_mut().insert(timed.trace.clone());
        timed.identity = identity.clone();
        let opening = match Opening::of(request.headers()) {
            Ok(opening) => opening,
            Err(refused) => return refused.into_http(),
        };
        if let Some(opening) = &opening {
            request.extensions_mut().insert(opening.clone());
        }
        let (request, _held) = self.memory.receive(request, identity.clone(), self.schema);
        let answer = AssertUnwindSafe(async { inner.call(request).await }).catch_unwind();
        let Ok(answer) = timeout(self.answer_max(path), answer).await else {
            return too_slow().into_http();
        };
        match answer {
            Ok(Ok(mut response)) => {
                if let Some(status) = Status::from_header_map(response.headers())
                    && let Some((admission, _)) = &admission
                {
                    admission.audit.answered(&identity, path, &status);
                }
                if let Some(opening) = opening {
                    opening.report(response.headers_mut());
                }
                framed::unwrap(&mut response);
                let panics = self.panics.clone();
                response.map(|body| Body::new(ServedBody::new(body, panics, share)))
            }
            Err(panic) => {
                self.panics.caught(PanicPlace::Call, panic_message(&*panic));
                status::panicked().into_http()
            }
        }
    }
}

impl<S> Service<Request> for Called<S>
where
    S: Service<Request, Response = Response, Error = !> + Clone + Send + 'static,
    S::Future: Send,
{
    type Response = Response;
    type Error = !;
    type Future = BoxFuture<'static, Result<Response, !>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), !>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, request: Request) -> Self::Future {
        let uri = request.uri().clone();
        let layer = self.layer.clone();
        // Use the instance that was polled ready, and keep the clone for the next call.
        let next = self.inner.clone();
        let inner = std::mem::replace(&mut self.inner, next);
        async move {
            let mut timed = layer.slow.begin(uri.path(), Stage::Receive, Identity::default());
            let response = layer.serve(inner, request, uri.path(), &mut timed).await;
            let response = name_limit(response, uri.path(), &layer.limits);
            timed.code = code(&response);
            layer.metrics.answered(uri.path(), timed.code, timed.took());
            Ok(response)
        }
        .boxed()
    }
}

/// Returns a response's gRPC code. A failed call has it in the headers. Successful calls and
/// streams have it in the trailers, and count as OK.
fn code(response: &Response) -> Code {
    let header = response.headers().get(Status::GRPC_STATUS);
    header.map_or(Code::Ok, |code| Code::from_bytes(code.as_bytes()))
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt as _;

    use super::*;

    /// Panics when it is called, or when its answer is read.
    async fn served(answer: fn() -> Response) -> (Response, Panics) {
        let panics = Panics::default();
        let limits = Arc::new(Limits::default());
        let metrics = crate::metrics::Metrics::new();
        let slow = Arc::new(SlowLog::new(
            None,
            metrics.callers.clone(),
            tokio::sync::watch::channel(true).1,
        ));
        let decoding = decoding::Decoding::new(&limits, None, &metrics.shedding);
        let layer = CallLayer {
            memory: RequestMemory::new(&limits, decoding, &metrics.shedding),
            metrics: metrics.rpc,
            schema: &decoding::OWN_SCHEMA,
            panics: panics.clone(),
            admission: None,
            limits,
            slow,
        };
        let service = tower::service_fn(move |_| async move { Ok::<_, !>(answer()) });
        let request = Request::builder().header("content-type", "application/grpc");
        (layer.layer(service).call(request.body(Body::empty()).unwrap()).await.unwrap(), panics)
    }

    #[tokio::test]
    async fn a_panic_is_an_answer_and_is_counted() {
        let (response, panics) = served(|| panic!("a bug")).await;
        assert_eq!(code(&response), Code::Internal);
        assert_eq!(panics.count(PanicPlace::Call), 1);

        let stream = || {
            let stream = futures::stream::poll_fn(|_| -> Poll<Option<Result<String, !>>> {
                panic!("a bug")
            });
            Response::new(Body::from_stream(stream))
        };
        let (response, panics) = served(stream).await;
        assert_eq!((code(&response), panics.count(PanicPlace::Call)), (Code::Ok, 0));
        let whole = response.into_body().collect().await.unwrap();
        assert_eq!(whole.trailers().unwrap()[Status::GRPC_STATUS], "13");
        assert_eq!(panics.count(PanicPlace::Call), 1);
    }
}
