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
    time::Duration,
};

use bytes::Bytes;
use http_body::{Frame, SizeHint};
use tonic::{Status, body::Body, codegen::Service, transport};

use crate::call::{
    authorized::{AuthorizedChannel, ResponseFuture},
    pipeline::{Pipeline, Pipelined},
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
pub struct MarkingChannel {
    channel: AuthorizedChannel,
    mark: SentMark,
    /// The pipelining stream, and the timeout of this call.
    pipeline: Option<(Arc<Pipeline>, Duration)>,
}

impl MarkingChannel {
    pub(crate) fn new(channel: AuthorizedChannel, mark: SentMark) -> Self {
        Self { channel, mark, pipeline: None }
    }

    /// Allows the call to be pipelined. The timeout is sent to the coordinator whether or not it
    /// is.
    pub(crate) fn with_pipeline(self, pipeline: Arc<Pipeline>, timeout: Duration) -> Self {
        Self { pipeline: Some((pipeline, timeout)), ..self }
    }

    /// Sends a request on the pipelining stream.
    ///
    /// # Errors
    /// Returns the request if it must be sent as a unary RPC.
    pub(crate) async fn pipelined<M: Pipelined>(
        &self,
        request: tonic::Request<M>,
    ) -> Result<Result<tonic::Response<M::Answer>, Status>, tonic::Request<M>> {
        let Some((pipeline, timeout)) = &self.pipeline else { return Err(request) };
        let (metadata, extensions, message) = request.into_parts();
        match pipeline.call(message, *timeout, self.mark.clone()).await {
            Ok(answer) => Ok(answer.map(tonic::Response::new)),
            Err(message) => Err(tonic::Request::from_parts(metadata, extensions, message)),
        }
    }
}

impl Service<http::Request<Body>> for MarkingChannel {
    type Response = http::Response<Body>;
    type Error = transport::Error;
    type Future = ResponseFuture;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.channel.poll_ready(context)
    }

    fn call(&mut self, mut request: http::Request<Body>) -> ResponseFuture {
        if let Some((_, timeout)) = self.pipeline {
            let mut timed = tonic::Request::new(());
            timed.set_timeout(timeout);
            request.headers_mut().extend(timed.into_parts().0.into_headers());
        }
        let mark = self.mark.clone();
        self.channel.call(request.map(|body| Body::new(MarkedBody { body, mark })))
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
