//! Calls of any method by its path, without the client library's retries and good behavior.

use std::sync::LazyLock;

use bytes::{Buf as _, BufMut as _, Bytes};
use prost::Message as _;
use quorate_json::messages::Methods;
use quorate_proto::v1;
use quorate_testkit::internal::{Channel, soon};
use serde_json::Value;
use tonic::{
    Code, Request, Status, Streaming,
    client::Grpc,
    codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder},
};

/// The methods for clients, from the descriptors.
pub(crate) static METHODS: LazyLock<Methods> = LazyLock::new(Methods::default);

/// Messages as they are on the wire.
#[derive(Default)]
struct Raw;

impl Codec for Raw {
    type Encode = Bytes;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for Raw {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, item: Bytes, to: &mut EncodeBuf<'_>) -> Result<(), Status> {
        to.put(item);
        Ok(())
    }
}

impl Decoder for Raw {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, from: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(from.copy_to_bytes(from.remaining())))
    }
}

/// Sends one message to a method of any shape, and returns the first response.
pub(crate) async fn call(channel: &Channel, path: &str, message: Vec<u8>) -> Result<Bytes, Status> {
    call_with(channel, path, message, &[]).await
}

/// [`call`] with metadata.
pub(crate) async fn call_with(
    channel: &Channel,
    path: &str,
    message: Vec<u8>,
    metadata: &[(&'static str, &str)],
) -> Result<Bytes, Status> {
    let mut grpc = Grpc::new(channel.clone());
    grpc.ready().await.unwrap();
    let mut request = Request::new(tokio_stream::iter([Bytes::from(message)]));
    for (name, value) in metadata {
        request.metadata_mut().insert(*name, value.parse().unwrap());
    }
    let mut answers = grpc.streaming(request, path.parse().unwrap(), Raw).await?.into_inner();
    let first = soon("the first response", answers.message()).await?;
    let first = first.unwrap_or_default();
    if !path.ends_with("/Pipeline") {
        return Ok(first);
    }
    match v1::PipelineResponse::decode(first.clone()).unwrap().answers.remove(0).answer {
        Some(v1::pipelined_answer::Answer::Failure(failure)) => {
            Err(Status::new(Code::from_i32(failure.code), failure.message))
        }
        _ => Ok(first),
    }
}

/// Calls a method such as `store/put` over gRPC, with its request as in the HTTP API.
pub(crate) async fn send(
    channel: &Channel,
    method: &str,
    request: &Value,
) -> Result<Bytes, Status> {
    let found = METHODS.get(method).unwrap_or_else(|| panic!("there is no method {method}"));
    let found = found.for_request(request);
    let message = found.request(request).unwrap_or_else(|error| panic!("{method}: {error}"));
    call(channel, &found.grpc_path(), message).await
}

/// Like [`send`], but keeps the stream open and reads nothing.
pub(crate) async fn open(
    channel: &Channel,
    method: &str,
    request: &Value,
) -> Result<Streaming<Bytes>, Status> {
    let found = METHODS.get(method).unwrap();
    let request = Request::new(Bytes::from(found.request(request).unwrap()));
    let mut grpc = Grpc::new(channel.clone());
    grpc.ready().await.unwrap();
    Ok(grpc.server_streaming(request, found.grpc_path().parse().unwrap(), Raw).await?.into_inner())
}

/// [`send`] for a unary call that must succeed. Returns the response as JSON.
pub(crate) async fn must(channel: &Channel, method: &str, request: Value) -> Value {
    let response = send(channel, method, &request).await;
    let response = response.unwrap_or_else(|status| panic!("{method} {request}: {status}"));
    let parts = METHODS.get(method).unwrap().for_request(&request).answer(&response).unwrap();
    serde_json::from_str(&parts[0].json).unwrap()
}
