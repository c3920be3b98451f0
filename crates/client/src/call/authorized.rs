//! A channel that attaches the client's token, if any, to each request.

use std::{
    fmt,
    sync::Arc,
    task::{Context, Poll},
};

use futures::{
    FutureExt as _,
    future::{BoxFuture, Either},
};
use http::{HeaderValue, header::AUTHORIZATION};
use tonic::{
    body::Body,
    codegen::Service,
    transport::{self, Channel, channel},
};

use crate::{access::token_file::TokenFile, internal::InProcess};

/// The response to a request on either [`Transport`].
pub(crate) type ResponseFuture = Either<
    channel::ResponseFuture,
    BoxFuture<'static, Result<http::Response<Body>, transport::Error>>,
>;

/// The transport to a coordinator: a network channel or an in-process service.
#[derive(Clone)]
pub(crate) enum Transport {
    Network(Channel),
    InProcess(InProcess),
}

impl fmt::Debug for Transport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Network(channel) => channel.fmt(f),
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
    type Error = transport::Error;
    type Future = ResponseFuture;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        match &mut self.transport {
            Transport::Network(channel) => channel.poll_ready(context),
            Transport::InProcess(_) => Poll::Ready(Ok(())),
        }
    }

    fn call(&mut self, mut request: http::Request<Body>) -> ResponseFuture {
        if let Some(token) = self.token() {
            request.headers_mut().insert(AUTHORIZATION, token.as_ref().clone());
        }
        match &mut self.transport {
            Transport::Network(channel) => Either::Left(channel.call(request)),
            Transport::InProcess(service) => Either::Right(service(request).map(Ok).boxed()),
        }
    }
}
