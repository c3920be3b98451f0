//! Passes a call to the gRPC service that its path names.
//!
//! A general router would parse the path into parameters, and clone and box each layer for every call.

use std::{
    convert::Infallible,
    sync::Arc,
    task::{Context, Poll},
};

use axum::{extract::Request, response::Response};
use futures::{
    FutureExt as _, TryFutureExt as _,
    future::{BoxFuture, MapOk, ok},
};
use tonic::{Status, body::Body, server::NamedService};
use tower::Service;

type Answer = BoxFuture<'static, Result<Response<Body>, Infallible>>;
type Handler = Arc<dyn Fn(Request<Body>) -> Answer + Send + Sync>;

/// Services by name, searched in the order in which they were added. Cheap to clone.
#[derive(Clone, Default)]
pub struct Dispatch(Arc<Vec<(&'static str, Handler)>>);

impl Dispatch {
    /// Adds a service that is always ready, as generated ones are.
    pub(crate) fn add_service<S>(mut self, service: S) -> Self
    where
        S: Service<Request<Body>, Future = Answer> + NamedService + Clone + Send + Sync + 'static,
    {
        Arc::make_mut(&mut self.0)
            .push((S::NAME, Arc::new(move |request| service.clone().call(request))));
        self
    }
}

impl Service<Request> for Dispatch {
    type Response = Response;
    type Error = Infallible;
    type Future = MapOk<Answer, fn(Response<Body>) -> Response>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request) -> Self::Future {
        let wanted = request.uri().path().split('/').nth(1);
        let answer = match self.0.iter().find(|(name, _)| Some(*name) == wanted) {
            Some((_, handler)) => handler(request.map(Body::new)),
            None => ok(Status::unimplemented("").into_http()).boxed(),
        };
        answer.map_ok(|response| response.map(axum::body::Body::new))
    }
}
