//! Carries the client's gRPC calls to the embedded coordinator, without a socket.
//!
//! Invariant: handlers run on the node's threads only. So a blocked host delays no handler, and no
//! client keeps the coordinator or its data directory open.

use std::sync::{Arc, Weak};

use futures::FutureExt as _;
use http::{Request, Response};
use http_body_util::{BodyExt as _, StreamBody};
use quorate_client::internal::InProcess;
use quorate_proto::{ErrorDetails, Reason};
use tokio::{
    runtime::Handle,
    sync::{mpsc, oneshot},
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Status, body::Body, codegen::Service as _, service::Routes};

/// The number of response frames buffered for the caller before the handler blocks. A unary
/// response has two.
const FRAMES_MAX: usize = 2;

/// Serves calls as long as `routes` lives.
pub(super) fn service(routes: Weak<Routes>, runtime: Handle) -> InProcess {
    Arc::new(move |request| {
        let Some(routes) = routes.upgrade() else {
            return std::future::ready(stopped().into_http()).boxed();
        };
        let (head, response) = oneshot::channel();
        runtime.spawn(serve(Routes::clone(&routes), request, head));
        // Without details, the client treats the outcome of a write as unknown.
        let cut_off = |_| Status::unavailable("the embedded coordinator stopped").into_http();
        response.map(move |response| response.unwrap_or_else(cut_off)).boxed()
    })
}

/// The error after shutdown, which is not retried. It has no reason, because the client would take
/// one as the outcome of an earlier attempt.
pub(super) fn stopped() -> Status {
    let details = ErrorDetails::new(Reason::PreconditionFailed, "the embedded node was shut down");
    ErrorDetails { reason: None, ..details }.with_code(Code::FailedPrecondition).into()
}

/// Runs one call, until it ends or its caller drops it.
async fn serve(
    mut routes: Routes,
    request: Request<Body>,
    mut head: oneshot::Sender<Response<Body>>,
) {
    let Ok(response) = tokio::select! {
        biased;
        () = head.closed() => return,
        response = routes.call(request) => response,
    };
    let (parts, mut body) = response.into_parts();
    let (frames, received) = mpsc::channel(FRAMES_MAX);
    let received = Body::new(StreamBody::new(ReceiverStream::new(received)));
    // If the caller is gone, the channel of frames closes.
    drop(head.send(Response::from_parts(parts, received)));
    let forward = async {
        while let Some(frame) = body.frame().await {
            if frames.send(frame).await.is_err() {
                break;
            }
        }
    };
    tokio::select! {
        biased;
        () = forward => {}
        () = frames.closed() => {}
    }
}
