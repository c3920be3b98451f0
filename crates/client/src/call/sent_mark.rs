//! Tracks whether a request was handed to its connection.
//!
//! A request is queued while its connection is being established, and is discarded if that fails or
//! times out, or if the connection closes first. If its body was never polled, the request was not
//! sent and cannot have had any effect.

use std::{
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll},
};

use bytes::Bytes;
use futures::{FutureExt as _, TryFutureExt as _};
use http_body::{Frame, SizeHint};
use quorate_core::ClusterId;
use quorate_proto::internal::CLUSTER_HEADER;
use tokio::time::Instant;
use tonic::{Status, body::Body, client::Grpc, codegen::Service};

use crate::{
    call::{authorized::ResponseFuture, connection::Connection, pipeline::Pipelined},
    sessions::session::Opening,
};

/// A flag that records whether a request was sent. Clones share the flag.
#[derive(Debug, Clone, Default)]
pub(crate) struct SentMark(Arc<AtomicBool>);

impl SentMark {
    /// Returns whether any part of the request message may have been sent.
    pub(crate) fn is_set(&self) -> bool {
        self.0.load(Ordering::Acquire)
    }

    pub(crate) fn set(&self) {
        self.0.store(true, Ordering::Release);
    }
}

/// A channel that records whether its request was sent.
#[derive(Debug, Clone)]
pub(crate) struct MarkingChannel {
    connection: Arc<Connection>,
    mark: SentMark,
    /// The deadline of this call, if it may be pipelined.
    deadline: Option<Instant>,
    opening: Option<Arc<Opening>>,
    /// The only cluster that may serve this call.
    cluster: Option<ClusterId>,
}

impl MarkingChannel {
    pub(crate) fn new(connection: Arc<Connection>, mark: SentMark) -> Self {
        Self { connection, mark, deadline: None, opening: None, cluster: None }
    }

    /// Allows the call to be pipelined. The deadline is sent to the coordinator whether or not it
    /// is.
    pub(crate) fn until(self, deadline: Instant) -> Self {
        Self { deadline: Some(deadline), ..self }
    }

    /// Makes the call open a session. That needs headers, so the call is not pipelined.
    pub(crate) fn opening(self, opening: Option<Arc<Opening>>) -> Self {
        Self { opening, ..self }
    }

    /// Makes every other cluster refuse the call.
    pub(crate) fn meant_for(self, cluster: Option<ClusterId>) -> Self {
        Self { cluster, ..self }
    }

    /// Returns a gRPC client that accepts response messages of up to `bytes_max`.
    pub(crate) fn into_grpc(self, bytes_max: usize) -> Grpc<Self> {
        Grpc::new(self).max_decoding_message_size(bytes_max)
    }

    /// Sends a request on the pipelining stream.
    ///
    /// # Errors
    /// Returns the request if it must be sent as a unary RPC.
    pub(crate) async fn pipelined<M: Pipelined>(
        &self,
        request: tonic::Request<M>,
    ) -> Result<Result<tonic::Response<M::Answer>, Status>, tonic::Request<M>> {
        let (Some(deadline), None) = (self.deadline, &self.opening) else { return Err(request) };
        let (metadata, extensions, message) = request.into_parts();
        match self
            .connection
            .pipeline
            .call(message, deadline, self.cluster, self.mark.clone())
            .await
        {
            Ok(answer) => Ok(answer.map(tonic::Response::new)),
            Err(message) => Err(tonic::Request::from_parts(metadata, extensions, message)),
        }
    }
}

impl Service<http::Request<Body>> for MarkingChannel {
    type Response = http::Response<Body>;
    type Error = Status;
    type Future = ResponseFuture;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Status>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, mut request: http::Request<Body>) -> ResponseFuture {
        if let Some(deadline) = self.deadline {
            let mut timed = tonic::Request::new(());
            timed.set_timeout(deadline.saturating_duration_since(Instant::now()));
            request.headers_mut().extend(timed.into_parts().0.into_headers());
        }
        if let Some(cluster) = self.cluster {
            request.headers_mut().insert(CLUSTER_HEADER, cluster.get().into());
        }
        let mark = self.mark.clone();
        let mut request = request.map(|body| Body::new(MarkedBody { body, mark }));
        let Some(opening) = self.opening.clone() else {
            return self.connection.channel.clone().call(request);
        };

        opening.add_to_request(request.headers_mut());
        let response = self.connection.channel.clone().call(request);
        response.inspect_ok(move |response| opening.read_response(response.headers())).boxed()
    }
}

/// A body that sets its mark when it is first polled.
struct MarkedBody {
    body: Body,
    mark: SentMark,
}

impl http_body::Body for MarkedBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        self.mark.set();
        Pin::new(&mut self.body).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
