//! Passes a call to the gRPC service that its path names.
//!
//! A general router would parse the path into parameters, and clone and box each layer for every call.

use std::{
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

type Answer = BoxFuture<'static, Result<Response<Body>, !>>;
type Handler = Arc<dyn Fn(Request<Body>) -> Answer + Send + Sync>;

/// Services, searched in the order in which they were added. Cheap to clone.
#[derive(Clone, Default)]
pub struct Dispatch(Arc<Vec<(Scope, Handler)>>);

/// The calls that a handler gets.
#[derive(Clone, Copy)]
enum Scope {
    Service(&'static str),
    Paths(&'static [&'static str]),
}

impl Dispatch {
    /// Adds a service that is always ready, as generated ones are.
    pub(crate) fn add_service<S>(self, service: S) -> Self
    where
        S: Service<Request<Body>, Future = Answer> + NamedService + Clone + Send + Sync + 'static,
    {
        self.add(Scope::Service(S::NAME), service)
    }

    /// Like [`Self::add_service`], for only some methods. They can so have other limits than the rest of their service.
    pub(crate) fn add_methods<S>(self, paths: &'static [&'static str], service: S) -> Self
    where
        S: Service<Request<Body>, Future = Answer> + Clone + Send + Sync + 'static,
    {
        self.add(Scope::Paths(paths), service)
    }

    fn add<S>(mut self, scope: Scope, service: S) -> Self
    where
        S: Service<Request<Body>, Future = Answer> + Clone + Send + Sync + 'static,
    {
        let handler: Handler = Arc::new(move |request| service.clone().call(request));
        Arc::make_mut(&mut self.0).push((scope, handler));
        self
    }
}

impl Service<Request> for Dispatch {
    type Response = Response;
    type Error = !;
    type Future = MapOk<Answer, fn(Response<Body>) -> Response>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), !>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request) -> Self::Future {
        let path = request.uri().path();
        let service = path.split('/').nth(1);
        let found = self.0.iter().find(|(scope, _)| match scope {
            Scope::Service(name) => Some(*name) == service,
            Scope::Paths(paths) => paths.contains(&path),
        });
        let answer = match found {
            Some((_, handler)) => handler(request.map(Body::new)),
            None => ok(Status::unimplemented("").into_http()).boxed(),
        };
        answer.map_ok(|response| response.map(axum::body::Body::new))
    }
}
