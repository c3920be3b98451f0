//! Sends the heartbeats to one peer over a long-lived gRPC stream.
//!
//! A unary call costs two writes and a set of headers each way, which is much of an idle cluster's work. The stream is
//! an `Append` call marked with [`MARK`]. The peer handles each request as a heartbeat.
//!
//! Invariant: a stream is reused only after its last request got a response, so a response always
//! belongs to its request.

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
        let mut responses = client.append(call).await?.into_inner();
        let response = responses.next().await.ok_or_else(ended)??;
        self.idle.lock().push(Stream { requests, responses });
        Ok(response)
    }
}
