//! Erases the message types of unary RPCs, so that tonic's client and server are compiled once for all of them.
//!
//! The generated clients and servers call this module (see `build/services.rs`), and so does the client library.

use bytes::Bytes;
use prost::Message;
use tonic::{
    Request, Response, Status,
    body::Body,
    client::{Grpc, GrpcService},
    codec::EncodeBuf,
    codegen::{self, BoxFuture, StdError, http::uri::PathAndQuery},
    server::UnaryService,
};

use crate::{
    codec::{Decode, Encode, SmallBuffers},
    rpc::{Opened, Rpc},
};

/// A message of any type that is not encoded yet.
pub(crate) struct Outgoing(Box<dyn Encode>);

/// A message of any type that is not decoded yet.
pub(crate) struct Incoming(Bytes);

/// A server's method of any type.
pub(crate) struct Handler(Box<dyn FnMut(Request<Incoming>) -> Handling + Send>);

type Handling = BoxFuture<Response<Outgoing>, Status>;

impl Outgoing {
    fn new(message: impl Encode) -> Self {
        Self(Box::new(message))
    }
}

impl Encode for Outgoing {
    fn write_to(&self, buffer: &mut EncodeBuf<'_>) {
        self.0.write_to(buffer);
    }
}

impl Decode for Incoming {
    fn read_from(bytes: Bytes) -> Result<Self, Status> {
        Ok(Self(bytes))
    }
}

impl UnaryService<Incoming> for Handler {
    type Response = Outgoing;
    type Future = Handling;

    fn call(&mut self, request: Request<Incoming>) -> Handling {
        self.0(request)
    }
}

/// Wraps a server's method.
pub(crate) fn handler<M: Decode, S>(mut method: S) -> Handler
where
    S: UnaryService<M, Response: Encode, Future: Send + 'static> + Send + 'static,
{
    Handler(Box::new(move |request| {
        let (metadata, extensions, Incoming(bytes)) = request.into_parts();
        match M::read_from(bytes) {
            Ok(message) => {
                let response = method.call(Request::from_parts(metadata, extensions, message));
                Box::pin(async { response.await.map(|it| it.map(Outgoing::new)) })
            }
            Err(status) => Box::pin(std::future::ready(Err(status))),
        }
    }))
}

/// Like [`Grpc::unary`].
pub(crate) async fn call<T, M: Encode, A: Decode>(
    client: &mut Grpc<T>,
    request: Request<M>,
    path: PathAndQuery,
    codec: SmallBuffers<Outgoing, Incoming>,
) -> Result<Response<A>, Status>
where
    T: GrpcService<Body>,
    T::ResponseBody: codegen::Body<Error: Into<StdError>> + Send + 'static,
{
    let response = client.unary(request.map(Outgoing::new), path, codec).await?;
    let (metadata, Incoming(bytes), extensions) = response.into_parts();
    Ok(Response::from_parts(metadata, A::read_from(bytes)?, extensions))
}

/// Makes one attempt of a unary RPC. The client must be ready.
///
/// # Errors
/// Returns the status of the server or the transport.
pub async fn send<R, T>(
    mut client: Grpc<T>,
    request: Request<R::Request>,
) -> Result<R::Response, Status>
where
    R: Rpc<Response: Message + Default>,
    T: GrpcService<Body>,
    T::ResponseBody: codegen::Body<Error: Into<StdError>> + Send + 'static,
{
    let path = PathAndQuery::from_static(R::PATH);
    call(&mut client, request, path, SmallBuffers::default()).await.map(Response::into_inner)
}

/// Opens a stream of responses, and waits for the first. The client must be ready.
///
/// # Errors
/// Returns the status of the server or the transport, or `UNAVAILABLE` if the stream is empty.
pub async fn open<R, M, T>(
    mut client: Grpc<T>,
    request: Request<R::Request>,
) -> Result<Opened<M>, Status>
where
    R: Rpc<Response = Opened<M>>,
    M: Message + Default + 'static,
    T: GrpcService<Body>,
    T::ResponseBody: codegen::Body<Error: Into<StdError>> + Send + 'static,
{
    let path = PathAndQuery::from_static(R::PATH);
    let codec = SmallBuffers::<Outgoing, M>::default();
    let response = client.server_streaming(request.map(Outgoing::new), path, codec).await?;

    let mut rest = response.into_inner();
    match rest.message().await? {
        Some(first) => Ok(Opened { first, rest }),
        None => {
            Err(Status::unavailable("the coordinator ended the stream before its first message"))
        }
    }
}
