//! Sends the heartbeats to one peer over a long-lived gRPC stream.
//!
//! A unary call costs two writes and a set of headers each way, which is much of an idle cluster's work. The stream is
//! an `Append` call marked with [`MARK`]. A peer that echoes the mark handles each request as a heartbeat. Older releases
//! do not, and get unary calls after the first heartbeat.
//!
//! Invariant: a stream is reused only after its last request got a response, so a response always
//! belongs to its request.

use std::sync::atomic::{AtomicBool, Ordering};

use futures::{StreamExt as _, channel::mpsc};
use parking_lot::Mutex;
use quorate_proto::v1::{self, raft_service_client::RaftServiceClient};
use tonic::{Request, Status, Streaming, metadata::MetadataValue, transport::Channel};

/// The metadata key that marks a stream of heartbeats.
pub(super) const MARK: &str = "quorate-heartbeats";

/// The heartbeat sender for one peer, which caches its streams between heartbeats.
#[derive(Default)]
pub(super) struct Heartbeats {
    /// One is taken for each heartbeat in flight, and ends if that is cancelled.
    idle: Mutex<Vec<Stream>>,
    is_unsupported: AtomicBool,
}

struct Stream {
    requests: mpsc::UnboundedSender<v1::AppendRequest>,
    responses: Streaming<v1::AppendResponse>,
}

impl Heartbeats {
    /// Sends a heartbeat and waits for its response.
    pub(super) async fn send(
        &self,
        mut client: RaftServiceClient<Channel>,
        request: v1::AppendRequest,
    ) -> Result<v1::AppendResponse, Status> {
        if self.is_unsupported.load(Ordering::Relaxed) {
            return Ok(client.heartbeat(request).await?.into_inner());
        }
        let idle = self.idle.lock().pop();
        // An ended stream does not mean that the peer is down: it may have restarted. Open a new
        // one.
        if let Some(mut stream) = idle
            && stream.requests.unbounded_send(request.clone()).is_ok()
            && let Some(Ok(response)) = stream.responses.next().await
        {
            self.idle.lock().push(stream);
            return Ok(response);
        }
        let ended = || Status::unavailable("the stream of heartbeats ended");
        let (requests, outgoing) = mpsc::unbounded();
        requests.unbounded_send(request).map_err(|_| ended())?;
        let mut call = Request::new(outgoing);
        call.metadata_mut().insert(MARK, MetadataValue::from_static("1"));
        let (metadata, mut responses, _) = client.append(call).await?.into_parts();
        let is_supported = metadata.contains_key(MARK);
        self.is_unsupported.store(!is_supported, Ordering::Relaxed);
        let response = responses.next().await.ok_or_else(ended)??;
        self.idle.lock().extend(is_supported.then_some(Stream { requests, responses }));
        Ok(response)
    }
}
