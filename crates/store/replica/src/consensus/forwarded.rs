//! The leader's side of a follower's link: proposes the commands that `forward` sends.

use futures::{StreamExt, stream::BoxStream};
use quorate_core::base::codec;
use quorate_proto::v1::{self, forwarded_reply::Result as Wire};
use quorate_storage::EncodedRequest;
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;

use super::{
    forward::BATCHES_MAX,
    peer_errors::to_wire,
    proposer::Proposer,
    queue::{Answer, Origin},
};
use crate::{
    outcome::{Committed, Fate, Unanswered},
    overload::Flow,
    tasks::Tasks,
    transport::PeerStream,
};

/// Serves another coordinator's link. Its commands are proposed locally and never forwarded again.
pub(super) fn serve(
    mut requests: BoxStream<'static, v1::ProposeRequest>,
    proposer: Proposer,
    tasks: &Tasks,
    stop: CancellationToken,
) -> PeerStream<v1::ProposeResponse> {
    let (replies, outgoing) = mpsc::channel(BATCHES_MAX);
    let inner = tasks.clone();
    tasks.spawn(async move {
        loop {
            let request = tokio::select! {
                biased;
                () = stop.cancelled() => break,
                () = replies.closed() => break,
                request = requests.next() => request,
            };
            let Some(request) = request else { break };
            // One permit per message bounds what a link can have in flight.
            let Ok(permit) = replies.clone().reserve_owned().await else { break };
            let submitted = request.commands.into_iter().map(|one| submit(one, &proposer));
            let submitted: Vec<_> = submitted.collect();
            if submitted.is_empty() {
                continue;
            }
            inner.spawn(async move {
                let finished = futures::future::join_all(submitted.into_iter().map(finish)).await;
                permit.send(Ok(v1::ProposeResponse { replies: finished }));
            });
        }
    });
    ReceiverStream::new(outgoing).boxed()
}

type Submitted = (u64, Result<oneshot::Receiver<Answer>, Unanswered>);

fn submit(one: v1::ForwardedCommand, proposer: &Proposer) -> Submitted {
    let waiting = EncodedRequest::decode(one.command)
        .map_err(|error| Unanswered::Unavailable {
            fate: Fate::NotApplied,
            leader: None,
            message: format!("a forwarded command cannot be read: {error}"),
        })
        .and_then(|(encoded, request)| {
            let weight = proposer.weigh(&request.command, encoded.len());
            proposer.submit_as(encoded, Origin::Forwarded, Flow::from_high_bits(one.id), weight)
        });
    (one.id, waiting)
}

async fn finish((id, waiting): Submitted) -> v1::ForwardedReply {
    let answer = match waiting {
        Ok(waiting) => waiting.await.unwrap_or(Err(Unanswered::Stopped { fate: Fate::Unknown })),
        Err(refused) => Err(refused),
    };
    let result = match answer {
        Ok(Committed { term, index, outcome }) => {
            Wire::Committed(codec::encode(&(term, index, outcome)).into())
        }
        Err(error) => Wire::Error(to_wire(&error)),
    };
    v1::ForwardedReply { id, result: Some(result) }
}
