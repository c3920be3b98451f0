//! A channel that attaches the client's token, if any, to each request, and recognizes the responses of proxies.

use std::{
    fmt,
    sync::Arc,
    task::{Context, Poll},
};

use futures::{FutureExt as _, future::BoxFuture};
use http::{HeaderValue, StatusCode, header::AUTHORIZATION};
use tonic::{Status, body::Body, codegen::Service};

use crate::{
    access::token_file::TokenFile, call::http2::Http2, error::HttpStatus, internal::InProcess,
};

/// The response to a request on either [`Transport`].
pub(crate) type ResponseFuture = BoxFuture<'static, Result<http::Response<Body>, Status>>;

/// The transport to a coordinator: a network connection or an in-process service.
#[derive(Clone)]
pub(crate) enum Transport {
    Network(Arc<Http2>),
    InProcess(InProcess),
}

impl fmt::Debug for Transport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Network(connection) => connection.fmt(f),
            Self::InProcess(_) => f.write_str("InProcess"),
        }
    }
}

/// A transport that sets the `Authorization` header of each request.
#[derive(Debug, Clone)]
pub(crate) struct AuthorizedChannel {
    transport: Transport,
    token: Option<Arc<TokenFile>>,
}

impl AuthorizedChannel {
    pub(crate) fn new(transport: Transport, token: Option<Arc<TokenFile>>) -> Self {
        Self { transport, token }
    }

    /// Returns the current `Authorization` header value.
    pub(crate) fn token(&self) -> Option<Arc<HeaderValue>> {
        self.token.as_ref().map(|token| token.header())
    }
}

impl Service<http::Request<Body>> for AuthorizedChannel {
    type Response = http::Response<Body>;
    type Error = Status;
    type Future = ResponseFuture;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Status>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, mut request: http::Request<Body>) -> ResponseFuture {
        if let Some(token) = self.token() {
            request.headers_mut().insert(AUTHORIZATION, token.as_ref().clone());
        }
        match &self.transport {
            Transport::Network(connection) => {
                let connection = connection.clone();
                async move { require_grpc(connection.send(request).await?) }.boxed()
            }
            Transport::InProcess(service) => service(request).map(require_grpc).boxed(),
        }
    }
}

/// Fails on a proxy's own HTTP response. tonic would decode its error page as a message, or take a 404 for `UNIMPLEMENTED`.
fn require_grpc(response: http::Response<Body>) -> Result<http::Response<Body>, Status> {
    if response.status() == StatusCode::OK || response.headers().contains_key(Status::GRPC_STATUS) {
        return Ok(response);
    }
    Err(HttpStatus(response.status()).into())
}
