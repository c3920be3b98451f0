//! Encodes a response stream whose messages may be large.
//!
//! tonic's encoder keeps the largest buffer that a stream has ever needed until the stream ends, where no budget sees
//! it. Here each batch of messages has its own buffer, which is freed once it is sent.

use std::{sync::Arc, task::Poll};

use axum::body::Body;
use bytes::{BufMut as _, BytesMut};
use futures::{Stream, StreamExt as _, stream, stream::BoxStream};
use http::HeaderMap;
use http_body::Frame;
use http_body_util::StreamBody;
use parking_lot::Mutex;
use prost::Message;
use tonic::{Response, Status};

use super::response_memory::Share;

/// Messages that are ready are sent together, up to this size.
const BATCH_BYTES: usize = 32 << 10;
/// A message's prefix: a flag for compression, and the length.
const PREFIX_BYTES: usize = 5;

/// The real body of a response, carried past the generated server as an extension.
#[derive(Clone)]
struct Framed(Arc<Mutex<Option<Body>>>);

/// Returns a handler's response that streams `messages`. It is empty until `unwrap` is applied to
/// it.
pub fn respond<M: Message + 'static>(
    messages: impl Stream<Item = Result<M, Status>> + Send + 'static,
    share: &Share,
) -> Response<BoxStream<'static, Result<M, Status>>> {
    // A gateway sends messages one by one, and each must keep its own reservation.
    let batch_bytes = if share.is_json() { 1 } else { BATCH_BYTES };
    let mut response = Response::new(stream::empty().boxed());
    let body = encode(messages.boxed(), batch_bytes);
    response.extensions_mut().insert(Framed(Arc::new(Mutex::new(Some(body)))));
    response
}

/// Installs the real body in a response built by [`respond`].
pub(crate) fn unwrap(response: &mut http::Response<Body>) {
    if let Some(body) = response.extensions_mut().remove().and_then(|Framed(it)| it.lock().take()) {
        *response.body_mut() = body;
    }
}

/// The trailers that end a stream with this status.
pub(crate) fn trailers(status: &Status) -> HeaderMap {
    let mut trailers = HeaderMap::new();
    if status.add_header(&mut trailers).is_err() {
        trailers.insert(Status::GRPC_STATUS, i32::from(status.code()).into());
    }
    trailers
}

fn encode<M: Message + 'static>(
    messages: BoxStream<'static, Result<M, Status>>,
    batch_bytes: usize,
) -> Body {
    let (mut messages, mut end) = (Some(messages), None);
    Body::new(StreamBody::new(stream::poll_fn(move |context| {
        let mut batch = BytesMut::new();
        while batch.len() < batch_bytes
            && let Some(open) = &mut messages
        {
            match open.poll_next_unpin(context) {
                Poll::Pending if batch.is_empty() => return Poll::Pending,
                Poll::Pending => break,
                Poll::Ready(Some(Ok(message))) => append(&mut batch, &message),
                Poll::Ready(last) => {
                    let status = last.and_then(Result::err).unwrap_or_else(|| Status::ok(""));
                    (messages, end) = (None, Some(trailers(&status)));
                }
            }
        }
        let frame = match batch.is_empty() {
            true => end.take().map(Frame::trailers),
            false => Some(Frame::data(batch.freeze())),
        };
        Poll::Ready(frame.map(Ok::<_, !>))
    })))
}

fn append(batch: &mut BytesMut, message: &impl Message) {
    let length = message.encoded_len();
    batch.reserve(PREFIX_BYTES + length);
    batch.put_u8(0);
    batch.put_u32(u32::try_from(length).expect("settings bound a message far below 4 GiB"));
    // `encode` would compute the length again.
    message.encode_raw(batch);
}
